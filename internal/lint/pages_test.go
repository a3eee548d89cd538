package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Patterns for the references in the docs, all of which must resolve: linked pages and headings,
// files, functions, tests, flags, make targets and format versions.
var (
	link       = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading    = regexp.MustCompile(`(?m)^#+ (.+)$`)
	codeSpan   = regexp.MustCompile("`([^`\n]+)`")
	filePath   = regexp.MustCompile(`^[\w.-]+(?:/[\w.-]+)*$`)
	identifier = regexp.MustCompile(`^(?:[a-z]\w*\.)?[A-Z]\w*(?:\.[A-Z]\w*)*$`)
	flagOf     = regexp.MustCompile(`(?:^|\s|\[)--([a-z][a-z-]*)`)
	functionIn = regexp.MustCompile("`([\\w/.-]+\\.go)` (\\w+)(?: \\||[,;])")
	makeTarget = regexp.MustCompile(`\bmake ([a-z][a-z-]*)`)
	versionRow = regexp.MustCompile("(?m)^\\| [^|]+ \\| ([0-9]+) \\| `([\\w/]+)\\.(\\w+)` \\|")
)

// known holds everything that a page may refer to.
type known struct {
	paths  []string          // the files and directories in the tree
	names  map[string]bool   // all declared functions, types, constants and fields
	values map[string]string // the values of integer constants, by "package.name"
	flags  map[string]bool   // the string literals in package cli
	make   string            // the Makefile
}

// indexSources collects the declarations in the source files.
func indexSources(files []*source) known {
	k := known{names: map[string]bool{}, values: map[string]string{}, flags: map[string]bool{}}
	for _, s := range files {
		k.paths = append(k.paths, s.path)
		ast.Inspect(s.file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				k.names[n.Name.Name] = true
			case *ast.TypeSpec:
				k.names[n.Name.Name] = true
			case *ast.Field:
				for _, name := range n.Names {
					k.names[name.Name] = true
				}
			case *ast.ValueSpec:
				for i, name := range n.Names {
					k.names[name.Name] = true
					if i < len(n.Values) {
						if v, ok := n.Values[i].(*ast.BasicLit); ok {
							k.values[s.pkg+"."+name.Name] = v.Value
						}
					}
				}
			case *ast.BasicLit:
				if text, err := strconv.Unquote(n.Value); err == nil && n.Kind == token.STRING && s.pkg == "cli" && !s.test {
					k.flags[text] = true
				}
			}
			return true
		})
	}
	return k
}

// has reports whether name is the path of a file or directory in the tree, or a suffix of a file's
// path. It also accepts names that could be files of another project.
func (k *known) has(name string) bool {
	top, _, deep := strings.Cut(name, "/")
	ext := path.Ext(name)
	ours := ext == ".go" || ext == ".proto" || ext == ".md" && !deep || deep && slices.ContainsFunc(k.paths, func(p string) bool { return strings.HasPrefix(p, top+"/") })
	return !ours || slices.ContainsFunc(k.paths, func(p string) bool {
		return p == name || strings.HasPrefix(p, name+"/") || ext != "" && strings.HasSuffix(p, "/"+name)
	})
}

// anchor returns the URL fragment that GitHub generates for a heading.
func anchor(text string) string {
	text = strings.ToLower(strings.ReplaceAll(text, "`", ""))
	text = regexp.MustCompile(`[^\p{L}\p{N} _-]`).ReplaceAllString(text, "")
	return strings.ReplaceAll(text, " ", "-")
}

// checkLinks reports links within the tree that lead to no page, heading or file.
func checkLinks(docs pages, k known) []string {
	var found []string
	for _, page := range slices.Sorted(maps.Keys(docs)) {
		for _, m := range link.FindAllStringSubmatch(docs[page], -1) {
			to, at, _ := strings.Cut(m[1], "#")
			if strings.Contains(to, "://") {
				continue
			}
			target := page
			if to != "" {
				target = path.Join(path.Dir(page), to)
			}
			text, isPage := docs[target]
			headings := heading.FindAllStringSubmatch(text, -1)
			switch {
			case !isPage && !slices.ContainsFunc(k.paths, func(p string) bool { return p == target || strings.HasPrefix(p, target+"/") }):
				found = append(found, fmt.Sprintf("%s: nothing is at %s: update the link", page, m[1]))
			case at != "" && !slices.ContainsFunc(headings, func(h []string) bool { return anchor(h[1]) == at }):
				found = append(found, fmt.Sprintf("%s: %s has no heading #%s", page, target, at))
			}
		}
	}
	return found
}

// clientCertificate matches a certificate's name, such as client/web1, which is not a path in package client.
var clientCertificate = regexp.MustCompile(`^client/[a-z0-9]+$`)

// checkNames reports names in a page's code spans and code blocks that do not exist.
func checkNames(docs pages, k known) []string {
	var found []string
	for _, page := range slices.Sorted(maps.Keys(docs)) {
		missing := func(what, name string) {
			found = append(found, fmt.Sprintf("%s: %s %s does not exist: update the page", page, what, name))
		}
		for _, m := range functionIn.FindAllStringSubmatch(docs[page], -1) {
			if !k.names[m[2]] {
				missing("declaration", m[2]+" in "+m[1])
			}
		}
		for _, code := range codeOf(docs[page]) {
			_, constant := k.values[code]
			switch {
			case constant, clientCertificate.MatchString(code):
			case filePath.MatchString(code) && strings.ContainsAny(code, "./") && !identifier.MatchString(code):
				if !k.has(code) {
					missing("file", code)
				}
			case identifier.MatchString(code) && (strings.Contains(code, ".") || strings.HasPrefix(code, "Test")):
				if last := code[strings.LastIndex(code, ".")+1:]; !k.names[last] {
					missing("declaration", code)
				}
			case strings.HasPrefix(code, "--") || strings.Contains(" "+code, " sextant ") || strings.Contains(code, "/sextant "):
				for _, m := range flagOf.FindAllStringSubmatch(code, -1) {
					if !k.flags[m[1]] {
						missing("flag", "--"+m[1])
					}
				}
			}
			for _, m := range makeTarget.FindAllStringSubmatch(strings.ReplaceAll(code, "cert make", ""), -1) {
				if !strings.Contains(k.make, "\n"+m[1]+":") {
					missing("make target", m[1])
				}
			}
		}
	}
	return found
}

// codeOf returns the text of every code span, and every line of indented code.
func codeOf(text string) (all []string) {
	for _, m := range codeSpan.FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	for line := range strings.Lines(text) {
		if code, ok := strings.CutPrefix(line, "    "); ok {
			all = append(all, strings.TrimSpace(code))
		}
	}
	return all
}

// checkToday checks that the format versions on the pages match the code.
func checkToday(docs pages, k known) []string {
	var found []string
	for _, page := range slices.Sorted(maps.Keys(docs)) {
		for _, m := range versionRow.FindAllStringSubmatch(docs[page], -1) {
			if name := m[2] + "." + m[3]; k.values[name] != m[1] {
				found = append(found, fmt.Sprintf("%s: %s is %q, not %s", page, name, k.values[name], m[1]))
			}
		}
	}
	return found
}

// treeIndex collects everything in the tree that its pages may refer to.
func treeIndex(t *testing.T) known {
	t.Helper()
	k := indexSources(tree(t))
	k.paths = nil
	if err := walk(func(path string) error { k.paths = append(k.paths, path); return nil }); err != nil {
		t.Fatal(err)
	}
	k.make = readFile(t, "Makefile")
	return k
}

func TestTreeLinks(t *testing.T) { report(t, checkLinks(documents(t), treeIndex(t))) }
func TestTreeNames(t *testing.T) { report(t, checkNames(documents(t), treeIndex(t))) }
func TestTreeToday(t *testing.T) { report(t, checkToday(documents(t), treeIndex(t))) }

func TestRulePages(t *testing.T) {
	k := indexSources(snippet(t, "cli/flags.go", "package cli\nconst format = 3\ntype T struct{ Field int }\nfunc (T) Run() { use(\"size\") }\n"))
	k.make = "\ntest: all\n"
	page := func(text string) pages {
		return pages{"docs/A.md": text, "README.md": "# Sextant\n\n## Two `words`, here\n"}
	}

	expect(t, checkLinks(page("[a](../README.md#two-words-here) [b](https://x.y/z) [c](#d)\n# D\n[e](../cli/flags.go) [f](../cli)"), k))
	expect(t, checkLinks(page("[a](B.md) [b](../README.md#three) [c](#e)"), k), "nothing is at B.md", "no heading #three", "no heading #e")

	expect(t, checkNames(page("`cli/flags.go`, `flags.go`, `cli`, `cli.T.Run`, `T.Field`, `raft.db`, `a/b`, `a/b.md`, `cli.format`, `--size`, `make test`, `ls --gone`, `cli/flags.go` Run, and `cli/flags.go` has more\n\n    sextant x --size 1\n    qemu --gone\n"), k))
	expect(t, checkNames(page("`cli/gone.go` `cli/sub` `T.Gone` `TestGone` `--gone` `make gone` | `cli/flags.go` lost |\n\n    ./bin/sextant x --lost\n"), k),
		"lost in cli/flags.go", "file cli/gone.go", "file cli/sub", "T.Gone", "TestGone", "flag --gone", "make target gone", "flag --lost")

	expect(t, checkNames(page("`client/web1` `client/gone.go`"), indexSources(snippet(t, "client/a.go", "package client\n"))), "file client/gone.go")

	expect(t, checkToday(page("| a | 3 | `cli.format` |\n"), k))
	expect(t, checkToday(page("| a | 2 | `cli.format` |\n"), k), "cli.format is \"3\", not 2")
}
