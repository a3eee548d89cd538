//go:build system

package vm

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

func TestRunReportsTheScriptsStatus(t *testing.T) {
	var lines []string
	out, err := Run(t.Context(), Options{
		Script: "echo '@@ kernel' \"$(uname -r)\"\necho 'last words'\nfalse\necho 'not reached'\n",
		OnLine: func(l string) { lines = append(lines, l) },
	})
	if !errors.Is(err, block.Invalid) || !strings.Contains(err.Error(), "ended with status 1") || !strings.Contains(err.Error(), "last words") {
		t.Errorf("error %v", err)
	}
	if v := out.Values["kernel"]; !strings.HasSuffix(v, "-cloud-amd64") {
		t.Errorf("kernel %q", v)
	}
	if strings.Contains(out.Console, "not reached") || !slices.Contains(lines, "last words") {
		t.Errorf("console:\n%s\nlines: %q", out.Console, lines)
	}
	if bad, ok := out.Values["module-failed"]; ok {
		t.Errorf("module %s did not load", bad)
	}
}

func TestRunReportsAPanic(t *testing.T) {
	_, err := Run(t.Context(), Options{Script: "echo c > /proc/sysrq-trigger\nsleep 60\n"})
	if !errors.Is(err, block.Unavailable) || !strings.Contains(err.Error(), "without telling its status") {
		t.Errorf("error %v", err)
	}
}

func TestRunEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var canceled time.Time
	_, err := Run(ctx, Options{
		Script: "echo here\nsleep 600\n",
		OnLine: func(l string) {
			if l == "here" {
				canceled = time.Now()
				cancel()
			}
		},
	})
	if !errors.Is(err, context.Canceled) || time.Since(canceled) > time.Minute {
		t.Errorf("error %v after %v", err, time.Since(canceled))
	}
}

// TestCpioIsReadByOthers checks that the cpio program can unpack our archives.
func TestCpioIsReadByOthers(t *testing.T) {
	var b bytes.Buffer
	c := &cpioWriter{w: &b}
	c.dir("dir")
	for _, n := range []string{"", "1", "22", "333", "4444"} {
		c.file("dir/"+n+"f", []byte(n))
	}
	c.link("link", "dir/1f")
	if err := c.close(); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "cpio", "-i", "--quiet")
	cmd.Dir, cmd.Stdin = dir, &b
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v %s (scripts/deps installs cpio)", err, out)
	}
	for _, n := range []string{"", "1", "22", "333", "4444"} {
		if got, err := os.ReadFile(filepath.Join(dir, "dir", n+"f")); err != nil || string(got) != n {
			t.Errorf("%q, %v", got, err)
		}
	}
	if got, err := os.ReadFile(filepath.Join(dir, "link")); err != nil || string(got) != "1" {
		t.Errorf("through the link: %q, %v", got, err)
	}
}
