package logstore

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
)

// hollow is a store with one segment whose payload is all zeroes, which memfs does not store, so
// that it can have GiBs. As in burnIn, the cleaner runs only when a write finds no room.
type hollow struct {
	t     *testing.T
	disk  *memfs.FS
	calls *faultfs.FS
	reads *countingFS
	s     *Store
	g     *Segment
	rng   *rand.Rand

	blocks  int // that have been written
	last    block.LSN
	queue   []Record
	zeroes  []byte
	sums    []block.Sum
	flushes int // of the cleaner
}

const hollowExtent = int(block.MaxRecordBlocks)

// newHollow returns a store on a file system of the given size, or without a limit if that is 0.
func newHollow(t *testing.T, file, size block.ByteCount) *hollow {
	cfg := cleaning()
	cfg.FileSize, cfg.MaxBatchBytes = file, DefaultBatch
	h := &hollow{t: t, rng: rng(1), zeroes: slab.Get(hollowExtent * block.Size).Bytes()}
	clear(h.zeroes)
	h.sums = slices.Repeat([]block.Sum{block.Checksum(h.zeroes[:block.Size])}, hollowExtent)
	h.open(memfs.New(size), cfg)
	h.g = create(t, h.s, 1)
	return h
}

func (h *hollow) open(disk *memfs.FS, cfg Config) {
	h.disk, h.calls = disk, faultfs.Wrap(disk)
	h.reads = &countingFS{FS: h.calls}
	h.s = open(h.t, h.reads, cfg)
	h.g, _ = h.s.Segment(segID(1))
}

// write queues a record, and commits the queue when it has 16, or 1 MiB.
func (h *hollow) write(first, n int) {
	l := max(h.last+1, lsn(1, 1))
	h.queue = append(h.queue, Record{
		Type: TypeWrite, LSN: l, Prev: h.last, Block: block.Index(first), Count: block.Count(n), Sums: h.sums[:n], Payload: h.zeroes[:n*block.Size],
	})
	h.last, h.blocks = l, max(h.blocks, first+n)
	if len(h.queue) == 16 || len(h.queue)*n*block.Size >= int(block.MiB) {
		h.commit()
	}
}

func (h *hollow) commit() {
	const flush = faultfs.Sync | faultfs.SyncMeta | faultfs.SyncDir
	for tries := 0; len(h.queue) > 0; tries++ {
		if h.s.cfg.manual {
			h.s.footerWriter.work(nil)
			(&burnIn{t: h.t, s: h.s}).background()
		}
		err := h.g.Enqueue(h.queue).Wait()
		if err == nil {
			must(h.t, h.g.SetFloor(h.last))
			break
		}
		if block.KindOf(err) != block.NoSpace || tries == 300 {
			h.t.Fatalf("writes have stopped: %v, %+v", err, h.s.Space())
		}
		before := h.calls.Calls(flush)
		h.s.cleaner.retryAt = h.s.cfg.Clock.Now().Add(-1)
		h.s.cleaner.step(nil)
		h.flushes += h.calls.Calls(flush) - before
	}
	h.queue = nil
}

// extend writes n bytes to new blocks, in records of 64 KiB.
func (h *hollow) extend(n block.ByteCount) {
	for range n / (16 * block.Size) {
		h.write(h.blocks, 16)
	}
	h.commit()
}

// overwrite writes n bytes to random blocks, in records of 16 KiB.
func (h *hollow) overwrite(n block.ByteCount) {
	for range n / (4 * block.Size) {
		h.write(h.rng.IntN(h.blocks/4)*4, 4)
	}
	h.commit()
}

// age fills the disk until the share u of it is live, and the cleaner must run. In one pass, it
// leaves the log as random overwrites would: a file's live share falls exponentially with its age.
func (h *hollow) age(u float64) {
	sp := h.s.Space()
	usable := float64((sp.Capacity - sp.Reserved) / block.Size)
	live, span, k := u*usable, 0.96*usable, 1.0
	for range 1000 {
		k = (1 - math.Exp(-k)) * span / live
	}
	for at, written, credit := 0, 0, 0.0; at < int(live); written += hollowExtent {
		h.write(at, hollowExtent)
		if credit += math.Exp(-k * max(0, 1-float64(written)/span)); credit >= 1 {
			at, credit = at+hollowExtent, credit-1
		}
	}
	h.commit()
	checkpoint(h.t, h.s)
	for h.flushes == 0 {
		h.overwrite(block.MiB)
	}
}

// replayed returns the length of the log that Open has replayed, until the first checkpoint.
func (h *hollow) replayed() block.ByteCount {
	h.s.ckpt.taking.Lock()
	defer h.s.ckpt.taking.Unlock()
	return block.ByteCount(h.s.stats.logged() - h.s.ckpt.logged)
}
