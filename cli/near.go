package cli

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"github.com/xrash/smetrics"
)

// nearEnough is from which likeness on, of 1, a name is offered in place of one
// that does not exist. Measured: TestNear.
const nearEnough = 0.87

// near is the name that was most likely meant, or "".
func near(word string, names []string) string {
	best, found := nearEnough, ""
	for _, name := range names {
		if like := smetrics.JaroWinkler(strings.ToLower(word), strings.ToLower(name), 0.7, 4); like > best {
			best, found = like, name
		}
	}
	return found
}

// didYouMean is ": did you mean NAME?", or nothing.
func didYouMean(name string) string {
	if name == "" {
		return ""
	}
	return fmt.Sprintf(": did you mean %s?", name)
}

// nearCommand is the command that was most likely meant with a word that is none
// of commands; path stands before it. Several are given if a word is the name of
// a command in several groups: "sextant list".
func nearCommand(path string, commands []*cli.Command, word string) string {
	var names, below []string
	for _, c := range commands {
		names = append(names, c.Name)
		if sub := find(c.Subcommands, word); sub != nil {
			below = append(below, fmt.Sprintf("'%s %s %s'", path, c.Name, sub.Name))
		}
	}
	if len(below) > 0 {
		return strings.Join(below, " or ")
	}
	if n := near(word, names); n != "" {
		return fmt.Sprintf("'%s %s'", path, n)
	}
	return ""
}

// nearFlag is the flag that was most likely meant with a name that is none of
// flags, with its dashes.
func nearFlag(flags []cli.Flag, name string) string {
	var names []string
	for _, f := range flags {
		names = append(names, f.Names()[0])
	}
	if n := near(name, names); n != "" {
		return "--" + n
	}
	return ""
}

// variables are the environment's variables of all flags.
func variables(commands []*cli.Command) (names []string) {
	for _, f := range flagsOf(commands) {
		if f, ok := f.(cli.DocGenerationFlag); ok {
			names = append(names, f.GetEnvVars()...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// misspelt finds variables that look like ours and are none, and says so of each.
// What is like none of ours may belong to somebody else.
func misspelt(commands []*cli.Command, environ []string) (found []string) {
	known := variables(commands)
	short := make([]string, len(known)) // all begin alike, which would make all alike
	for i, k := range known {
		short[i] = strings.TrimPrefix(k, variablePrefix)
	}
	for _, e := range environ {
		name, _, _ := strings.Cut(e, "=")
		rest, ours := strings.CutPrefix(strings.ToUpper(name), variablePrefix)
		if !ours || slices.Contains(known, name) {
			continue
		}
		if n := near(strings.ReplaceAll(rest, "-", "_"), short); n != "" {
			found = append(found, fmt.Sprintf("the variable %s is not read%s", name, didYouMean(variablePrefix+n)))
		}
	}
	return found
}

// warnOfVariables tells of misspelt variables before anything is done without them, and names those that take effect.
func warnOfVariables(c *cli.Context) error {
	for _, m := range misspelt(c.App.Commands, os.Environ()) {
		fmt.Fprintf(c.App.ErrWriter, "sextant: %s\n", m)
	}
	nameVariables(c)
	return nil
}
