package logstore

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/vfstest"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
)

// dead returns a store in which all but the last files are empty and covered by a checkpoint. The
// cleaner's next steps free them.
func dead(t *testing.T) (*faultfs.FS, *Store, *Segment) {
	t.Helper()
	faults := faultfs.Wrap(newDisk())
	s := open(t, faults, cleaning())
	g := create(t, s, 1)
	chainOf(t, g, 80)
	put(t, g, trim(g.SCL()+1, g.SCL(), 0, 4096))
	must(t, g.SetFloor(g.SCL()))
	must(t, s.ckpt.takeNow())
	return faults, s, g
}

// On a full disk, the directory may have no room for a cleaned file's new name. The file is then
// removed, and the log keeps working.
func TestFullDiskHasNoRoomForASparesName(t *testing.T) {
	faults, s, g := dead(t)
	files := len(s.files.Load().all)
	remove := faults.Add(faultfs.Rule{Ops: faultfs.Rename, Err: syscall.ENOSPC})
	s.cleaner.step(nil) // frees the files
	s.cleaner.step(nil) // tries to turn them into spares
	remove()
	must(t, s.Failed())
	left := s.files.Load().all
	if len(left) >= files-1 || s.allocator.spares() != 0 {
		t.Fatalf("%d files of %d are left, %d spares", len(left), files, s.allocator.spares())
	}
	if want := block.ByteCount(len(left)) * s.cfg.FileSize; s.allocator.mu.planned != want {
		t.Fatalf("%v are planned for files of %v", s.allocator.mu.planned, want)
	}
	chainOf(t, g, 20)
}

// A spare that cannot be put to use because the disk is full remains a spare.
func TestFullDiskLosesNoSpare(t *testing.T) {
	faults, s, g := dead(t)
	s.cleaner.step(nil)
	s.cleaner.step(nil)
	for _, op := range []faultfs.Op{faultfs.Write, faultfs.SyncMeta, faultfs.Rename} {
		spares := s.allocator.spares()
		if spares == 0 {
			t.Fatal("no spares")
		}
		pattern := "spare-*"
		if op == faultfs.Rename {
			pattern = "log-*"
		}
		remove := faults.Add(faultfs.Rule{Ops: op, Pattern: pattern, Err: syscall.ENOSPC})
		var err error
		for i := 0; i < 100 && err == nil; i++ {
			err = g.Enqueue([]Record{write(g.SCL()+1, g.SCL(), 5, 1)}).Wait()
		}
		wantKind(t, err, block.NoSpace)
		if n := s.allocator.spares(); n != spares {
			t.Fatalf("%d spares became %d", spares, n)
		}
		remove()
		chainOf(t, g, 1)
		if n := s.allocator.spares(); n != spares-1 {
			t.Fatalf("%d spares became %d, one is used", spares, n)
		}
	}
}

// Footers are optional, so the log does not end if the disk has no room for one.
func TestFullDiskHasNoRoomForAFooter(t *testing.T) {
	disk := newDisk()
	faults := faultfs.Wrap(disk)
	cfg := small()
	cfg.footerFrom = 1
	s := open(t, faults, cfg)
	g := create(t, s, 1)
	for len(s.files.Load().all) < 3 {
		chainOf(t, g, 1)
	}
	remove := faults.Add(faultfs.Rule{Ops: faultfs.Write, Err: syscall.ENOSPC})
	s.footerWriter.work(nil)
	remove()
	must(t, s.Failed())
	first := s.files.Load().all[0]
	if readFooter(first, first.reader) != nil {
		t.Fatal("it has a footer: the test proves nothing")
	}
	for len(s.files.Load().all) < 5 {
		chainOf(t, g, 1)
	}
	sealed := s.files.Load().all[3]
	s.footerWriter.work(nil)
	if readFooter(sealed, sealed.reader) == nil {
		t.Fatal("the next one got no footer")
	}
}

// A manifest may be intact on disk even though writing it failed. The files that it names are kept
// until another manifest replaces it.
func TestFailedManifestWriteKeepsItsFiles(t *testing.T) {
	disk := vfstest.Memory(0) // a disk that can lose unsynced writes
	faults := faultfs.Wrap(disk)
	s := open(t, faults, small())
	g := create(t, s, 1)
	for range 3 {
		chainOf(t, g, 20)
		must(t, g.SetFloor(g.SCL()))
		checkpoint(t, s)
	}
	remove := faults.Add(faultfs.Rule{Ops: faultfs.SyncMeta, Pattern: format.ManifestPrefix + "*", Times: 1, Err: syscall.ENOSPC})
	chainOf(t, g, 1)
	wantKind(t, s.ckpt.takeNow(), block.NoSpace)
	remove()
	for keep, want := range map[float64]ckpt.Generation{0: 3, 1: 4} {
		r := open(t, disk.CrashClone(rng(1), keep), small())
		if r.ckpt.durable() != want || len(r.Damage()) > 0 || segment(t, r, 1).SCL() != g.SCL() {
			t.Fatalf("keep %v: checkpoint %d, damage %v", keep, r.ckpt.durable(), r.Damage())
		}
		must(t, r.Close())
	}
	checkpoint(t, s)
	names, err := disk.List("/store")
	must(t, err)
	for _, name := range names {
		if name == ckpt.StateName(4) || name == ckpt.LeavesName(4) {
			t.Fatalf("%s is left behind", name)
		}
	}
}

// A full disk refuses the tombstones that must be saved from an empty file. The next file is still
// moved completely, and nothing from the failed attempt is mixed in.
func TestT29RefusedTombstonesAreNotMovedWithTheNextFile(t *testing.T) {
	faults := faultfs.Wrap(newDisk())
	s := open(t, faults, cleaning())
	g := create(t, s, 1)
	put(t, g, epochOpen(lsn(1, 1), 0))
	for first := s.hot.head.file; s.hot.head.file == first; { // a file with nothing but tombstones
		put(t, g, trim(g.SCL()+1, g.SCL(), 100, 1))
	}
	for s.hot.head.file.header.Seq < 4 {
		put(t, g, write(g.SCL()+1, g.SCL(), block.Index(g.SCL().Seq()), 1))
	}
	checkpoint(t, s)
	if _, err := s.cleaner.clean(s.files.Load().find(2), nil); err != nil { // starts a cold file
		t.Fatal(err)
	}
	remove := faults.Add(faultfs.Rule{Ops: faultfs.Write, Err: syscall.ENOSPC})
	s.cleaner.step(nil)
	remove()
	must(t, s.Failed())
	third := s.files.Load().find(3)
	if s.files.Load().find(1) == nil || third.live.Load() == 0 || !s.cleaner.freeable(third) {
		t.Fatal("file 1 is gone, or file 3 is not to be cleaned: the test proves nothing")
	}
	if _, err := s.cleaner.clean(third, nil); err != nil {
		t.Fatal(err)
	}
	for _, e := range g.mu.index.Chain.Path() {
		if e.Value.Type == format.TypeWrite {
			if got := owner(t, g, g.SCL(), e.Value.Block); got != e.LSN {
				t.Fatalf("block %d is of %v, want %v", e.Value.Block, got, e.LSN)
			}
		}
	}
}

// T29: a store with few files is filled by sequential writes, with records of any length. It
// reports that it is full before it refuses writes. The cleaner compacts loosely packed files and
// then stops, and a trim makes room.
func TestT29SmallStoreBecomesFull(t *testing.T) {
	t.Parallel()
	stores := map[block.ByteCount][]int{24: {1, 13, 64}, 96: {13, 64}}
	if raceEnabled {
		delete(stores, 96)
	}
	for files, lengths := range stores {
		for _, n := range lengths {
			s := open(t, newDisk(), Config{FileSize: block.MiB, Capacity: files * block.MiB})
			g := create(t, s, 1)
			p := slab.Get(n * block.Size)
			clear(p.Bytes())
			sums := make([]block.Sum, n)
			for i := range sums {
				sums[i] = block.Checksum(p.Bytes()[:block.Size])
			}
			var err error
			next := block.Index(0)
			for s.Space().Level < SpaceFull {
				l := max(g.SCL()+1, lsn(1, 1))
				r := Record{Type: format.TypeWrite, LSN: l, Prev: g.SCL(), Block: next, Count: block.Count(n), Sums: sums, Payload: p.Bytes()}
				if err = g.Enqueue([]Record{r}).Wait(); err != nil {
					break
				}
				must(t, g.SetFloor(g.SCL()))
				next += block.Index(n)
			}
			st := s.Stats()
			if sp := s.Space(); sp.Level != SpaceFull || st.ColdBytes > 6*st.ClientBytes {
				t.Errorf("%d files, records of %d blocks: %v after %v of clients and %v moved; %+v", files, n, err, st.ClientBytes, st.ColdBytes, sp)
			}
			l := g.SCL()
			put(t, g, trim(l+1, l, 0, block.Count(next)/2))
			must(t, g.SetFloor(g.SCL()))
			for range 2 * int(files) {
				l := g.SCL()
				putAgain(t, g, Record{Type: format.TypeWrite, LSN: l + 1, Prev: l, Block: 0, Count: block.Count(n), Sums: sums, Payload: p.Bytes()})
				must(t, g.SetFloor(g.SCL()))
			}
			awaitCleanerIdle(t, s)
			must(t, s.Close()) // a stalled cleaner also looks idle, and may yet change the counts
			checkLedger(t, s)
			p.Release()
		}
	}
}

// putAgain is like put, but retries after NoSpace. On a busy machine, cleaning may take longer than
// records wait for room.
func putAgain(t *testing.T, g *Segment, r Record) {
	t.Helper()
	for end := time.Now().Add(time.Minute); ; {
		err := g.Enqueue([]Record{r}).Wait()
		if errors.Is(err, block.NoSpace) && time.Now().Before(end) {
			continue
		}
		must(t, err)
		return
	}
}

// awaitCleanerIdle waits until the cleaner is idle, and fails the test if it never is.
func awaitCleanerIdle(t *testing.T, s *Store) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for was := s.Stats(); ; {
		sleep(s.cfg.Clock, 50*time.Millisecond, nil)
		now := s.Stats()
		if now.ColdBytes == was.ColdBytes && now.Checkpoints == was.Checkpoints {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("cleaning does not rest: %+v", now)
		}
		was = now
	}
}
