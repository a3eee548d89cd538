//go:build system

package lint

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/internal/release"
)

// This file checks that programs written against earlier releases still compile.
//
// It follows the rules of golang.org/x/exp/cmd/apidiff. That tool compares one package at a time,
// and matches the types of other packages by name. It therefore rejects a type that moved behind
// an alias, and never looks at its fields and methods, or at those of an internal type that the
// API exposes. This check follows every type that the API reaches, wherever it is declared.

// versionConstants may change their value: each is the newest version of a format or protocol.
var versionConstants = []string{"logstore/format.Version", "metadata.Level", "metadata/state.Version", "wire.NewestLevel"}

// module type-checks the declarations of one version of this module from source.
type module struct {
	fset     *token.FileSet
	sources  map[string]*build.Package // by import path
	checked  map[string]*types.Package
	external types.Importer
}

// loadModules finds the packages under each of dirs. The modules share the types of their
// dependencies, which are read from the compiler's export data.
func loadModules(t *testing.T, dirs ...string) []*module {
	t.Helper()
	fset, exports := token.NewFileSet(), map[string]string{}
	external := importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	args := []string{"list", "-export", "-f={{.ImportPath}}={{.Export}}", "errors"}
	var modules []*module
	for _, dir := range dirs {
		m := &module{fset, map[string]*build.Package{}, map[string]*types.Package{}, external}
		modules = append(modules, m)
		err := fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.IsDir() {
				return err
			}
			if skipDir(d.Name()) || d.Name() == "testdata" {
				return fs.SkipDir
			}
			// A directory without Go files is an error here. A broken package is reported as removed.
			if p, err := build.ImportDir(filepath.Join(dir, path), 0); err == nil && !p.IsCommand() && len(p.GoFiles) > 0 {
				m.sources[modulePath+"/"+path] = p
				args = append(args, slices.DeleteFunc(p.Imports, func(imp string) bool { _, ours := ownPath(imp); return ours })...)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for line := range strings.Lines(string(run(t, "go", args...))) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), "=")
		exports[path] = file
	}
	return modules
}

// Import implements types.Importer.
func (m *module) Import(path string) (*types.Package, error) {
	src := m.sources[path]
	if src == nil {
		return m.external.Import(path)
	}
	if p := m.checked[path]; p != nil {
		return p, nil
	}
	var files []*ast.File
	for _, name := range src.GoFiles {
		file, err := parser.ParseFile(m.fset, filepath.Join(src.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	p, err := (&types.Config{Importer: m, IgnoreFuncBodies: true}).Check(path, m.fset, files, nil)
	m.checked[path] = p
	return p, err
}

// apiDiff collects the incompatible changes between two versions of the module.
type apiDiff struct {
	became  map[*types.TypeName]types.Type // the current type of each released type seen so far
	changes map[string]string              // what happened, by the released name
}

// checkAPI reports the incompatible changes to the packages outside internal directories.
func checkAPI(t *testing.T, releasedDir, currentDir string) (found []string) {
	t.Helper()
	modules := loadModules(t, releasedDir, currentDir)
	d := apiDiff{map[*types.TypeName]types.Type{}, map[string]string{}}
	for _, path := range slices.Sorted(maps.Keys(modules[0].sources)) {
		short, _ := ownPath(path)
		if strings.Contains(path+"/", "/internal/") {
			continue
		}
		if modules[1].sources[path] == nil {
			d.changes[short] = "was removed"
			continue
		}
		var scopes [2]*types.Scope
		for i, m := range modules {
			p, err := m.Import(path)
			if err != nil {
				t.Fatal(err)
			}
			scopes[i] = p.Scope()
		}
		for _, name := range scopes[0].Names() {
			if token.IsExported(name) {
				d.compareObjects(short+"."+name, scopes[0].Lookup(name), scopes[1].Lookup(name))
			}
		}
	}
	d.checkSealed()
	for _, name := range slices.Sorted(maps.Keys(d.changes)) {
		found = append(found, fmt.Sprintf("%s %s: it was released, so keep it or add a deprecated alias", name, d.changes[name]))
	}
	return found
}

// compareObjects compares a released declaration, field or method with the current one, which is
// nil if there is none.
func (d *apiDiff) compareObjects(name string, was, now types.Object) {
	// A function may become a variable. A method may not become a field, which satisfies no interface.
	fn, wasFunc := was.(*types.Func)
	wasFunc = wasFunc && fn.Signature().Recv() == nil
	_, nowVar := now.(*types.Var)
	switch {
	case now == nil:
		d.changes[name] = "was removed"
	case fmt.Sprintf("%T", was) != fmt.Sprintf("%T", now) && (!wasFunc || !nowVar), !d.correspond(was.Type(), now.Type()):
		d.changes[name] = strings.ReplaceAll(fmt.Sprintf("changed from %q to %q", was, now), modulePath+"/", "")
	default:
		if c, ok := was.(*types.Const); ok && !slices.Contains(versionConstants, name) && !constant.Compare(c.Val(), token.EQL, now.(*types.Const).Val()) {
			d.changes[name] = fmt.Sprintf("changed its value from %v to %v", c.Val(), now.(*types.Const).Val())
		}
	}
}

// correspond reports whether two types are identical, except that each named type of the module
// may have been replaced by another, always the same one.
func (d *apiDiff) correspond(was, now types.Type) bool {
	was, now = types.Unalias(was), types.Unalias(now)
	if fmt.Sprintf("%T", was) != fmt.Sprintf("%T", now) {
		return false
	}
	switch was := was.(type) {
	case *types.Named:
		now := now.(*types.Named)
		// Only an instance has type arguments to compare. The alias of a generic type denotes an instance.
		return d.namedCorrespond(was.Origin(), now.Origin()) && (was == was.Origin() ||
			slices.EqualFunc(slices.Collect(was.TypeArgs().Types()), slices.Collect(now.TypeArgs().Types()), d.correspond))
	case *types.TypeParam:
		return was.Index() == now.(*types.TypeParam).Index()
	case *types.Pointer:
		return d.correspond(was.Elem(), now.(*types.Pointer).Elem())
	case *types.Slice:
		return d.correspond(was.Elem(), now.(*types.Slice).Elem())
	case *types.Array:
		return was.Len() == now.(*types.Array).Len() && d.correspond(was.Elem(), now.(*types.Array).Elem())
	case *types.Chan:
		return was.Dir() == now.(*types.Chan).Dir() && d.correspond(was.Elem(), now.(*types.Chan).Elem())
	case *types.Map:
		return d.correspond(was.Key(), now.(*types.Map).Key()) && d.correspond(was.Elem(), now.(*types.Map).Elem())
	case *types.Tuple:
		return slices.EqualFunc(slices.Collect(was.Variables()), slices.Collect(now.(*types.Tuple).Variables()),
			func(a, b *types.Var) bool { return d.correspond(a.Type(), b.Type()) })
	case *types.Signature:
		now := now.(*types.Signature)
		return was.Variadic() == now.Variadic() && d.correspond(was.Params(), now.Params()) && d.correspond(was.Results(), now.Results()) &&
			d.constraintsCorrespond(was.TypeParams(), now.TypeParams())
	case *types.Struct:
		return slices.EqualFunc(slices.Collect(was.Fields()), slices.Collect(now.(*types.Struct).Fields()),
			func(a, b *types.Var) bool { return a.Name() == b.Name() && d.correspond(a.Type(), b.Type()) })
	case *types.Interface:
		if !was.IsMethodSet() || !now.(*types.Interface).IsMethodSet() {
			break // a constraint that lists types
		}
		return slices.EqualFunc(slices.Collect(was.Methods()), slices.Collect(now.(*types.Interface).Methods()),
			func(a, b *types.Func) bool { return a.Name() == b.Name() && d.correspond(a.Type(), b.Type()) })
	}
	return types.Identical(was, now)
}

func (d *apiDiff) constraintsCorrespond(was, now *types.TypeParamList) bool {
	return slices.EqualFunc(slices.Collect(was.TypeParams()), slices.Collect(now.TypeParams()),
		func(a, b *types.TypeParam) bool { return d.correspond(a.Constraint(), b.Constraint()) })
}

// checkSealed reports the types that no longer implement a sealed interface. Comparing the types does
// not reveal that, because it ignores unexported methods.
func (d *apiDiff) checkSealed() {
	implements := func(t, iface types.Type) bool {
		i, ok := iface.Underlying().(*types.Interface)
		return ok && (types.Implements(t, i) || types.Implements(types.NewPointer(t), i))
	}
	for iface, nowIface := range d.became {
		if !isSealed(iface.Type()) {
			continue
		}
		for was, now := range d.became {
			if implements(was.Type(), iface.Type()) && !implements(now, nowIface) {
				path, _ := ownPath(was.Pkg().Path())
				d.changes[path+"."+was.Name()] = "no longer implements " + iface.Name()
			}
		}
	}
}

// namedCorrespond pairs a released type with a current one. It compares their members when it
// first sees the released type, and afterwards requires the same pairing.
func (d *apiDiff) namedCorrespond(was, now *types.Named) bool {
	if was.Obj().Pkg() == nil {
		return was == now
	}
	path, ours := ownPath(was.Obj().Pkg().Path())
	if !ours {
		return was == now
	}
	if first, seen := d.became[was.Obj()]; seen {
		return first == now
	}
	d.became[was.Obj()] = now
	name := path + "." + was.Obj().Name()

	_, wasStruct := was.Underlying().(*types.Struct)
	_, nowStruct := now.Underlying().(*types.Struct)
	switch {
	case !d.constraintsCorrespond(was.TypeParams(), now.TypeParams()):
		d.changes[name] = "has other type parameters"
	case types.Comparable(was) && !types.Comparable(now):
		d.changes[name] = "is no longer comparable"
	case wasStruct && nowStruct, isSealed(was) && types.IsInterface(now):
	case !d.correspond(was.Underlying(), now.Underlying()):
		d.changes[name] = "has another underlying type, or is an interface with other methods"
	}
	for _, member := range memberNames(was, map[types.Type]bool{}) {
		// A method must stay callable on a value that is not addressable, if it was.
		for _, addressable := range []bool{true, false} {
			if old, _, _ := types.LookupFieldOrMethod(was, addressable, nil, member); old != nil {
				current, _, _ := types.LookupFieldOrMethod(now, addressable, nil, member)
				d.compareObjects(name+"."+member, old, current)
			}
		}
	}
	if wasStruct && nowStruct { // a composite literal can name only direct fields
		for f := range was.Underlying().(*types.Struct).Fields() {
			if _, index, _ := types.LookupFieldOrMethod(now, true, nil, f.Name()); f.Exported() && len(index) > 1 {
				d.changes[name+"."+f.Name()] = "moved into an embedded struct"
			}
		}
	}
	return true
}

// isSealed reports whether t is an interface that other modules cannot implement, so that it may
// gain methods.
func isSealed(t types.Type) bool {
	i, ok := t.Underlying().(*types.Interface)
	return ok && slices.ContainsFunc(slices.Collect(i.Methods()), func(m *types.Func) bool { return !m.Exported() })
}

// memberNames returns the names of t's exported fields and methods, including promoted ones.
func memberNames(t types.Type, seen map[types.Type]bool) (names []string) {
	if p, ok := t.(*types.Pointer); ok {
		t = p.Elem()
	}
	if seen[t] {
		return nil
	}
	seen[t] = true
	for _, receiver := range []types.Type{t, types.NewPointer(t)} {
		for m := range types.NewMethodSet(receiver).Methods() {
			names = append(names, m.Obj().Name())
		}
	}
	if s, ok := t.Underlying().(*types.Struct); ok {
		for f := range s.Fields() {
			if names = append(names, f.Name()); f.Embedded() {
				names = append(names, memberNames(f.Type(), seen)...)
			}
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return !token.IsExported(name) })
}

func TestTreeAPI(t *testing.T) {
	for _, r := range release.Earlier()[1:] { // v0.2.0 changed nbd.Backend (docs/reference/go-api.md)
		t.Run(r.Version, func(t *testing.T) {
			if err := exec.CommandContext(t.Context(), "git", "cat-file", "-e", r.Commit).Run(); err != nil {
				t.Fatalf("commit %s is missing (%v): this check needs the repository's history; run git fetch --unshallow", r.Commit, err)
			}
			dir := t.TempDir()
			archive := filepath.Join(dir, "release.tar")
			run(t, "git", "archive", "-o", archive, r.Commit, "*.go", ":!*_test.go")
			run(t, "tar", "-xf", archive, "-C", dir)
			report(t, checkAPI(t, dir, root))
		})
	}
}

func TestRuleAPI(t *testing.T) {
	const members = `type T struct{ F int; hidden int }
		func (T) Value() N { return 0 }
		type N uint64
		func (N) String() string { return "" }
		type I interface{ M(*T) }
		const C = 1
		func New() *T { return nil }
		type Sealed interface{ seal() }
		func (T) seal() {}
		type Box[E any] struct{ V E }
		func Zero[E ~int | ~uint]() E { return 0 }
	`
	tree := func(files map[string]string) string {
		dir := t.TempDir()
		for path, text := range files {
			if err := os.MkdirAll(filepath.Join(dir, path), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dir, path, "x.go"), []byte("package x\n"+text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		return dir
	}
	released := tree(map[string]string{"a": members, "internal/free": "func F() {}"})
	// check moves the package behind aliases, renames its type N, and makes the given replacement.
	check := func(from, to string) []string {
		aliases := `import b "` + modulePath + `/internal/b"
			type (T = b.T; N = b.Number; I = b.I; Sealed = b.Sealed; Box[E any] = b.Box[E])
			const C = b.C
			var New = b.New
			func Zero[E ~int | ~uint]() E { return b.Zero[E]() }`
		moved := strings.NewReplacer(" N ", " Number ", "(N)", "(Number)").Replace(members)
		current := tree(map[string]string{"a": strings.Replace(aliases, from, to, 1), "internal/b": strings.Replace(moved, from, to, 1)})
		return checkAPI(t, released, current)
	}
	expect(t, check("hidden int", "other, Added string"))
	expect(t, check("var New = b.New", ""), "a.New was removed")
	expect(t, check("F int", "G int"), "a.T.F was removed")
	expect(t, check("F int", "F uint"), "a.T.F changed")
	expect(t, check("hidden int", "hidden []int"), "a.T is no longer comparable")
	expect(t, check("String()", "Text()"), "a.N.String was removed")
	expect(t, check("(T) Value", "(*T) Value"), "a.T.Value was removed")
	expect(t, check("Value() Number", "Value() uint64"), "a.T.Value changed")
	expect(t, check("M(*T)", "M(*T); More()"), "a.I has another")
	expect(t, check("hidden int }\n\t\tfunc (T) Value() Number { return 0 }", "Value func() Number }"), "a.T is no longer comparable", "a.T.Value changed")
	expect(t, check("func (T) seal() {}", ""), "a.T no longer implements Sealed")
	expect(t, check("[E any]", "[E comparable]"), "a.Box has other type parameters")
	expect(t, check("~int | ~uint", "~int"), "a.Zero changed")
	expect(t, check("C = 1", "C = 2"), "a.C changed its value")
	expect(t, checkAPI(t, released, tree(nil)), "a was removed")
}
