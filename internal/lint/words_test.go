package lint

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// word is a pattern that is forbidden in the source. The patterns are concatenated from fragments,
// so that this file does not match them.
type word struct {
	pattern *regexp.Regexp
	instead string
}

var words = []word{
	{regexp.MustCompile(`\b(` + "TO" + "DO|FIX" + "ME|XX" + "X|HA" + `CK)\b`),
		"do it now, or file an issue; a comment describes the code as it is"},
	{regexp.MustCompile(`(^|[\s"'(` + "`" + `=])` + "/wo" + `rk/`),
		"the project stands alone: remove this machine-specific path"},
	{regexp.MustCompile("shared/" + "design"),
		"the project stands alone: cite a rule by its number, or docs/"},
}

// skipCall matches calls that let a test pass without running.
var skipCall = word{regexp.MustCompile(`\b(t|tb|b)\.Ski` + `p(f|Now)?\(|testing\.Sho` + `rt\(`),
	"a test must fail if a tool that it needs is missing; scripts/deps installs the tools"}

// plainText lists the extensions of the files that are checked for forbidden words.
var plainText = []string{".go", ".md", ".sh", ".py", ".proto", ".yml", ".toml", ".txt", ".service", ""}

func checkWords(path, text string) []string {
	var found []string
	check := words
	if strings.HasSuffix(path, "_test.go") {
		check = append(slices.Clone(words), skipCall)
	}
	for i, line := range strings.Split(text, "\n") {
		for _, w := range check {
			if hit := w.pattern.FindString(line); hit != "" {
				found = append(found, fmt.Sprintf("%s:%d: %q: %s", path, i+1, strings.TrimSpace(hit), w.instead))
			}
		}
	}
	return found
}

func TestTreeWords(t *testing.T) {
	err := walk(func(path string) error {
		if !slices.Contains(plainText, filepath.Ext(path)) || path == "LICENSE" || strings.HasSuffix(path, ".pb.go") {
			return nil
		}
		text, err := os.ReadFile(filepath.Join(root, path))
		if err != nil {
			return err
		}
		if !isText(text) {
			return nil
		}
		report(t, checkWords(path, string(text)))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// dialect matches words for which the glossary has a standard term.
var dialect = regexp.MustCompile(`(?i)\b(anew|mends?|mending|whoever|somebody|he|his)\b`)

// releasedSpellings are the matches that name something released: the wire message, and its Go type
// and method, and the flag of a read.
var releasedSpellings = []string{"MEND", "Mend", "Mending"}

// releasedMark exempts a line that must repeat what a release stored or sends.
const releasedMark = "released spelling"

// dialectExempt matches this file, the glossary that maps the old words, deprecated aliases, and
// generated test data.
var dialectExempt = regexp.MustCompile(`^internal/lint/words_test\.go$|^docs/concepts/glossary\.md$|/deprecated\.go$|/testdata/(rapid|fuzz)/`)

func checkDialect(path, text string) []string {
	if dialectExempt.MatchString(path) {
		return nil
	}
	var found []string
	for i, line := range strings.Split(text, "\n") {
		for _, hit := range dialect.FindAllString(line, -1) {
			if !slices.Contains(releasedSpellings, hit) && !strings.Contains(line, releasedMark) {
				found = append(found, fmt.Sprintf("%s:%d: %q: name the actor, and use the terms of docs/concepts/glossary.md", path, i+1, hit))
			}
		}
	}
	return found
}

func TestTreeDialect(t *testing.T) {
	err := walkAll(func(path string) error {
		text, err := os.ReadFile(filepath.Join(root, path))
		if isText(text) {
			report(t, checkDialect(path, string(text)))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestRuleDialect(t *testing.T) {
	expect(t, checkDialect("a.go", "// Whoever mends it\n// makes it anew.\n"), `1: "Whoever"`, `1: "mends"`, `2: "anew"`)
	expect(t, checkDialect("a.go", "// The MEND of wire.Mend amends this.\nold := \"made anew\" // released spelling\n"))
	expect(t, checkDialect("a/deprecated.go", "// anew\n"))
}

// isText distinguishes source files from binary files.
func isText(b []byte) bool { return !slices.Contains(b, 0) }

func TestRuleWords(t *testing.T) {
	expect(t, checkWords("a.go", "// TO"+"DO: later\n"), "do it now")
	expect(t, checkWords("a.go", "path := \"/wo"+"rk/x\"\n"), "stands alone")
	expect(t, checkWords("a.md", "see shared/"+"design/a.md\n"), "stands alone")
	expect(t, checkWords("a_test.go", "t.Ski"+"p()\n"), "scripts/deps")
	expect(t, checkWords("a.sh", "mktemp a.XXXXXX; cd framework/x; todo\n"))
}
