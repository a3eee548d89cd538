package lint

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestRetryScript(t *testing.T) {
	// The script is sourced, so that functions can stand in for sleep and for the download.
	const prelude = `sleep() { :; }; download() { echo attempt; n=$((n + 1)); [ $n -gt $FAILURES ]; }; n=0; . "$0"`
	for failures, want := range map[string]struct{ attempts, status int }{"0": {1, 0}, "1": {2, 0}, "2": {3, 0}, "3": {3, 1}} {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", prelude, filepath.Join(root, "scripts", "retry"), "download")
		cmd.Env = append(os.Environ(), "FAILURES="+failures)
		out, err := cmd.Output()
		if string(out) != strings.Repeat("attempt\n", want.attempts) || cmd.ProcessState.ExitCode() != want.status {
			t.Errorf("after %s failures: %q, %v; want %+v", failures, out, err, want)
		}
	}
}
