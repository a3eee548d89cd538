package logstore

import (
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs/vfstest"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/internal/blockmap"
	"github.com/sextantdisk/sextant/logstore/reclaim"
)

// A store's level depends only on its live bytes, with some hysteresis on the way down.
func TestSpaceLevels(t *testing.T) {
	const reserved = 50
	for _, c := range []struct {
		live block.ByteCount // of 1000 usable
		was  SpaceLevel
		want SpaceLevel
	}{
		{0, SpaceOK, SpaceOK},
		{749, SpaceOK, SpaceOK},
		{750, SpaceOK, SpaceNoSegments},
		{745, SpaceNoSegments, SpaceNoSegments},
		{739, SpaceNoSegments, SpaceOK},
		{799, SpaceNoSegments, SpaceNoSegments},
		{800, SpaceNoSegments, SpaceWarn},
		{795, SpaceWarn, SpaceWarn},
		{789, SpaceWarn, SpaceNoSegments},
		{899, SpaceWarn, SpaceWarn},
		{900, SpaceOK, SpaceFull},
		{895, SpaceFull, SpaceFull},
		{889, SpaceFull, SpaceWarn},
		{889, SpaceOK, SpaceWarn},
		{700, SpaceFull, SpaceOK},
		{5000, SpaceOK, SpaceFull},
	} {
		s := Space{Capacity: 1000 + reserved, Reserved: reserved, Live: c.live}
		if got := s.levelOf(c.was, 1, limitsOf(0)); got != c.want {
			t.Errorf("%d of 1000 live, %v before: got %v, want %v", c.live, c.was, got, c.want)
		}
	}
	for _, c := range []struct{ files, live block.ByteCount }{{20, 850}, {100, 900}, {5, 850}, {33, 900}} { // of 1000
		s := Space{Capacity: 1000 + reserved, Reserved: reserved, Live: c.live}
		below := s
		below.Live--
		if file := 1000 / c.files; s.levelOf(SpaceOK, file, limitsOf(0)) != SpaceFull || below.levelOf(SpaceOK, file, limitsOf(0)) == SpaceFull {
			t.Errorf("a store of %d files is not full from %d of 1000 on", c.files, c.live)
		}
	}
	if got := (&Space{}).levelOf(SpaceOK, 1, limitsOf(0)); got != SpaceFull {
		t.Errorf("a disk without any room is %v", got)
	}
}

// TestH47CriticalLevel checks the threshold and its hysteresis, for live data and for index memory.
func TestH47CriticalLevel(t *testing.T) {
	for _, c := range []struct {
		used      block.ByteCount // of 1000
		was, want bool
	}{{900, false, false}, {919, false, false}, {920, false, true}, {910, true, true}, {909, true, false}} {
		disk, crowded := Space{Capacity: 1050, Reserved: 50, Live: c.used}, Space{Capacity: 1000, IndexLimit: 1000}
		if disk.critical(c.was, 1, 0) != c.want || crowded.critical(c.was, 1, c.used) != c.want {
			t.Errorf("%+v: wrong for live data or for index memory", c)
		}
	}
}

// TestPlaceUpTo checks that a store accepts new segments up to the configured percentage, but
// always below 75 % and never from 80 % on.
func TestPlaceUpTo(t *testing.T) {
	for setting, upTo := range map[uint32]block.ByteCount{0: 75, 10: 75, 75: 75, 78: 78, 80: 80, 100: 80} {
		for _, live := range []block.ByteCount{upTo - 1, upTo} {
			s := Space{Capacity: 100, Live: live}
			crowded := Space{IndexLimit: 100}
			crowded.applyIndexLimit(SpaceOK, live, 100, limitsOf(setting))
			if s.Level = s.levelOf(SpaceOK, 0, limitsOf(setting)); s.Level >= SpaceNoSegments != (live == upTo) || crowded.Level != s.Level {
				t.Errorf("setting %d, at %d %%: %v, and %v for the memory of its index", setting, live, s.Level, crowded.Level)
			}
		}
	}
}

// T29: cleaning needs space to free space, and a full disk must still be fenced and trimmed. So
// clients may not use the last files.
func TestReserveIsNotForClients(t *testing.T) {
	for _, c := range []struct {
		files, free             int
		client, cleaner, contol bool
	}{
		{files: 80, free: 5, client: true, cleaner: true, contol: true},
		{files: 80, free: 4, client: false, cleaner: true, contol: true},
		{files: 80, free: 2, client: false, cleaner: true, contol: true},
		{files: 80, free: 1, client: false, cleaner: false, contol: true},
		{files: 80, free: 0},
		{files: 16, free: 3, client: true, cleaner: true, contol: true},
		{files: 16, free: 2, client: false, cleaner: true, contol: true},
		{files: 16, free: 1, client: false, cleaner: false, contol: true},
		{files: 7, free: 1, client: true, cleaner: true, contol: true}, // too small for a reserve
		{files: 7, free: 0},
	} {
		r := reserveOf(c.files)
		for class, want := range map[writerClass]bool{classClient: c.client, classCleaner: c.cleaner, classControl: c.contol} {
			if got := class.mayTake(c.free, r); got != want {
				t.Errorf("%d files, %d free: class %d got %v", c.files, c.free, class, got)
			}
		}
	}
}

// TestTinyDiskKeepsItsFiles checks that only a new tiny disk gets files short enough for a full
// reserve. Clients may take a file as long as the reserve remains.
func TestTinyDiskKeepsItsFiles(t *testing.T) {
	const capacity = 64 * block.MiB
	for former, want := range map[block.ByteCount]block.ByteCount{0: tinyFile, smallFile: smallFile} {
		disk := newDisk()
		if err := open(t, disk, Config{Capacity: capacity, FileSize: former}).Close(); err != nil {
			t.Fatal(err)
		}
		if s := open(t, disk, Config{Capacity: capacity}); s.FileSize() != want || !s.Space().Room {
			t.Errorf("its files had %v, and new ones have %v: %+v", former, s.FileSize(), s.Space())
		}
	}
	if s := open(t, newDisk(), Config{Capacity: smallFile, FileSize: smallFile}); s.Space().Room {
		t.Errorf("its only file is taken, and it has %+v", s.Space())
	}
}

// Small disks have small files, so that the reserve is a small part of them.
func TestFilesFitTheDisk(t *testing.T) {
	for capacity, want := range map[block.ByteCount]block.ByteCount{
		0: 256 * block.MiB, 128 * block.GiB: 256 * block.MiB, block.TiB: 256 * block.MiB, 127 * block.GiB: 128 * block.MiB,
		20 * block.GiB: 32 * block.MiB, 8 * block.GiB: 16 * block.MiB, block.GiB: 16 * block.MiB,
		512 * block.MiB: 16 * block.MiB, 256 * block.MiB: 8 * block.MiB, 96 * block.MiB: 2 * block.MiB, 16 * block.MiB: 2 * block.MiB,
	} {
		if got := fileSizeFor(capacity); got != want {
			t.Errorf("%v: files of %v, want %v", capacity, got, want)
		}
	}
}

// checkLedger checks that each file's live count matches the indexes.
func checkLedger(t testing.TB, s *Store) {
	t.Helper()
	want, total := map[format.FileSeq]int64{}, int64(0)
	for _, g := range s.Segments() {
		must(t, g.withLeaves(0, allBlocks, mayWait, func() error {
			g.mu.index.References(func(l format.Location, n int) {
				if l.File != blockmap.LostFile {
					want[l.File] += int64(n)
					total += int64(n)
				}
			})
			return nil
		}))
	}
	for _, f := range s.files.Load().all {
		if got := f.live.Load(); got != want[f.header.Seq] {
			t.Fatalf("%s has %d live blocks by its count, %d by the indexes", f.name, got, want[f.header.Seq])
		}
	}
	if got := s.liveCounts.total.Load(); got != total {
		t.Fatalf("%d live blocks by the count, %d by the indexes", got, total)
	}
}

// I10, G1: each file's live count is exact after every step, with takeovers, zombies, late and
// duplicate records and trims, and after reopening.
func TestI10LiveCountsAreExact(t *testing.T) {
	t.Parallel()
	fs := newDisk()
	s := open(t, fs, small())
	authors := map[int]*recordGenerator{}
	for n := 1; n <= 3; n++ {
		create(t, s, n)
		authors[n] = newAuthor(rng(uint64(n)), 60).setEncrypted(n == 2)
	}
	r := rng(7)
	for i := range 600 {
		n := 1 + r.IntN(3)
		g, a := segment(t, s, n), authors[n]
		put(t, g, a.next(g.SCL())...)
		checkLedger(t, s)
		if i%7 == 0 && g.SCL() > a.floor {
			path := g.mu.index.Chain.Path()
			a.floor = path[r.IntN(len(path))].LSN
			must(t, g.SetFloor(a.floor))
			checkLedger(t, s)
		}
		if i%50 == 49 {
			must(t, s.Close())
			s = open(t, fs, small())
			checkLedger(t, s)
		}
	}
	if s.liveCounts.total.Load() == 0 {
		t.Fatal("nothing was live at the end: the test proves nothing")
	}
}

// I10: live counts are also exact while leaves are copied from a peer (R21), into an empty segment
// or one with records, and when damaged blocks are repaired (S2).
func TestI10LiveCountsWhileLeavesAreCopied(t *testing.T) {
	for _, old := range []int{0, 30} {
		donor := donorOf(t, 3, 60)
		fs := newDisk()
		s := open(t, fs, small())
		g := create(t, s, 1)
		n := 0
		must(t, donor.Scan(0, donor.SCL(), block.GiB, func(r Record) error {
			if n++; n > old {
				return nil
			}
			r.Payload, r.Sums = slices.Clone(r.Payload), slices.Clone(r.Sums)
			err := g.Enqueue([]Record{r}).Wait()
			checkLedger(t, s)
			return err
		}))
		must(t, g.SetFloor(g.SCL()))
		writeOn(t, donor, rng(4), 60, hydrationBlocks)
		if _, done := hydrate(t, g, donor, 1000, func() { checkLedger(t, s) }); !done {
			t.Fatal("not done")
		}
		checkLedger(t, s)
		repairOne(t, fs, g)
		checkLedger(t, s)
		must(t, g.SetFloor(g.SCL()))
		checkLedger(t, s)
		if s.liveCounts.total.Load() == 0 {
			t.Fatal("nothing is live: the test proves nothing")
		}
		checkLedger(t, open(t, crash(fs), small()))
	}
}

// repairOne corrupts a block of g, and repairs it.
func repairOne(t testing.TB, fs vfstest.Disk, g *Segment) {
	t.Helper()
	r := ReadResult{Buf: make([]byte, block.Size)}
	for b := block.Index(0); ; b++ {
		f := g.mustNewest(b)
		if f.At.Flags != format.LocData {
			continue
		}
		must(t, g.ReadAt(g.SCL(), b, 1, &r))
		flipBit(t, fs, format.LogName(f.At.File), format.PageNo(f.At.Page).Bytes())
		must(t, g.Mend(b, r.Data(), block.CipherMeta{}))
		if g.mustNewest(b).At == f.At {
			t.Fatalf("block %d lies where it lay", b)
		}
		return
	}
}

// Space accounts for all bytes of the capacity.
func TestSpaceAddsUp(t *testing.T) {
	cfg := small()
	cfg.Capacity = 32 * cfg.FileSize
	s := open(t, newDisk(), cfg)
	g := create(t, s, 1)
	chainOf(t, g, 40)
	must(t, g.SetFloor(g.SCL()))
	put(t, g, trim(g.SCL()+1, g.SCL(), 0, 20))
	must(t, g.SetFloor(g.SCL()))
	sp := s.Space()
	if sp.Live+sp.Dead+sp.Reserved+sp.Free != sp.Capacity || sp.Capacity != cfg.Capacity {
		t.Fatalf("the parts do not make the capacity: %+v", sp)
	}
	if want := 21 * block.ByteCount(block.Size); sp.Live != want || sp.Dead == 0 || sp.Reserved != (reclaim.ReserveFiles+1)*cfg.FileSize {
		t.Fatalf("got %+v, want %d live", sp, want)
	}
	if n, _ := s.IndexMemory(); n != 21 {
		t.Fatalf("%d blocks in the index", n)
	}
}

func TestH35EstimateOfFullMatchesTheStore(t *testing.T) {
	const file = 4 * block.MiB
	for files := block.ByteCount(reclaim.ReserveShare); files < 100; files++ {
		in := spaceInputs{capacity: files * file, fileSize: file, limits: limitsOf(0)}
		estimate := reclaim.EstimateFullAt(in.capacity, in.space(SpaceOK).Reserved)
		if in.live = estimate - 1; in.space(SpaceOK).Level == SpaceFull {
			t.Errorf("%d files: the store is full before the estimate of %v", files, estimate)
		}
		if in.live = estimate; files >= 32 && in.space(SpaceOK).Level != SpaceFull {
			t.Errorf("%d files: the store is not full at the estimate of %v", files, estimate)
		}
	}
}
