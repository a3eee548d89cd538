//go:build system

package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
)

// loopDisk is a dedicated disk for one daemon: ext4 on a loop device that can be made to fail. It
// needs root.
type loopDisk struct {
	image, device string
}

// failedSize is the size that a failed disk is truncated to, which removes nearly all its data.
const failedSize = 64 * block.KiB

// mountDisk creates a disk and mounts it at a daemon's future data directory.
func mountDisk(tb testing.TB, dir string, size block.ByteCount) *loopDisk {
	tb.Helper()
	d := &loopDisk{image: filepath.Join(tb.TempDir(), "image")}
	if err := os.WriteFile(d.image, nil, 0o600); err != nil {
		tb.Fatal(err)
	}
	if err := os.Truncate(d.image, int64(size)); err != nil {
		tb.Fatal(err)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		tb.Fatal(err)
	}
	tool(tb, "e2fsprogs", "mkfs.ext4", "-q", "-F", "-m", "0", "-E", "lazy_itable_init=0,lazy_journal_init=0", d.image)
	d.device = strings.TrimSpace(tool(tb, "util-linux", "losetup", "--find", "--show", d.image))
	tb.Cleanup(func() { // runs after the cluster's cleanup has stopped the daemons
		for _, args := range [][]string{{"umount", "--lazy", dir}, {"losetup", "--detach", d.device}} {
			if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
				tb.Errorf("%v: %v %s", args, err, out)
			}
		}
	})
	tool(tb, "util-linux", "mount", "-o", "errors=continue", d.device, dir)
	return d
}

// fail makes nearly all I/O return EIO, by shrinking the device under the file system.
func (d *loopDisk) fail(tb testing.TB) {
	tb.Helper()
	if err := os.Truncate(d.image, int64(failedSize)); err != nil {
		tb.Fatal(err)
	}
	tool(tb, "util-linux", "losetup", "--set-capacity", d.device)
}
