package cli_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/internal/clustertest"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// typeAtShell starts an interactive shell on a new terminal, and types line. The shell exits with the
// line's status.
func typeAtShell(t *testing.T, line string, env ...string) (user *os.File, shell *exec.Cmd) {
	t.Helper()
	user, tty, err := openTerminal()
	testutil.Must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 4*testutil.Patience())
	t.Cleanup(func() { cancel(); user.Close() })
	shell = exec.CommandContext(ctx, "sh", "-i")
	shell.Env = append([]string{"PATH=" + os.Getenv("PATH"), "GORACE=" + os.Getenv("GORACE"), "PS1=", "HISTFILE=", "TERM=dumb"}, env...)
	shell.Stdin, shell.Stderr = tty, tty
	shell.SysProcAttr = &unix.SysProcAttr{Setsid: true, Setctty: true}
	testutil.Must(t, shell.Start())
	testutil.Must(t, tty.Close())
	_, err = user.WriteString(line + "; exit\n")
	testutil.Must(t, err)
	return user, shell
}

// runInForeground runs its arguments as the terminal's foreground job, as sudo and tini do.
func runInForeground() {
	cmd := exec.Command(os.Args[1], os.Args[2:]...)
	cmd.Stdin, cmd.Stderr, cmd.SysProcAttr = os.Stdin, os.Stderr, &unix.SysProcAttr{Foreground: true}
	if err := cmd.Run(); err != nil {
		panic(err)
	}
}

func TestL20OnlyTypedCommandsAsk(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Options{})
	cluster := "SEXTANT_METADATA=" + c.Metadata[0]
	sextant := sextantIn(t, t.TempDir(), cluster)
	for i, tc := range []struct {
		name, line string
		asks       bool
	}{
		{"typed", `$DELETE`, true},
		{"typed with --yes", `$DELETE --yes`, false},
		{"typed with sudo", `sudo $DELETE`, true},
		{"background job", `$DELETE & wait $!`, false},
		{"session leader, as under ssh -t", `exec $DELETE`, false},
		{"script", `sh -c '$DELETE; exit'`, false},
		{"script under ssh -t", `exec sh -c '$DELETE; exit'`, false},
		{"script with sudo", `sh -c 'sudo $DELETE; exit'`, false},
		{"container with an init process", `exec tini $DELETE`, false},
	} {
		volume := fmt.Sprint("v", i)
		sextant("volume", "create", volume, "--size", "1MiB")
		user, shell := typeAtShell(t, tc.line, cluster, "DELETE=sextant volume delete --now "+volume)
		screen, err := bufio.NewReader(user).ReadString('?')
		asked := err == nil
		if asked {
			_, err = user.WriteString("y\n")
			testutil.Must(t, err)
		}
		if err := shell.Wait(); err != nil || asked != tc.asks {
			t.Fatalf("%s: asked is %t, want %t (%v):\n%s", tc.name, asked, tc.asks, err, screen)
		}
		sextant("volume", "create", volume, "--size", "2MiB") // the name is free again
	}
}

// answerLate types a command, calls meanwhile once it has asked, and then answers yes.
func answerLate(t *testing.T, line string, meanwhile func()) (stderr string, err error) {
	t.Helper()
	user, cmd := typeAtShell(t, "sextant "+line)
	screen := bufio.NewReader(user)
	if text, err := screen.ReadString('?'); err != nil {
		t.Fatalf("sextant %s did not ask: %s", line, text)
	}
	meanwhile()
	_, err = user.WriteString("y\n")
	testutil.Must(t, err)
	rest, _ := io.ReadAll(screen) // a closed terminal reports EIO
	return string(rest), cmd.Wait()
}

func TestL20AnswerAppliesOnlyToWhatWasAsked(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Options{})
	sextant := sextantIn(t, t.TempDir(), "SEXTANT_METADATA="+c.Metadata[0])
	run := func(lines string) {
		for line := range strings.SplitSeq(lines, ";") {
			sextant(strings.Fields(line)...)
		}
	}
	run("volume create a --size 1MiB; volume create b --size 1MiB; snapshot create a@s; snapshot create b@s; volume delete a")
	for _, tc := range []struct{ command, meanwhile, check string }{
		{"volume delete a --now", "volume undelete a", "volume show a"},
		{"snapshot delete a@s", "volume rename a old; volume rename b a", "snapshot delete a@s; snapshot delete old@s"},
		{"volume delete old --now", "volume rename old keep", "volume show keep"},
	} {
		stderr, err := answerLate(t, tc.command+" --metadata "+c.Metadata[0], func() { run(tc.meanwhile) })
		if err == nil || !strings.Contains(stderr, "nothing was deleted") {
			t.Fatalf("%s, answered after %s: %s (%v)", tc.command, tc.meanwhile, stderr, err)
		}
		run(tc.check)
	}
}
