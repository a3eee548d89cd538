package logstore

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/invariant"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/hydration"
	"github.com/sextantdisk/sextant/logstore/reclaim"
)

// These tests overflow the store's capped lists and queues.

// The daemon trusts a new segment only if the list shows that no records were lost.
func TestFullDamageListHidesNoKind(t *testing.T) {
	disk, cfg := newDisk(), small()
	cfg.DamageLimit = 1
	chainOf(t, create(t, open(t, disk, cfg), 1), 60)
	disk = crash(disk)
	flipBit(t, disk, format.LogName(1), 20)
	flipBit(t, disk, format.LogName(2), 20)
	must(t, disk.Remove("/store/"+format.LogName(3)))
	if d := open(t, disk, cfg).Damage(); len(d) != 2 || d[0].Kind != DamageHeader || d[1].Kind != DamageFile {
		t.Errorf("damage %v, want a header and a file", d)
	}
}

func TestGapIsFilledBeyondThePendingLimit(t *testing.T) {
	cfg := small()
	cfg.maxOffPath = 2
	g := create(t, open(t, newDisk(), cfg), 1)
	send := func(i block.Seq) error {
		return g.Enqueue([]Record{write(lsn(1, i), lsn(1, i-1), block.Index(i), 1)}).Wait()
	}
	chainOf(t, g, 1)
	for _, i := range []block.Seq{4, 5, 6} {
		must(t, send(i))
	}
	wantKind(t, send(7), block.Unavailable)
	for _, i := range []block.Seq{3, 2, 7} {
		must(t, send(i))
	}
	wantAllBlocks(t, g, 7)
}

// Files that do not fit in the queue get no footer. Replays and scans read their batches.
func TestFullFooterQueueAndScanCacheLoseNothing(t *testing.T) {
	const n = 15 * (max(maxPendingFooters, maxScannedFiles) + 3)
	disk, cfg := newDisk(), small()
	cfg.footerFrom = 1
	s := open(t, disk, cfg)
	chainOf(t, create(t, s, 1), n)
	if got := len(s.footerWriter.mu.todo); got != maxPendingFooters {
		t.Fatalf("%d footers are queued", got)
	}
	s.footerWriter.work(nil)
	g := segment(t, open(t, crash(disk), cfg), 1)
	wantAllBlocks(t, g, n)
	must(t, g.SetFloor(lsn(1, n)))
	for range 2 {
		got := 0
		must(t, g.Scan(0, lsn(1, n), MaxBatch, func(Record) error { got++; return nil }))
		if got != n {
			t.Fatalf("a scan returns %d of %d records", got, n)
		}
	}
}

func TestMoreFilesAreFreedThanFitInOneRound(t *testing.T) {
	s := open(t, newDisk(), cleaning())
	chainOf(t, create(t, s, 1), 15*(reclaim.MostTogether+3))
	must(t, s.DropSegment(segID(1)))
	checkpoint(t, s)
	for range 3 {
		s.cleaner.step(nil)
	}
	if st := s.Stats(); st.Recycled <= reclaim.MostTogether || st.Files > 2 {
		t.Errorf("%d files were freed, and %d are left", st.Recycled, st.Files)
	}
}

func TestS4UnlistedBrokenHeadersAreSalvaged(t *testing.T) {
	disk, cfg := newDisk(), cleaning()
	cfg.DamageLimit = 1
	s := open(t, disk, cfg)
	g := create(t, s, 1)
	chainOf(t, g, 20)
	checkpoint(t, s)
	for _, b := range []block.Index{3, 7} {
		flipBit(t, disk, format.LogName(1), format.PageNo(g.mustNewest(b).At.Page-1).Bytes()+20)
	}
	scrubAll(t, s, block.MiB)
	if s.BrokenBatches() != 1 || !slices.Equal(s.Suspects(), []uint32{1}) {
		t.Fatalf("%d broken headers, suspects %v", s.BrokenBatches(), s.Suspects())
	}
	for range 2 { // one empties the file, and the next frees it
		s.cleaner.step(nil)
	}
	if s.files.Load().find(1) != nil || len(s.Suspects()) > 0 {
		t.Fatalf("the file was not freed; suspects %v", s.Suspects())
	}
	wantAllBlocks(t, g, 20)
}

func TestR22TooManyPartialLeavesAreCopiedAgain(t *testing.T) {
	g := create(t, open(t, newDisk(), small()), 1)
	must(t, g.BeginHydration())
	cut := lsn(1, 9)
	var runs []CopyRun
	for i := range block.Index(hydration.MaxFilling) {
		runs = append(runs, CopyRun{Block: i * leafBlocks, Count: 1, Kind: RunZero, Cut: cut, MaxLSN: cut})
	}
	must(t, g.EnqueueCopy(runs).Wait())
	wantKind(t, g.EnqueueCopy(runs[:1]).Wait(), block.Invalid)
	wantKind(t, g.Hydrate(cut), block.Unavailable)
	must(t, g.BeginHydration())
	for i := range runs {
		runs[i].Count = LeafBlocks
	}
	must(t, g.EnqueueCopy(runs).Wait())
	must(t, g.Hydrate(cut))
}

// A leaf with more changes than its journal holds stays in memory until it is saved.
func TestFullJournalLosesNoChange(t *testing.T) {
	const n = 200
	cfg := small()
	cfg.IndexCache = block.MiB
	s := open(t, newDisk(), cfg)
	s.pager.short.Store(true)
	g := create(t, s, 1)
	for i := range n {
		chainOf(t, g, 1)
		must(t, g.SetFloor(g.SCL()))
		if i == 0 {
			checkpoint(t, s)
		}
	}
	for _, saved := range []bool{false, true} {
		if g.evict(block.MiB); g.IndexInMemory(1, 1) == saved {
			t.Fatalf("saved: %v, in memory: %v", saved, saved)
		}
		wantAllBlocks(t, g, n)
		checkpoint(t, s)
		g.evict(block.MiB) // this pass only notes that the leaf was read
	}
}

func TestE4ReadNeedsMoreHeadersThanItRequests(t *testing.T) {
	const n = maxHeaderReads + 2
	g := create(t, open(t, newDisk(), large()), 1)
	for i := range block.Index(n) {
		put(t, g, encrypted(write(lsn(1, block.Seq(i+1)), g.SCL(), i, 1)))
	}
	r := ReadResult{Buf: make([]byte, n*block.Size)}
	must(t, g.ReadAt(g.SCL(), 0, n, &r))
	for i := range n {
		if cipherMetaAt(&r, i) != sealOf(lsn(1, block.Seq(i+1)), block.Index(i)) {
			t.Fatalf("block %d has the wrong nonce or tag", i)
		}
	}
}

func TestSegmentBeyondTheLimitIsRefused(t *testing.T) {
	s := open(t, newDisk(), small())
	making := make(map[block.SegmentID]bool, MaxSegments)
	id := block.SegmentID{8: 0xff}
	for i := range uint32(MaxSegments - 1) {
		binary.LittleEndian.PutUint32(id[:], i)
		making[id] = true
	}
	s.mu.Lock()
	s.mu.making = making
	s.mu.Unlock()
	chainOf(t, create(t, s, 1), 1)
	_, err := s.reserveSegment(segID(2))
	wantKind(t, err, block.NoSpace)
	must(t, s.DropSegment(segID(1)))
	chainOf(t, create(t, s, 2), 1)
}

// The limit is an assertion. A release build must accept the write and keep its count right.
func TestQueueBeyondTheLimitIsOnlyAsserted(t *testing.T) {
	s := open(t, newDisk(), small())
	g := create(t, s, 1)
	chainOf(t, g, 3)
	swap := func(n block.ByteCount) block.ByteCount {
		s.mu.Lock()
		defer s.mu.Unlock()
		n, s.mu.queued = s.mu.queued, n
		return n
	}
	if n := swap(maxQueued); n != 0 {
		t.Fatalf("an empty queue counts %v", n)
	}
	defer func() {
		p := recover()
		if n := swap(0); (p != nil) != invariant.Enabled || p == nil && n != maxQueued {
			t.Errorf("panic %v, with %v queued", p, n)
		}
	}()
	put(t, g, write(lsn(1, 4), lsn(1, 3), 4, 1))
	wantAllBlocks(t, g, 4)
}
