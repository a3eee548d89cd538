//go:build system

package integration

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// A shellStep is a command in a page's console block, and the output that the page shows for it.
type shellStep struct {
	command string
	output  []string
}

var consoleBlock = regexp.MustCompile("(?s)```console\n(.*?)\n```")

// shellSteps parses the console blocks of a page. "$ " starts a command, and "> " continues it.
func shellSteps(page string) (steps []shellStep) {
	for _, block := range consoleBlock.FindAllStringSubmatch(page, -1) {
		for line := range strings.SplitSeq(block[1], "\n") {
			if command, ok := strings.CutPrefix(line, "$ "); ok {
				steps = append(steps, shellStep{command: command})
				continue
			}
			last := &steps[len(steps)-1]
			if more, ok := strings.CutPrefix(line, "> "); ok {
				last.command += "\n" + more
			} else {
				last.output = append(last.output, line)
			}
		}
	}
	return steps
}

// missing returns the first line that the page shows and got lacks, or "". The lines must appear in
// order, and "…" matches any text within a line.
func (s shellStep) missing(got string) string {
	for _, line := range s.output {
		if line == "…" || line == "" {
			continue
		}
		pattern := "(?m)^" + strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*") + "$"
		at := regexp.MustCompile(pattern).FindStringIndex(got)
		if at == nil {
			return line
		}
		got = got[at[1]:]
	}
	return ""
}

// shellPrologue makes "make run" start the built program and return once it is ready, as if the
// reader had opened a second terminal.
const shellPrologue = `ip link set lo up
make() { scripts/$1 > make.log 2>&1 & until grep -qs ^ready make.log; do sleep 0.1; done; cat make.log; }
`

// TestManualCommandsWork types the console blocks of the README and the tutorial into a shell, and
// compares the output. The shell has a network namespace of its own, so the default ports are free,
// and a PID namespace, so no daemon outlives it.
func TestManualCommandsWork(t *testing.T) {
	t.Parallel()
	root, err := cluster.ModuleRoot()
	testutil.Must(t, err)
	binary := cluster.Build(t)
	for _, page := range []string{"README.md", "docs/start/tutorial.md"} {
		t.Run(filepath.Base(page), func(t *testing.T) {
			text, err := os.ReadFile(filepath.Join(root, page))
			testutil.Must(t, err)
			steps := shellSteps(string(text))
			if len(steps) == 0 {
				t.Fatal("the page has no console block")
			}
			dir := t.TempDir()
			for name, target := range map[string]string{"bin/sextant": binary, "scripts/run": filepath.Join(root, "scripts/run")} {
				testutil.Must(t, os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o755))
				testutil.Must(t, os.Symlink(target, filepath.Join(dir, name)))
			}
			const separator = "--- exit status "
			script := shellPrologue
			for _, s := range steps {
				script += fmt.Sprintf("%s\nstatus=$?; echo %s$status; [ $status = 0 ] || exit\n", s.command, separator)
			}

			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			shell := exec.CommandContext(ctx, "bash", "-c", script)
			shell.Dir, shell.Env = dir, []string{"PATH=" + filepath.Join(dir, "bin") + ":" + os.Getenv("PATH")}
			shell.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID}
			out, err := shell.CombinedOutput()

			rest := string(out)
			for _, s := range steps {
				var got, status string
				got, rest, _ = strings.Cut(rest, separator)
				if status, rest, _ = strings.Cut(rest, "\n"); status != "0" {
					t.Fatalf("$ %s\n%s\nexit status %q (the shell: %v)", s.command, got, status, err)
				}
				t.Logf("$ %s\n%s", s.command, got)
				if line := s.missing(got); line != "" {
					t.Errorf("%s shows %q, but %s did not print that", page, line, s.command)
				}
			}
		})
	}
}
