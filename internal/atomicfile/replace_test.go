package atomicfile

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/sextantdisk/sextant/internal/testutil"
)

func TestReplace(t *testing.T) {
	for name, replace := range map[string]func(string, []byte) error{
		"Replace":        func(path string, data []byte) error { return Replace(path, data, 0o600) },
		"ReplacePrivate": ReplacePrivate,
	} {
		dir := t.TempDir()
		path, taken := filepath.Join(dir, "file"), filepath.Join(dir, "directory")
		for _, want := range []string{"the first", "next"} {
			testutil.Must(t, replace(path, []byte(want)))
			if got, err := os.ReadFile(path); string(got) != want {
				t.Errorf("%s: read %q, %v; want %q", name, got, err, want)
			}
		}
		if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
			t.Errorf("%s: the file is not private: %v, %v", name, info, err)
		}
		testutil.Must(t, os.Mkdir(taken, 0o700))
		if replace(taken, nil) == nil {
			t.Errorf("%s replaced a directory", name)
		}
		if left, _ := os.ReadDir(dir); len(left) != 2 {
			t.Errorf("%s left a temporary file: %v", name, left)
		}
	}
}

func TestReplaceDoesNotReuseALeftover(t *testing.T) {
	for name, link := range map[string]func(string, string) error{"file": os.Link, "symbolic link": os.Symlink} {
		dir := t.TempDir()
		path, other := filepath.Join(dir, "credentials"), filepath.Join(dir, "other")
		testutil.Must(t, os.WriteFile(other, nil, 0o644))
		testutil.Must(t, link(other, path+".new"))
		testutil.Must(t, Replace(path, []byte("secret"), 0o600))
		info, err := os.Lstat(path)
		testutil.Must(t, err)
		if got, err := os.ReadFile(other); err != nil || len(got) > 0 || info.Mode() != 0o600 {
			t.Errorf("with a leftover %s, the mode is %v, and the other file has %q, %v", name, info.Mode(), got, err)
		}
	}
}
