package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/client"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/suggest"
	"github.com/sextantdisk/sextant/metadata"
)

// adminTimeout bounds one admin command.
const adminTimeout = 10 * time.Second

// detachedTimeout bounds a request that needs a detached volume. The leader takes up to 11 s to
// confirm that the volume's gateway is down (L22).
const detachedTimeout = 2 * adminTimeout

// adminFlags appends the flags that all admin commands share.
func adminFlags(flags ...cli.Flag) []cli.Flag {
	return append(append(flags, metadataFlag(), outputFlag()), certsFlags()...)
}

// adminAction returns the action of an admin command that takes the named arguments and is bounded
// by adminTimeout.
func adminAction(args []string, run adminFunc) cli.ActionFunc {
	return longAdminAction(args, func(ctx context.Context, c *cli.Context, m *metadata.Client) error {
		ctx, cancel := context.WithTimeout(ctx, adminTimeout)
		defer cancel()
		return run(ctx, c, m)
	})
}

type adminFunc func(ctx context.Context, c *cli.Context, m *metadata.Client) error

// longAdminAction is like adminAction, but without the timeout.
func longAdminAction(args []string, run adminFunc) cli.ActionFunc {
	return withArgs(args, func(c *cli.Context) error {
		if err := checkOutputFormat(c); err != nil {
			return err
		}
		peers, err := loadClusterCerts(c)
		if err != nil {
			return err
		}
		ctx, end := context.WithCancel(c.Context)
		defer end()
		m, w, err := dialMetadata(c, peers, end, func(what string) {
			fmt.Fprintf(c.App.ErrWriter,
				"sextant: %s; retrying\nhint: is the metadata service running? Set its address with --metadata or %s\n", what, envVars("metadata")[0])
		})
		if err != nil {
			return usageError{commandPath(c), err}
		}
		defer m.Close()
		defer w.stop()
		return w.explainError(withNameSuggestion(ctx, c, m, run(ctx, c, m)))
	})
}

func checkOutputFormat(c *cli.Context) error {
	if o := c.String("output"); o != "table" && o != "json" {
		return usagef(c, "--output %q is not table or json", o)
	}
	return nil
}

// volumeClient returns a client that uses a command's connection and output. It needs no Close.
func volumeClient(c *cli.Context, m *metadata.Client) *client.Client {
	return client.New(m, client.Config{Notify: notifier(c)})
}

// notifier returns a function that prints a message about a command's progress.
func notifier(c *cli.Context) func(string) {
	return func(message string) { notef(c, "%s", message) }
}

// warner returns a function that prints a message with warnf.
func warner(c *cli.Context) func(string) {
	return func(message string) { warnf(c, "%s", message) }
}

// withArgs returns an action that calls run if the command got one argument for each of names. If
// the last name ends with "...", it stands for one or more arguments.
func withArgs(names []string, run cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		variadic := len(names) > 0 && strings.HasSuffix(names[len(names)-1], "...")
		if c.NArg() == len(names) || variadic && c.NArg() > len(names) {
			return run(c)
		}
		message := "expected no arguments"
		if len(names) > 0 {
			message = "expected " + block.Counted(len(names), "argument") + ": " + strings.Join(names, " ")
		}
		if c.Args().Present() {
			message += "; got " + quoteArgs(c, c.Args().Slice())
		}
		if c.NArg() > len(names) {
			message += suggest.DidYouMean(suggestForArguments(c, c.NArg()-len(names)))
		}
		return usagef(c, "%s", message)
	}
}
