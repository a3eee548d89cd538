package cluster

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/sextantdisk/sextant/internal/release"
)

// BuildCommit builds the program of a commit from the repository's history, once for this tree,
// and returns its path. commit may also be a released version, such as v0.2.0.
func BuildCommit(tb testing.TB, commit string) string {
	tb.Helper()
	commit = release.Commit(commit)
	root, err := ModuleRoot()
	if err != nil {
		tb.Fatal(err)
	}
	path := filepath.Join(root, "bin", "sextant-"+commit)
	unlock, err := alone(filepath.Dir(path))
	if err != nil {
		tb.Fatal(err)
	}
	defer unlock()
	if _, err := os.Stat(path); err == nil {
		return path
	}
	source := tb.TempDir()
	archive := filepath.Join(source, "source.tar")
	run := func(dir string, args ...string) string {
		cmd := exec.CommandContext(tb.Context(), args[0], args[1:]...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "TZ=UTC")
		out, err := cmd.CombinedOutput()
		if err != nil {
			tb.Fatalf("building commit %s (a shallow clone lacks it: git fetch --unshallow): %q: %v\n%s", commit, args, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	run(root, "git", "archive", "-o", archive, commit)
	run(source, "tar", "-xf", archive)
	var version string
	if _, err := os.Stat(filepath.Join(source, "VERSION")); err != nil { // in a clone, Go would derive this pseudo-version
		version = run(root, "git", "log", "-1", "--abbrev=12", "--date=format-local:%Y%m%d%H%M%S", "--format=v0.0.0-%cd-%h", commit)
	}
	run(source, "go", "build", "-ldflags=-X main.version="+version, "-o", path+".new", ".")
	if err := os.Rename(path+".new", path); err != nil {
		tb.Fatal(err)
	}
	return path
}

// Install replaces the program that daemons are started from, as a package manager does.
// Running daemons keep the old one.
func Install(tb testing.TB, program, at string) {
	tb.Helper()
	text, err := os.ReadFile(program)
	// A child that another test forks meanwhile would inherit the open file, and make it "text file busy".
	syscall.ForkLock.RLock()
	err = errors.Join(err, os.WriteFile(at+".new", text, 0o755))
	syscall.ForkLock.RUnlock()
	if err := errors.Join(err, os.Rename(at+".new", at)); err != nil {
		tb.Fatal(err)
	}
}
