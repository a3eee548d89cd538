package lint

import (
	"fmt"
	"go/ast"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/internal/seeds"
)

// checkSeeds finds draws that differ between runs, in tests and in the code that supports them.
// Benchmarks may have them. So may unique names and keys, which decide nothing.
func checkSeeds(files []*source) []string {
	var found []string
	for _, s := range files {
		support := strings.HasPrefix(s.path, "integration/") || strings.HasSuffix(s.pkg, "test")
		if !s.test && !support || s.pkg == "integration/bench" {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			switch pkg, name := calledFunction(s, n); {
			case pkg == "math/rand/v2" && !strings.HasPrefix(name, "New"):
				found = append(found, fmt.Sprintf("%s: rand.%s has no seed: use rand.New, with a constant or seeds.For", s.at(n.Pos()), name))
			case pkg == "math/rand/v2" && readsClock(s, n):
				found = append(found, s.at(n.Pos())+": the seed comes from the clock: use a constant or seeds.For")
				return false
			case pkg == "crypto/rand" && name == "Read":
				found = append(found, s.at(n.Pos())+": rand.Read has no seed: use seeds.Fill")
			case pkg == "testing/quick", pkg == "pgregory.net/rapid" && strings.HasSuffix(name, "Check"):
				found = append(found, s.at(n.Pos())+": the property test has no seed: use seeds.Check")
			}
			return true
		})
	}
	return found
}

// calledFunction returns the import path and name of the function that n calls, if it is imported.
func calledFunction(s *source, n ast.Node) (pkg, name string) {
	call, ok := n.(*ast.CallExpr)
	if !ok {
		return "", ""
	}
	function, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return "", ""
	}
	for _, spec := range s.file.Imports {
		pkg, _ := strconv.Unquote(spec.Path.Value)
		local := path.Base(strings.TrimSuffix(pkg, "/v2"))
		if spec.Name != nil {
			local = spec.Name.Name
		}
		if x, ok := function.X.(*ast.Ident); ok && x.Name == local {
			return pkg, function.Sel.Name
		}
	}
	return "", ""
}

func readsClock(s *source, within ast.Node) bool {
	for n := range ast.Preorder(within) {
		if pkg, name := calledFunction(s, n); pkg == "time" && name == "Now" {
			return true
		}
	}
	return false
}

func TestTreeSeeds(t *testing.T) { report(t, checkSeeds(tree(t))) }

// Renaming a test must not drop the seeds that once failed it.
func TestTreeFailedSeeds(t *testing.T) {
	for name := range seeds.Failed(t) {
		test, _, _ := strings.Cut(name, "/")
		if !slices.ContainsFunc(tree(t), func(s *source) bool {
			return slices.Contains(testNames(s), test) && strings.Contains(s.text, `/internal/seeds"`)
		}) {
			t.Errorf("internal/seeds/failed.txt: %s does not exist, or does not use package seeds", test)
		}
	}
}

func TestRuleSeeds(t *testing.T) {
	check := func(path, call string) []string {
		const imports = `package a; import ("math/rand/v2"; secure "crypto/rand"; "time"; "pgregory.net/rapid")`
		return checkSeeds(snippet(t, path, imports+"; func f() { "+call+" }"))
	}
	expect(t, check("a/a_test.go", "rand.N(3); secure.Read(p); rapid.Check(t, f)"), "rand.N", "seeds.Fill", "seeds.Check")
	expect(t, check("integration/a.go", "rand.New(rand.NewPCG(rand.Uint64(), 0))"), "rand.Uint64")
	expect(t, check("a/a_test.go", "rand.New(rand.NewPCG(uint64(time.Now().Unix()), 0))"), "clock")
	expect(t, check("a/a_test.go", "rand.New(rand.NewPCG(1, 2)).IntN(3); m.rand.IntN(3)"))
	expect(t, check("a/a.go", "rand.N(3)"))
}
