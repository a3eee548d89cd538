package logstore

import (
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/format"
)

// rescanAll reads all suspect files, a batch at a time, and calls between after each step.
func rescanAll(t *testing.T, s *Store, between func()) {
	t.Helper()
	for r := (Scrubbed{}); !r.Done; between() {
		var err error
		r, err = s.Rescan(r.Next, format.PageSize)
		must(t, err)
	}
}

// A rescan clears a file only if it finds no live damage, and nothing else does meanwhile.
func TestS4FileIsSuspectUntilARescanIsClean(t *testing.T) {
	disk, cfg := newDisk(), small()
	cfg.DamageLimit = 1
	s := open(t, disk, cfg)
	g := create(t, s, 1)
	chainOf(t, g, 40)
	rot := func(b block.Index) {
		l := g.mustNewest(b).At
		flipBit(t, disk, format.LogName(l.File), format.PageNo(l.Page).Bytes()+9)
	}
	want := func(when string, files ...uint32) {
		t.Helper()
		if got := s.Suspects(); !slices.Equal(got, files) {
			t.Fatalf("%s: suspects %v, want %v", when, got, files)
		}
	}
	overwrite := func(b block.Index) { put(t, g, write(g.SCL()+1, g.SCL(), b, 1)) }
	rot(2)
	rot(20) // it displaces block 2 from the list
	scrubAll(t, s, block.MiB)
	rescanAll(t, s, func() {})
	want("with live damage", 1, 2)
	damages := s.Stats().Damages
	if rescanAll(t, s, func() {}); s.Stats().Damages != damages {
		t.Error("a repeated rescan has counted the same damage again")
	}

	overwrite(2)
	steps := 0
	rescanAll(t, s, func() {
		if steps++; steps == 5 { // the rescan has passed block 1
			rot(1)
			wantKind(t, g.Verify(1), block.Corrupt)
			wantKind(t, g.Verify(20), block.Corrupt)
		}
	})
	want("with damage behind the rescan", 1, 2)
	overwrite(1)
	rescanAll(t, s, func() {})
	want("with only dead damage in file 1", 2)
	s.AddSuspects([]uint32{1, 999})
	want("with a file that does not exist", 1, 2)
}

// Blocks of a lost file that cannot be repaired do not hide the others.
func TestS4LostBlocksAreListedInTurn(t *testing.T) {
	disk, cfg := newDisk(), small()
	cfg.DamageLimit = 3
	s := open(t, disk, cfg)
	g := create(t, s, 1)
	chainOf(t, g, 40)
	must(t, g.SetFloor(lsn(1, 7)))
	checkpoint(t, s)
	lost := int(s.files.Load().find(1).live.Load())
	must(t, s.Close())
	must(t, disk.Remove("/store/"+format.LogName(1)))
	g = segment(t, open(t, disk, cfg), 1)
	seen := map[block.Index]bool{}
	for range lost {
		for _, b := range g.Bad() {
			seen[b.Block] = true
		}
	}
	if len(seen) != lost || lost < 10 {
		t.Errorf("%d of %d lost blocks were listed", len(seen), lost)
	}
}

// A damaged batch header in the newest file of either log is repaired, with the blocks behind it.
func TestS4BrokenHeaderInAnOpenFileIsRepaired(t *testing.T) {
	for _, kind := range []format.FileKind{format.Hot, format.Cold} {
		disk := newDisk()
		s := open(t, disk, cleaning())
		g := create(t, s, 1)
		chainOf(t, g, 40)
		b := block.Index(39)
		if kind == format.Cold {
			checkpoint(t, s)
			s.cleaner.empty(s.files.Load().find(1), nil)
			b = 1
		}
		at := g.mustNewest(b).At
		f := s.files.Load().find(at.File)
		if f.header.Kind != kind || f.sealed.Load() {
			t.Fatalf("block %d is not in the open %v file", b, kind)
		}
		flipBit(t, disk, f.name, format.PageNo(at.Page-1).Bytes()+70)
		flipBit(t, disk, f.name, format.PageNo(at.Page).Bytes()+70)
		scrubAll(t, s, block.MiB)
		s.cleaner.step(nil)
		checkpoint(t, s)
		s.cleaner.step(nil)
		if bad := g.Bad(); len(bad) != 1 || bad[0].Block != b || len(s.Suspects()) != 1 {
			t.Fatalf("%v: bad blocks %v, suspects %v", kind, bad, s.Suspects())
		}
		must(t, g.Mend(b, stamp(lsn(1, block.Seq(b)), b, 1), block.CipherMeta{}))
		for range 3 {
			s.cleaner.step(nil)
		}
		if s.BrokenBatches() != 0 || len(s.Suspects()) != 0 {
			t.Fatalf("%v: %d broken batches, suspects %v", kind, s.BrokenBatches(), s.Suspects())
		}
		intact(t, open(t, crash(disk), cleaning()))
	}
}

// Sealing takes a new file, which a disk without room needs for trims and for the cleaner.
func TestS4BrokenFileIsNotSealedWithoutRoom(t *testing.T) {
	disk, cfg := newDisk(), cleaning()
	cfg.Capacity = 8 * cfg.FileSize
	s := open(t, disk, cfg)
	g := create(t, s, 1)
	for s.Space().Room {
		chainOf(t, g, 1)
	}
	chainOf(t, g, 2)
	at := g.mustNewest(block.Index(g.SCL().Seq()) - 1).At
	f := s.files.Load().find(at.File)
	flipBit(t, disk, f.name, format.PageNo(at.Page-1).Bytes()+70)
	scrubAll(t, s, block.MiB)
	s.cleaner.salvageOne(nil)
	if f.sealed.Load() || s.allocator.room().free == 0 || len(s.Suspects()) != 1 {
		t.Errorf("sealed %v, room %+v, suspects %v", f.sealed.Load(), s.allocator.room(), s.Suspects())
	}
}

// Every step of a rescan and every heartbeat lists the suspects, and a large disk can have 30,000.
func TestSuspectsAreSortedOnlyAfterAChange(t *testing.T) {
	var s Store
	s.files.Store(&fileTable{all: []*logFile{{}, {}, {}}, seqs: []format.FileSeq{1, 2, 3}})
	s.AddSuspects([]uint32{3, 1})
	first := s.Suspects()
	s.suspects.add(3)
	s.suspects.step(1, true)
	if again := s.Suspects(); &again[0] != &first[0] {
		t.Error("an unchanged set was sorted again")
	}
	want := func(files ...uint32) {
		t.Helper()
		if got := s.Suspects(); !slices.Equal(got, files) || !slices.Equal(first, []uint32{1, 3}) {
			t.Fatalf("suspects %v, want %v; the first result is now %v", got, files, first)
		}
	}
	s.suspects.add(2)
	want(1, 2, 3)
	s.suspects.end(1)
	want(2, 3)
	s.files.Store(&fileTable{all: []*logFile{{}}, seqs: []format.FileSeq{3}})
	want(3)
}
