package logstore

import (
	"syscall"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/vfstest"
	"github.com/sextantdisk/sextant/logstore/format"
)

// S3: a failed write or sync ends the log permanently. Nothing is retried, and reads keep working.
func TestS3FailedFlushEndsTheLog(t *testing.T) {
	for name, op := range map[string]faultfs.Op{"write": faultfs.Write, "sync": faultfs.Sync} {
		t.Run(name, func(t *testing.T) {
			disk := newDisk()
			fs := faultfs.Wrap(disk)
			s := open(t, fs, small())
			g := create(t, s, 1)
			chainOf(t, g, 3)
			fs.Add(faultfs.Rule{Ops: op, Times: 1, Err: syscall.EIO})
			waits := g.Enqueue([]Record{write(lsn(1, 5), lsn(1, 4), 5, 1)})
			err := g.Enqueue([]Record{write(lsn(1, 4), lsn(1, 3), 4, 1)}).Wait()
			wantKind(t, err, block.Unavailable)
			wantKind(t, waits.Wait(), block.Unavailable)
			calls := fs.Calls(faultfs.Write) + fs.Calls(faultfs.Sync)
			wantKind(t, g.Enqueue([]Record{write(lsn(1, 4), lsn(1, 3), 4, 1)}).Wait(), block.Unavailable)
			wantKind(t, g.EnqueuePromise(9).Wait(), block.Unavailable)
			wantKind(t, s.Failed(), block.Unavailable)
			if _, err := s.CreateSegment(segID(2), 1, nil); block.KindOf(err) != block.Unavailable {
				t.Fatalf("creation on a failed disk: %v", err)
			}
			if g.SCL() != lsn(1, 3) || owner(t, g, lsn(1, 3), 3) != lsn(1, 3) {
				t.Fatal("reads fail, or the failed write is visible")
			}
			must(t, s.Close())
			if n := fs.Calls(faultfs.Write) + fs.Calls(faultfs.Sync); n != calls {
				t.Fatalf("%d writes and syncs after the failure", n-calls)
			}
			s = open(t, disk.CrashClone(rng(1), 0), small()) // acknowledged records survive
			if scl := segment(t, s, 1).SCL(); scl < lsn(1, 3) {
				t.Fatalf("after reopening SCL is %v", scl)
			}
		})
	}
}

// Once the disk has failed, the cleaner writes nothing either: not to the location that failed, and
// not to a new file, which could not know whether it has a predecessor.
func TestS3CleaningEndsWithTheLog(t *testing.T) {
	for name, op := range map[string]faultfs.Op{"write": faultfs.Write, "sync": faultfs.Sync, "directory": faultfs.SyncDir} {
		t.Run(name, func(t *testing.T) {
			disk := newDisk()
			fs := faultfs.Wrap(disk)
			s := open(t, fs, cleaning())
			g := create(t, s, 1)
			for len(s.files.Load().all) < 3 {
				chainOf(t, g, 1)
			}
			checkpoint(t, s)
			all := s.files.Load().all
			fs.Add(faultfs.Rule{Ops: op, Times: 1, Err: syscall.EIO})
			_, err := s.cleaner.clean(all[0], nil)
			wantKind(t, err, block.Unavailable)
			wantKind(t, s.Failed(), block.Unavailable)
			changes := faultfs.Write | faultfs.Sync | faultfs.SyncMeta | faultfs.SyncDir | faultfs.Create | faultfs.Rename | faultfs.Allocate
			calls := fs.Calls(changes)
			_, err = s.cleaner.clean(all[1], nil)
			wantKind(t, err, block.Unavailable)
			s.cleaner.step(nil)
			if n := fs.Calls(changes); n != calls {
				t.Fatalf("%d changes of a disk that has failed", n-calls)
			}
			must(t, s.Close())
			if d := open(t, disk.CrashClone(rng(1), 1), cleaning()).Damage(); len(d) > 0 {
				t.Fatalf("what a failed disk has left is taken for damage: %v", d)
			}
		})
	}
}

// A failed write by the zeroer also ends the log.
func TestS3FailedZeroWriteEndsTheLog(t *testing.T) {
	fs := faultfs.Wrap(newDisk())
	cfg := small()
	cfg.FileSize = 64 * block.MiB // the clock is stopped, so the zeroer pauses before it has filled the file
	s := open(t, fs, cfg)
	create(t, s, 1)
	fs.Add(faultfs.Rule{Ops: faultfs.Write, Err: syscall.EIO})
	var err error
	for err == nil && s.Failed() == nil { // this call or the store's own zeroer hits the error
		_, err = s.zeroer.fillChunk(s.hot.head.file.name, s.hot.head.file.header.Pages, s.hot.head.file.claims)
	}
	if err != nil {
		s.fail(err)
	}
	wantKind(t, s.Failed(), block.Unavailable)
}

func TestNoSpaceFailsTheTicketNotTheStore(t *testing.T) {
	for name, fs := range map[string]vfstest.Disk{"capacity": vfstest.Memory(0), "disk": vfstest.Memory(300 * block.KiB)} {
		t.Run(name, func(t *testing.T) {
			cfg := small()
			if name == "capacity" {
				cfg.Capacity = 300 * block.KiB
			}
			s := open(t, fs, cfg)
			g := create(t, s, 1)
			n := block.Seq(0)
			var err error
			for err == nil {
				n++
				err = g.Enqueue([]Record{write(lsn(1, n), prevOf(n), block.Index(n), 4)}).Wait()
			}
			wantKind(t, err, block.NoSpace)
			if n < 8 {
				t.Fatalf("full after %d records", n)
			}
			must(t, s.Failed())
			if got := owner(t, g, g.SCL(), block.Index(n-1)); got != lsn(1, n-1) {
				t.Fatalf("block %d is of %v", n-1, got)
			}
			wantKind(t, g.Enqueue([]Record{write(lsn(1, n), prevOf(n), 1, 4)}).Wait(), block.NoSpace)
			must(t, s.Close())
			s = open(t, crash(fs), cfg)
			g = segment(t, s, 1)
			if g.SCL() != lsn(1, n-1) {
				t.Fatalf("after a crash SCL is %v, %d were acknowledged", g.SCL(), n-1)
			}
		})
	}
}

func prevOf(n block.Seq) block.LSN {
	if n == 1 {
		return 0
	}
	return lsn(1, n-1)
}

// A store with a torn tail on a full disk can be opened and read.
func TestFullDiskWithATornTailCanBeRead(t *testing.T) {
	fs := logOf(t, 5)
	all, _ := batches(t, fs)
	flipBit(t, fs, all[5].File, all[5].Offset+100)
	cfg := small()
	cfg.Capacity = cfg.FileSize
	s := open(t, fs, cfg)
	g := segment(t, s, 1)
	if owner(t, g, lsn(1, 4), 4) != lsn(1, 4) {
		t.Fatal("block 4 cannot be read")
	}
	wantKind(t, g.Enqueue([]Record{write(lsn(1, 5), lsn(1, 4), 5, 1)}).Wait(), block.NoSpace)
	must(t, s.Close())
	s = open(t, fs, small()) // more room
	chainOf(t, segment(t, s, 1), 2)
}

// A write fails halfway with ENOSPC, and is followed by a shorter one. After a crash, the failed
// write must not look like damage.
func TestNoSpaceInTheMiddleOfAWriteLeavesNoDamage(t *testing.T) {
	disk := newDisk()
	fs := faultfs.Wrap(disk)
	s := open(t, fs, small())
	g := create(t, s, 1)
	chainOf(t, g, 2)
	fs.Add(faultfs.Rule{Ops: faultfs.Write, Times: 1, Err: syscall.ENOSPC, Short: 3 * format.PageSize})
	wantKind(t, g.Enqueue([]Record{write(lsn(1, 3), lsn(1, 2), 3, 4)}).Wait(), block.NoSpace)
	for _, keep := range []float64{0, 1} {
		s := open(t, disk.CrashClone(rng(1), keep), small())
		if g := segment(t, s, 1); len(s.Damage()) > 0 || g.SCL() != lsn(1, 2) {
			t.Fatalf("keep %v: SCL %v, damage %v", keep, g.SCL(), s.Damage())
		}
	}
	chainOf(t, g, 2)
	s = open(t, disk.CrashClone(rng(1), 0), small())
	if g := segment(t, s, 1); len(s.Damage()) > 0 || g.SCL() != lsn(1, 4) {
		t.Fatalf("SCL %v, damage %v", g.SCL(), s.Damage())
	}
}

// T18: the head file's zero-filled length is durable before a batch depends on it.
func TestT18BatchesLieWithinTheDurableSize(t *testing.T) {
	fs := newDisk()
	cfg := small()
	cfg.FileSize = 8 * block.MiB
	s := open(t, fs, cfg)
	g := create(t, s, 1)
	for range 80 {
		prev := g.SCL()
		put(t, g, write(max(prev+1, lsn(1, 1)), prev, block.Index(prev.Seq()), 32))
	}
	s = open(t, crash(fs), cfg)
	if scl := segment(t, s, 1).SCL(); scl != lsn(1, 80) {
		t.Fatalf("after a crash SCL is %v", scl)
	}
}

func TestB3DamagedDataIsNeverReturned(t *testing.T) {
	fs := newDisk()
	s := open(t, fs, small())
	g := create(t, s, 1)
	put(t, g, write(lsn(1, 1), 0, 4, 3))
	must(t, s.syncMarker.write())
	fs2 := crash(fs)
	all, _ := batches(t, fs2)
	flipBit(t, fs, all[1].File, all[1].Offset+all[1].Header+format.PageSize+77) // block 5
	r := ReadResult{Buf: make([]byte, 3*block.Size)}
	err := g.ReadAt(lsn(1, 1), 4, 3, &r)
	wantKind(t, err, block.Corrupt)
	d := s.Damage()
	if len(d) != 1 || d[0].Kind != DamagePayload || d[0].Block != 5 || d[0].Segment != segID(1) ||
		d[0].File != all[1].File || d[0].Offset != all[1].Offset+all[1].Header+format.PageSize || d[0].Expected == d[0].Found {
		t.Fatalf("damage %v", d)
	}
	if st := g.State(); st.BadBlocks != 1 || st.Damaged {
		t.Fatalf("%+v", st)
	}
	must(t, g.ReadAt(lsn(1, 1), 4, 1, &r)) // the neighbors are intact
	must(t, g.ReadAt(lsn(1, 1), 6, 1, &r))
	err = g.Scan(0, lsn(1, 1), block.MiB, func(Record) error { return nil })
	wantKind(t, err, block.Corrupt)
}

func TestS2RepairedBlockIsReadable(t *testing.T) {
	fs := newDisk()
	s := open(t, fs, small())
	g := create(t, s, 1)
	good := write(lsn(1, 1), 0, 4, 3)
	put(t, g, good)
	all, _ := batches(t, crash(fs))
	bad := all[1].Offset + all[1].Header + format.PageSize
	flipBit(t, fs, all[1].File, bad+77)
	payload := good.Payload[block.Size : 2*block.Size]
	wantKind(t, g.Mend(5, good.Payload[:block.Size], block.CipherMeta{}), block.Mismatch)
	wantKind(t, g.Mend(9, payload, block.CipherMeta{}), block.NotFound)
	wantKind(t, g.Mend(5, payload[:9], block.CipherMeta{}), block.Invalid)
	records := s.Stats().Records
	wantKind(t, g.Mend(4, good.Payload[:block.Size], block.CipherMeta{}), block.NotFound) // intact, so it is not rewritten
	must(t, g.Mend(5, payload, block.CipherMeta{}))
	wantKind(t, g.Mend(5, payload, block.CipherMeta{}), block.NotFound)
	if n := s.Stats().Records; n != records+1 {
		t.Fatalf("%d records were written to repair one block", n-records)
	}
	check := func(s *Store, when string) {
		t.Helper()
		g := segment(t, s, 1)
		if got := imageOf(t, g, g.SCL(), 8); got[4] != lsn(1, 1) || got[5] != lsn(1, 1) || got[6] != lsn(1, 1) {
			t.Fatalf("%s: %v", when, got)
		}
		scans := 0
		must(t, g.Scan(0, lsn(1, 1), block.MiB, func(r Record) error {
			scans++
			return nil
		}))
		if scans != 1 {
			t.Fatalf("%s: scan gave %d records", when, scans)
		}
	}
	check(s, "repaired")
	must(t, s.syncMarker.write())
	s = open(t, crash(fs), small())
	check(s, "reopened")
	g = segment(t, s, 1)
	must(t, g.SetFloor(lsn(1, 1)))
	check(s, "settled")
}

// RELOC is a compare-and-set, in a replay too. A block that was overwritten after its source was
// read keeps its new version.
func TestRelocIsCompareAndSet(t *testing.T) {
	fs := newDisk()
	s := open(t, fs, small())
	g := create(t, s, 1)
	old := write(lsn(1, 1), 0, 5, 1)
	put(t, g, old)
	source := g.mustNewest(5).At
	must(t, g.SetFloor(lsn(1, 1)))
	put(t, g, write(lsn(1, 2), lsn(1, 1), 5, 1))
	must(t, g.SetFloor(lsn(1, 2)))
	must(t, s.logInternal(g, &internalRecord{
		d:    format.Descriptor{Seg: g.idx, Type: format.TypeReloc, Block: 5, Count: 1, LSN: lsn(1, 1), Source: source},
		sums: old.Sums, payload: old.Payload,
	}))
	if got := owner(t, g, lsn(1, 2), 5); got != lsn(1, 2) {
		t.Fatalf("block 5 is of %v", got)
	}
	s = open(t, crash(fs), small())
	if got := owner(t, segment(t, s, 1), lsn(1, 2), 5); got != lsn(1, 2) {
		t.Fatalf("after replay block 5 is of %v", got)
	}
}
