//go:build system

package logstore

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
)

// Open leaves the zero-filling of the first log file to the background. The clock stands still here,
// so that filling stops at its first pause.
func TestOpenOfAnEmptyDirectoryDoesNotWait(t *testing.T) {
	var written atomic.Uint64
	disk := faultfs.Wrap(vfs.OS())
	disk.Add(faultfs.Rule{Ops: faultfs.Write, Rot: func(p []byte, _ vfs.Offset) { written.Add(uint64(len(p))) }})
	s, err := Open(disk, t.TempDir(), diskA, Config{Clock: clock.NewFake(time.Time{})})
	must(t, err)
	chainOf(t, create(t, s, 1), 10)
	if n := block.ByteCount(written.Load()); n == 0 || n > 8*block.MiB {
		t.Errorf("opening the store and appending ten records wrote %v, want at most 8 MiB", n)
	}
	must(t, s.Close())
}
