package vfstest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
)

// sharedSize is the size of the file system that a package's tests share. The image is sparse, so
// only written data takes space.
const sharedSize = 4 * block.GiB

// Each runs a test in an empty directory in memory and, with the build tag system, on ext4.
func Each(t *testing.T, run func(t *testing.T, fs vfs.FS, dir string)) {
	t.Run("memfs", func(t *testing.T) {
		fs := memfs.New(0)
		testutil.Must(t, fs.MkdirAll("/dir"))
		run(t, fs, "/dir")
	})
	if testutil.System {
		t.Run("ext4", func(t *testing.T) {
			root, err := shared()
			testutil.Must(t, err)
			run(t, vfs.OS(), tempDir(t, root))
		})
	}
}

// Ext4 returns an empty directory on a private ext4 file system of the given size, which must be at
// least 2 MiB. The space available for data is less than size.
func Ext4(t testing.TB, size block.ByteCount) string {
	t.Helper()
	root, err := mount(size)
	testutil.Must(t, err)
	return tempDir(t, root)
}

func tempDir(t testing.TB, root string) string {
	t.Helper()
	dir, err := os.MkdirTemp(root, "test-") //nolint:usetesting // t.TempDir would be on another file system
	testutil.Must(t, err)
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

var shared = sync.OnceValues(func() (string, error) { return mount(sharedSize) })

// mount creates and mounts an ext4 file system of the given size, and returns its root.
func mount(size block.ByteCount) (root string, err error) {
	dir, err := os.MkdirTemp("", "vfstest-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	image, place := filepath.Join(dir, "image"), filepath.Join(dir, "mount")
	if err := os.Mkdir(place, 0o700); err != nil {
		return "", err
	}
	if err := os.WriteFile(image, nil, 0o600); err != nil {
		return "", err
	}
	if err := os.Truncate(image, int64(size)); err != nil {
		return "", err
	}
	// Reserve no blocks for root, and disable lazy initialization.
	if err := command("mkfs.ext4", "-q", "-F", "-m", "0", "-E", "lazy_itable_init=0,lazy_journal_init=0", image); err != nil {
		return "", err
	}
	if err := command("mount", "-o", "loop", image, place); err != nil {
		return "", err
	}
	fd, err := os.Open(place)
	if err != nil {
		return "", err
	}
	if err := command("umount", "--lazy", place); err != nil {
		return "", err
	}
	kept.Lock()
	defer kept.Unlock()
	kept.files = append(kept.files, fd)
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd.Fd()), nil // this path also works in child processes
}

// kept holds the root directories of the mounted file systems open until the process exits.
var kept struct {
	sync.Mutex
	files []*os.File
}

func command(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s (run as root, with e2fsprogs and util-linux, see scripts/deps): %w: %s", name, err, out)
	}
	return nil
}
