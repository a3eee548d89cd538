package logstore

import (
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/format"
)

func TestS5ReadLeavesOutDamagedBlocks(t *testing.T) {
	disk := newDisk()
	g := create(t, open(t, disk, small()), 1)
	old := encrypted(write(lsn(1, 1), 0, 1, 6))
	put(t, g, old)
	must(t, g.SetFloor(old.LSN))
	for _, b := range []block.Index{3, 6} {
		at := g.mustNewest(b).At
		flipBit(t, disk, format.LogName(at.File), format.PageNo(at.Page).Bytes())
	}
	put(t, g, write(lsn(1, 2), old.LSN, 3, 1)) // may yet be annulled
	damaged, err := g.FindDamaged(0, 8)
	must(t, err)
	res := ReadResult{Buf: make([]byte, 8*block.Size)}
	wantRuns := func(want ...Run) {
		t.Helper()
		_, _, err := g.ReadSettledExcept(0, 8, damaged, &res)
		if must(t, err); !slices.Equal(res.Runs, want) {
			t.Fatalf("runs %v, want %v", res.Runs, want)
		}
	}
	wantRuns(Run{1, RunHole}, Run{2, RunData}, Run{1, RunLost}, Run{2, RunData}, Run{1, RunLost}, Run{1, RunHole})
	if want := slices.Concat(old.Seals[:2], old.Seals[3:5]); !slices.Equal(res.Seals, want) || !damaged[0].Certain {
		t.Fatalf("nonces and tags %x, want %x; damaged %+v", res.Seals, want, damaged)
	}
	r, err := g.BeginSettledRepair(3)
	must(t, err)
	must(t, r.Finish(old.Payload[2*block.Size:3*block.Size], old.Seals[2]))
	wantRuns(Run{1, RunHole}, Run{5, RunData}, Run{1, RunLost}, Run{1, RunHole})
	if got := owner(t, g, g.SCL(), 3); got != lsn(1, 2) {
		t.Fatalf("the repair has replaced the newest version with that of %v", got)
	}
}

func TestS5LostBlocksStayLostUntilReplaced(t *testing.T) {
	donor := create(t, open(t, newDisk(), small()), 1)
	cut := lsn(1, 1)
	put(t, donor, write(cut, 0, 0, 4))
	must(t, donor.SetFloor(cut))
	lost := CopyRun{Block: 1, Count: 2, Kind: RunLost, Cut: cut, MaxLSN: cut}
	runs := slices.Concat(copyRuns(t, donor, 0, 1), []CopyRun{lost}, copyRuns(t, donor, 3, LeafBlocks-3))

	disk, cfg := newDisk(), paged(1)
	s := open(t, disk, cfg)
	g := create(t, s, 1)
	must(t, g.BeginHydration())
	wantKind(t, g.EnqueueCopy(runs).Wait(), block.Version) // an older build would misread the record
	s.UpgradeFormat()
	must(t, g.BeginHydration())
	must(t, g.EnqueueCopy(runs).Wait())
	must(t, g.Hydrate(cut))
	wantLost := func(want ...block.Index) {
		t.Helper()
		if n := g.CountBad(); n < len(want) {
			t.Fatalf("%d blocks count as damaged, want %v", n, want)
		}
		var got []block.Index
		for _, b := range g.Bad() {
			got = append(got, b.Block)
			wantKind(t, g.ReadAt(g.SCL(), b.Block, 1, &ReadResult{Buf: make([]byte, block.Size)}), block.Corrupt)
		}
		if !slices.Equal(got, want) || owner(t, g, g.SCL(), 0) != cut || owner(t, g, g.SCL(), 3) != cut {
			t.Fatalf("blocks %v are damaged, want only %v", got, want)
		}
	}
	wantLost(1, 2)
	for range 2 { // from the log, and then from a checkpoint
		disk = crash(disk)
		s = open(t, disk, cfg)
		g = segment(t, s, 1)
		wantLost(1, 2)
		checkpoint(t, s)
		checkLedger(t, s)
	}
	if n, err := g.Refill([]CopyRun{lost}); n != 0 || err != nil {
		t.Fatalf("a lost run has repaired %d blocks: %v", n, err)
	}
	put(t, g, write(cut+1, cut, 1, 1))
	wantLost(2)
	_, err := g.Refill(copyRuns(t, donor, 2, 1))
	must(t, err)
	wantLost()
}

// The receiver of a lost run is hydrating when the donor asks it for the block. If it cannot identify
// its version, the run overwrites that.
func TestS5HydratingCopySuppliesABlockThatItCopiedEarlier(t *testing.T) {
	v1 := write(lsn(1, 1), 0, 0, 1)
	elsewhere := write(lsn(1, 2), v1.LSN, leafBlocks, 1)
	donor, late := newReplica(t, elsewhere.LSN, v1, elsewhere), newReplica(t, 0)
	hydrate(t, late.Segment, donor.Segment, -1, func() {})
	_, err := late.store.cleaner.clean(late.store.files.Load().find(late.mustNewest(0).At.File), nil)
	must(t, err)

	put(t, donor.Segment, write(lsn(1, 3), elsewhere.LSN, 1, 1), write(lsn(1, 4), lsn(1, 3), leafBlocks, 1))
	must(t, donor.SetFloor(lsn(1, 4)))
	must(t, late.BeginHydration())
	must(t, late.EnqueueCopy(copyRuns(t, donor.Segment, leafBlocks, LeafBlocks)).Wait())
	if span := donor.beginRepair(t).Span(); late.offer(t, span) != v1.LSN {
		t.Fatalf("the intact block is refused for %+v", span)
	}
}
