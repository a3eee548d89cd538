package cli

import (
	"bufio"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/block"
)

// errDeclined means that the user did not answer a question with yes.
var errDeclined = errors.New("not confirmed")

// yesFlag returns the flag of a command that calls confirmDeletion.
func yesFlag() cli.Flag {
	return &cli.BoolFlag{Name: "yes", Usage: "do not ask before deleting permanently; only a command typed at an interactive shell asks"}
}

// asksFirst reports whether a permanent deletion needs confirmation (L20).
func asksFirst(c *cli.Context) bool {
	return !c.Bool("yes") && isTerminal(c.App.ErrWriter) && typedAtShell()
}

// confirmDeletion asks whether to delete what, such as "volume db", if asksFirst is true. The user
// may take any time to answer, so start timeouts afterward.
func confirmDeletion(c *cli.Context, what string) error {
	if !asksFirst(c) || confirm(c, "Permanently delete "+what+"?") {
		return nil
	}
	return fmt.Errorf("%w: nothing was deleted (--yes skips the question)", errDeclined)
}

// changedDuringQuestion returns the error for an answer that no longer applies. Error kind: Stale.
func changedDuringQuestion(what string) error {
	return block.Errorf(block.Stale, "%s before you answered, so nothing was deleted: check it, and try again", what)
}

// confirm asks a question, and reports whether the answer is yes. A signal or the end of input means no.
func confirm(c *cli.Context, question string) bool {
	fmt.Fprintf(c.App.ErrWriter, "%s [y/N] ", escapeControls(question))
	answered := make(chan string, 1)
	go func() { // runs until the process exits if there is no input
		line, _ := bufio.NewReader(c.App.Reader).ReadString('\n')
		answered <- line
	}()
	var answer string
	select {
	case answer = <-answered:
	case <-c.Context.Done():
	}
	if isTerminal(c.App.ErrWriter) && !strings.HasSuffix(answer, "\n") || c.String("output") == "json" {
		fmt.Fprintln(c.App.ErrWriter) // an error needs a line of its own
	}
	return slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(answer)))
}
