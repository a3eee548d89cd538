package segmentd

import (
	"bytes"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/wire"
)

// coldBlocks is the number of blocks that a coldDaemon has. Block i is filled with 'a'+i.
const coldBlocks = 32

// coldDaemon is a daemon with nothing in its page cache, whose disk reads wait until release is
// called.
type coldDaemon struct {
	*daemon
	c       *caller
	release func()
}

func newColdDaemon(t *testing.T) coldDaemon {
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	var payload []byte
	for i := range byte(coldBlocks) {
		payload = append(payload, data('a'+i, 1)...)
	}
	c.send(records(1, record(lsn(1, 2), lsn(1, 1), 0, payload)))
	c.ack()
	gate := make(chan struct{})
	d.faults.Add(faultfs.Rule{Ops: faultfs.Read, Stall: gate})
	release := sync.OnceFunc(func() { close(gate) })
	t.Cleanup(release)
	return coldDaemon{d, c, release}
}

// coldReads returns one READ for each block, followed by one for a hole, which needs no disk. They
// are short enough to arrive as one round.
func coldReads() (frames []byte) {
	for i := range block.Index(coldBlocks + 1) {
		frames = append(frames, read(1, lsn(1, 2), i, 1)...)
	}
	return frames
}

// wantHole checks that the next reply is the one for the hole.
func (d coldDaemon) wantHole() {
	d.t.Helper()
	if _, p := d.c.answer(); len(p) != 0 {
		d.t.Fatalf("the reply has %d bytes, want a hole", len(p))
	}
}

// wantBlocks checks that the next replies are those for the blocks, in order.
func (d coldDaemon) wantBlocks() {
	d.t.Helper()
	for i := range byte(coldBlocks) {
		if _, p := d.c.answer(); !bytes.Equal(p, data('a'+i, 1)) {
			d.t.Fatalf("reply %d has other bytes", i)
		}
	}
}

// TestR32ShortReadsWaitForTheDiskTogether checks that the daemon asks the disk for all reads of a
// round, and sends what it has in memory, before it waits for the first.
func TestR32ShortReadsWaitForTheDiskTogether(t *testing.T) {
	t.Parallel()
	d := newColdDaemon(t)
	var asked atomic.Int64
	d.faults.Add(faultfs.Rule{Ops: faultfs.WillNeed, Advice: func(_ vfs.Offset, n int) { asked.Add(int64(n)) }})
	d.c.send(coldReads())
	d.wantHole()
	if n := asked.Load(); n != (coldBlocks-1)*block.Size {
		t.Errorf("%d bytes were prefetched, want all blocks but the first", n)
	}
	eventually(t, "the scrubber to see a busy disk", d.diskReads.busy)
	d.release()
	d.wantBlocks()
	eventually(t, "the disk to be idle", func() bool { return !d.diskReads.busy() })
}

// TestR32SlowDiskDoesNotBlockTheConnection checks that later requests are answered while a batch
// waits for a disk that is known to be slow.
func TestR32SlowDiskDoesNotBlockTheConnection(t *testing.T) {
	t.Parallel()
	d := newColdDaemon(t)
	d.diskReads.mean.Store(int64(2 * slowDisk))
	d.c.send(coldReads())
	d.wantHole()
	d.c.send(ping(1, wire.Progress{}))
	d.c.ack()
	d.release()
	d.wantBlocks()
	eventually(t, "the disk to be idle", func() bool { return !d.diskReads.busy() })
}

// TestR32BatchesDoNotHideASlowDisk covers a batch in which only one read waits, because the disk has
// served the others meanwhile.
func TestR32BatchesDoNotHideASlowDisk(t *testing.T) {
	t.Parallel()
	d := newColdDaemon(t)
	before := d.faults.Calls(faultfs.Read)
	d.c.send(coldReads())
	d.wantHole()
	eventually(t, "a read to wait for the disk", func() bool { return d.faults.Calls(faultfs.Read) > before })
	d.clock.Advance(20 * slowDisk)
	d.release()
	d.wantBlocks()
	eventually(t, "the disk to count as slow", d.diskReads.slow)
}

// TestR32ReadsAreServedAtTheMemoryLimit checks that a batch is served even if other reads have used
// up the limit for background reads.
func TestR32ReadsAreServedAtTheMemoryLimit(t *testing.T) {
	t.Parallel()
	d := newColdDaemon(t)
	d.diskReads.mean.Store(int64(2 * slowDisk))
	eventually(t, "the whole limit", func() bool { return d.diskReads.enter(block.Count(diskReadBytes / block.Size)) })
	d.release()
	d.c.send(coldReads())
	d.wantHole()
	d.wantBlocks()
}

// TestR32ScrubberDoesNotUseUpTheLimit checks that a batch is admitted while the scrubber asks whether
// the disk is busy. A batch that is refused blocks its connection, however slow the disk is.
func TestR32ScrubberDoesNotUseUpTheLimit(t *testing.T) {
	t.Parallel()
	var disk diskReads
	var done atomic.Bool
	var scrubber sync.WaitGroup
	defer scrubber.Wait()
	scrubber.Go(func() {
		for range 1 << 20 {
			disk.busy()
		}
		done.Store(true)
	})
	for !done.Load() {
		if !disk.enter(1) {
			t.Fatal("a read was refused, although no other is in progress")
		}
		disk.leave(1)
	}
}

// TestR32BrokenConnectionFinishesItsReads checks that a round that ends in an invalid frame leaves
// no read unfinished, which would keep its log file from being freed.
func TestR32BrokenConnectionFinishesItsReads(t *testing.T) {
	t.Parallel()
	d := newColdDaemon(t)
	d.release()
	before := d.faults.Calls(faultfs.Read)
	d.c.send(append(coldReads(), read(1, lsn(1, 2), 0, 0)...))
	eventually(t, "the connection to end", func() bool { return d.Conns() == 0 })
	if n := d.faults.Calls(faultfs.Read) - before; n < coldBlocks {
		t.Errorf("%d of %d reads were finished", n, coldBlocks)
	}
}

// TestLongFlushDoesNotBlockTheConnection checks that the connection goes on receiving while a long
// round waits for the disk, and that the ack still waits for the flush (R6).
func TestLongFlushDoesNotBlockTheConnection(t *testing.T) {
	for processors, blocks := range map[int]block.Count{8: 8, 2: 32} {
		t.Run(fmt.Sprint(processors, " processors"), func(t *testing.T) {
			defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(processors))
			readDuringFlush(t, blocks)
		})
	}
}

func readDuringFlush(t *testing.T, blocks block.Count) {
	t.Helper()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	release, before := d.stall(), d.faults.Calls(faultfs.Sync)
	c.send(records(1, record(lsn(1, 2), lsn(1, 1), 0, data('a', blocks))))
	d.flushing(before)
	c.send(read(1, lsn(1, 1), 0, 1))
	if _, p := c.answer(); len(p) != 0 {
		t.Errorf("a read from before the write returned %d bytes", len(p))
	}
	release()
	if a := c.ack(); a.SCL != lsn(1, 2) {
		t.Errorf("acknowledged %v", a.SCL)
	}
}
