package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/debug"
	"strings"
	"syscall"
	"text/tabwriter"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/suggest"
	"github.com/sextantdisk/sextant/volume/holder"
)

// hangupKey is set in App.Metadata by a command that reports SIGHUP as an interrupt.
const hangupKey = "hangup"

// Main runs the command line and returns the exit status.
func Main(version string, args []string, stdout, stderr io.Writer) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	unasked := context.AfterFunc(ctx, func() { notifySystemd("STOPPING=1") })
	defer unasked()
	app := newApp(version, stdout, stderr)
	asJSON := wantsJSON(app, args)
	if asked, possible := wantsCompletion(args); asked && !possible {
		return 0
	} else if !asked {
		args = normalizeArgs(app, args)
		app.Metadata[argumentsKey] = args
	} else if word, ok := os.LookupEnv(completionWordVariable); ok && !strings.HasPrefix(word, "-") && completeNames(ctx, app, args[:len(args)-1], word) {
		return 0
	}
	err := rejectPrivateKeys(args)
	if err == nil {
		err = app.RunContext(ctx, args)
	}
	if err != nil {
		message, interrupted := err.Error(), ctx.Err() != nil || app.Metadata[hangupKey] != nil
		if interrupted {
			message = strings.ReplaceAll(message, context.Canceled.Error(), "interrupted")
		}
		if asJSON {
			printJSONError(stderr, errorJSON{classifyError(err, interrupted), message, exitStatus(err)})
			return exitStatus(err)
		}
		fmt.Fprintf(stderr, "sextant: %s\n", escapeControls(message))
	}
	if usage, ok := errors.AsType[usageError](err); ok {
		fmt.Fprintf(stderr, "hint: see 'sextant %s--help'\n", usage.command)
	}
	return exitStatus(err)
}

// rejectPrivateKeys rejects a private key in any argument or SEXTANT_ environment variable, because
// an error message might echo it (C11).
func rejectPrivateKeys(args []string) error {
	for _, v := range os.Environ() {
		if strings.HasPrefix(v, variablePrefix) {
			args = append(args[:len(args):len(args)], v)
		}
	}
	for _, a := range args {
		if err := holder.CheckNotPrivateKey(a); err != nil {
			return usageError{"", err}
		}
	}
	return nil
}

// usageError is a mistake in the command line: exit status 2.
type usageError struct {
	command string
	err     error
}

func (e usageError) Error() string { return e.err.Error() }
func (e usageError) Unwrap() error { return e.err }

func usagef(c *cli.Context, format string, args ...any) error {
	return usageError{commandPath(c), block.Errorf(block.Invalid, format, args...)}
}

// commandPath returns the command's path for use in hints, such as "volume create ".
func commandPath(c *cli.Context) string {
	if c == nil || c.Command == nil {
		return ""
	}
	return strings.TrimLeft(strings.TrimPrefix(c.Command.HelpName, "sextant")+" ", " ")
}

func newApp(version string, stdout, stderr io.Writer) *cli.App {
	app := &cli.App{
		Name:                 "sextant",
		Usage:                "replicated block storage, served over NBD",
		Version:              version,
		HideVersion:          true,
		Writer:               stdout,
		ErrWriter:            stderr,
		EnableBashCompletion: true,
		ExitErrHandler:       func(*cli.Context, error) {},
		OnUsageError:         onUsageError,
		Metadata:             map[string]any{},
		Action:               unknownCommand,
		Description:          appDescription,
	}
	groups := commandGroups()
	for _, g := range groups {
		app.Commands = append(app.Commands, g.commands...)
	}
	app.CustomAppHelpTemplate = helpTemplate(&cli.Command{Description: app.Description}, groups)
	installDefaults(app.Commands)
	return app
}

var appDescription = describe(`
	Sextant stores volumes on a cluster of disks and serves them over NBD. By default it keeps six copies
	in three zones, and acknowledges a write once four copies have it.

	Run 'sextant COMMAND --help' for a command's options and examples.`,
	"sextant dev --data /tmp/sextant",
	"sextant volume create db --size 100GiB",
	"sextant attach db",
	"sextant status")

// commandGroups returns the top-level commands in the order of "sextant --help".
func commandGroups() []commandGroup {
	return []commandGroup{
		{"Volumes", []*cli.Command{volumeCommand(), attachCommand(), detachCommand(), snapshotCommand(), backupCommand(), quotaCommand()}},
		{"Cluster", []*cli.Command{statusCommand(), topCommand(), eventsCommand(), reportCommand(), nodeCommand(), memberCommand(), pgCommand(), clusterCommand()}},
		{"Daemons", []*cli.Command{devCommand(), metadataCommand(), segmentCommand(), nbdCommand(), consoleCommand(), csiCommand()}},
		{"Security", []*cli.Command{certCommand(), keyCommand()}},
		{"Tools", []*cli.Command{benchCommand(), inspectCommand(), completionCommand(), manCommand(), versionCommand()}},
	}
}

// installDefaults recursively installs the shared help, error handling and completion on commands.
func installDefaults(commands []*cli.Command) {
	for _, c := range commands {
		c.OnUsageError = onUsageError
		c.HideHelpCommand = c.ArgsUsage != "" // "h" and "help" are valid names of volumes and nodes
		if len(c.Subcommands) == 0 {
			c.Before, c.Action, c.BashComplete = prepareFlags, withDefaultJSON(c.Action), completeFlags
			c.CustomHelpTemplate = helpTemplate(c, nil)
			continue
		}
		if run := c.Action; run == nil {
			c.Action = unknownCommand
		} else { // Before would also run for the subcommands
			c.Action = func(c *cli.Context) error {
				if err := prepareFlags(c); err != nil {
					return err
				}
				return run(c)
			}
		}
		c.CustomHelpTemplate = helpTemplate(c, []commandGroup{{commands: c.Subcommands}})
		installDefaults(c.Subcommands)
	}
}

// runsAlone reports whether a command needs no subcommand: it has none, or is a daemon, like dev.
func runsAlone(c *cli.Command) bool {
	return len(c.Subcommands) == 0 || findFlag(c.Flags, "config") != nil
}

// prepareFlags runs before each command.
func prepareFlags(c *cli.Context) error {
	checkVariables(c)
	if findFlag(c.Command.Flags, "config") != nil {
		return nil // loadConfig resolves the paths, because the file can add some
	}
	return resolvePathFlags(c)
}

func onUsageError(c *cli.Context, err error, _ bool) error {
	return usageError{commandPath(c), flagError(c, err)}
}

// unknownCommand is the action of a command group whose subcommand is missing or unknown.
func unknownCommand(c *cli.Context) error {
	if word := c.Args().First(); word != "" {
		path := strings.TrimSpace("sextant " + commandPath(c))
		maybe := suggest.DidYouMean(suggestCommand(path, c.Command.Subcommands, word))
		if c.App.Metadata[helpRequestedKey] != nil {
			return block.Errorf(block.NotFound, "no help for unknown command %q%s", word, maybe)
		}
		return usagef(c, "unknown command %q%s", word, maybe)
	}
	if commandPath(c) == "" {
		_ = cli.ShowAppHelp(c)
	} else {
		_ = cli.ShowSubcommandHelp(c)
	}
	return usagef(c, "missing command")
}

// Version returns the version of a program that embeds Main: the argument, if it is set, or else the
// module version, which Go derives from the tag or commit.
func Version(given string) string {
	info, _ := debug.ReadBuildInfo()
	return resolveVersion(given, info)
}

func resolveVersion(given string, info *debug.BuildInfo) string {
	switch {
	case given != "":
		return given
	case info == nil || info.Main.Version == "" || info.Main.Version == "(devel)":
		return "unknown"
	}
	return info.Main.Version
}

type programVersionJSON struct {
	Version string `json:"version"`
	Commit  string `json:"commit,omitempty"`
}

// buildCommit returns the commit that the program was built from, or "" if it was built without git.
func buildCommit() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	var commit, dirty string
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			commit = s.Value
		} else if s.Key == "vcs.modified" && s.Value == "true" {
			dirty = "+dirty"
		}
	}
	return commit + dirty
}

func versionCommand() *cli.Command {
	output := outputFlag()
	output.EnvVars = nil // scripts that export SEXTANT_OUTPUT read the text of earlier releases
	return &cli.Command{
		Name: "version", Usage: "print the version of this program",
		Description: describe(`
			Prints the version number. JSON output also has the commit that this binary was built from. For the
			cluster version, which is the metadata format in use, run 'sextant cluster show'.`,
			"sextant version"),
		Flags: []cli.Flag{output},
		Action: func(c *cli.Context) error {
			if err := checkOutputFormat(c); err != nil {
				return err
			}
			return printResult(c, programVersionJSON{c.App.Version, buildCommit()}, func(w *tabwriter.Writer) { printRow(w, "sextant "+c.App.Version) })
		},
	}
}
