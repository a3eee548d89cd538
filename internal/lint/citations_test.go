package lint

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A citation is a number, in a comment or on a page, that refers to something defined in docs/:
//
//	R14, H15, C2, K31, I4         a rule or an invariant, under a heading in docs/internals
//	T6                            a trap: a common mistake, in bold where docs/ avoids it
//	§2.5                          a section of docs/internals/replication.md
//	rule 12, rules 14 and 15      a rule of docs/reference/nbd.md
//	ADR 7, docs/adr/0007          obsolete: each rationale is now next to what it explains
//
// A § that follows the name of a source ("RFC 3720 §B.4", "SIGMOD 2018 §4.1") refers to that
// source instead.
var (
	citedRule    = regexp.MustCompile(`\b[RBDSGTIAHCELUKM][1-9][0-9]?\b`)
	citedSection = regexp.MustCompile(`([A-Z]+ [0-9]{4} )?§ ?([A-Za-z0-9.]*[A-Za-z0-9])`)
	citedNBD     = regexp.MustCompile(`\brules? ([1-9][0-9]?(?:(?:, | and | to )[1-9][0-9]?)*)\b`)
	citedADR     = regexp.MustCompile(`\b(?:ADR|adr)(?:/|\s+(?://\s*)?)0*([1-9][0-9]*)\b`)
	number       = regexp.MustCompile(`[1-9][0-9]?`)
)

// Patterns for the definitions on a page: a table row or list item that starts with the number in
// bold, a heading that starts with the number, or a trap in bold anywhere.
var (
	definition = regexp.MustCompile(`(?m)^(?:\| |\* )\*\*([A-Z]?[1-9][0-9]?)\*\*`)
	ruleTitle  = regexp.MustCompile(`(?m)^#+ (?:Rule )?([A-Z]?[1-9][0-9]?): `)
	trap       = regexp.MustCompile(`\*\*(T[1-9][0-9]?)\*\*`)
	section    = regexp.MustCompile(`(?m)^#+ ([1-9][0-9.]*[0-9]|[1-9])\.? `)

	definitions = []*regexp.Regexp{definition, ruleTitle, trap}
)

// pages maps the path of each Markdown document, relative to root, to its text.
type pages map[string]string

func readPages() (pages, error) {
	all := pages{}
	err := walk(func(path string) error {
		if !strings.HasSuffix(path, ".md") || strings.Contains(path, "/") && !strings.HasPrefix(path, "docs/") {
			return nil
		}
		text, err := os.ReadFile(filepath.Join(root, path))
		all[path] = string(text)
		return err
	})
	return all, err
}

// readFile returns the contents of the file at path, which is relative to root.
func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func documents(t *testing.T) pages {
	t.Helper()
	all, err := readPages()
	if err != nil || all["docs/internals/replication.md"] == "" {
		t.Fatalf("reading docs/: %v", err)
	}
	return all
}

// defined returns the set of valid citations, in the form that cited returns.
func (p pages) defined() map[string]bool {
	all := map[string]bool{}
	for path, text := range p {
		for _, pattern := range definitions {
			for _, m := range pattern.FindAllStringSubmatch(text, -1) {
				if path == "docs/reference/nbd.md" {
					m[1] = "rule " + m[1]
				}
				all[m[1]] = true
			}
		}
	}
	for _, m := range section.FindAllStringSubmatch(p["docs/internals/replication.md"], -1) {
		all["§"+m[1]] = true
	}
	return all
}

// cited returns the citations in text.
func cited(text string) (all []string) {
	all = citedRule.FindAllString(text, -1)
	for _, m := range citedSection.FindAllStringSubmatch(text, -1) {
		if m[1] == "" {
			all = append(all, "§"+m[2])
		}
	}
	for _, m := range citedNBD.FindAllStringSubmatch(text, -1) {
		for _, n := range number.FindAllString(m[1], -1) {
			all = append(all, "rule "+n)
		}
	}
	for _, m := range citedADR.FindAllStringSubmatch(text, -1) {
		all = append(all, "ADR "+m[1])
	}
	return all
}

const defineIt = "define it in docs/internals (NBD rules in docs/reference/nbd.md), or describe it in words"

// checkCites reports citations in comments and pages that have no definition.
func checkCites(files []*source, docs pages, known map[string]bool) []string {
	var found []string
	for _, s := range files {
		if s.generated || s.pkg == "internal/lint" {
			continue
		}
		for _, group := range s.file.Comments {
			for _, c := range cited(group.Text()) {
				if !known[c] {
					found = append(found, fmt.Sprintf("%s: %s is not defined: %s", s.at(group.Pos()), c, defineIt))
				}
			}
		}
	}
	for _, path := range slices.Sorted(maps.Keys(docs)) {
		for i, line := range strings.Split(docs[path], "\n") {
			for _, c := range cited(line) {
				if !known[c] {
					found = append(found, fmt.Sprintf("%s:%d: %s is not defined: %s", path, i+1, c, defineIt))
				}
			}
		}
	}
	return found
}

func TestTreeCites(t *testing.T) {
	docs := documents(t)
	report(t, checkCites(tree(t), docs, docs.defined()))
}

func TestRuleCites(t *testing.T) {
	docs := pages{
		"docs/internals/replication.md": "## 2. Life\n### 2.5 Opening\n| rule | why |\n| **R1** Names. | because (**T6**). |\n",
		"docs/internals/log-store.md":   "A tear ends the log (**T14**).\n",
		"docs/reference/nbd.md":         "| **12** | Nothing is opened early. |\n| **13** | x |\n",
	}
	check := func(comment string) []string {
		return checkCites(snippet(t, "a/a.go", "package a\n\n// "+comment+"\nvar x int\n"), docs, docs.defined())
	}
	expect(t, check("R1, traps T6 and T14, protocol §2.5 step 3, rules 12 and 13, RFC 3720 §B.4; T1000, AR1 and R14B are none"))
	expect(t, check("see R2 and trap T99"), "R2 is not defined", "T99 is not defined")
	expect(t, check("protocol §2.6, §nouns"), "§2.6 is not defined", "§nouns is not defined")
	expect(t, check("as rules 12, 14 and 15 say"), "rule 14 is", "rule 15 is")
	expect(t, check("docs/adr/0008, ADR 9, and (ADR\n// 10)"), "ADR 8 is", "ADR 9 is", "ADR 10 is")
	docs["README.md"] = "fine\nsee R3\n"
	expect(t, check("none"), "README.md:2: R3 is not defined")
}
