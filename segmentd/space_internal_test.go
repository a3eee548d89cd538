package segmentd

import (
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore"
)

// TestDiskThatRefusedTakesDataAgain: gateways send nothing to a full disk, so cleaning stops with a file or two to spare.
// That has to be enough, however large the disk is.
func TestDiskThatRefusedTakesDataAgain(t *testing.T) {
	var r room
	now, file := time.Unix(1, 0), logstore.DefaultFileSize
	r.refused(now, block.Errorf(block.NoSpace, "no file is free"))
	for _, c := range []struct {
		free block.ByteCount
		full bool
	}{{0, true}, {file - 1, true}, {file, false}} {
		r.judge(now.Add(shortGrace), logstore.Space{Capacity: block.TiB, Free: c.free}, file)
		if r.full.Load() != c.full {
			t.Errorf("with %v free it is full: %v", c.free, !c.full)
		}
	}
}
