package cluster

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// BuildCommit builds the program of a commit from the repository's history, once for this tree,
// and returns its path.
func BuildCommit(tb testing.TB, commit string) string {
	tb.Helper()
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
	for _, step := range [][]string{
		{root, "git", "archive", "-o", archive, commit},
		{source, "tar", "-xf", archive},
		{source, "go", "build", "-o", path + ".new", "."},
	} {
		cmd := exec.CommandContext(tb.Context(), step[1], step[2:]...)
		cmd.Dir = step[0]
		if out, err := cmd.CombinedOutput(); err != nil {
			tb.Fatalf("building commit %s (a shallow clone lacks it: git fetch --unshallow): %q: %v\n%s", commit, step[1:], err, out)
		}
	}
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
