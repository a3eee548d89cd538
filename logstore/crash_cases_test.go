package logstore

import (
	"sync"
	"syscall"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/internal/vfs/vfstest"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
)

// Regression tests for bugs that the crash scripts have found.

// T16: a daemon dies after it has renamed a log file, but before the name is durable. The next
// daemon appends to that file, and then the power fails.
func TestT16RenamesOfAKilledDaemonAreSynced(t *testing.T) {
	disk := newDisk()
	faults := faultfs.Wrap(disk)
	s := open(t, faults, small())
	g := create(t, s, 1)
	chainOf(t, g, 3)
	faults.Add(faultfs.Rule{Ops: faultfs.SyncDir, Err: syscall.EIO})
	scl := g.SCL()
	for err := error(nil); err == nil; scl = g.SCL() {
		err = g.Enqueue([]Record{write(scl+1, scl, block.Index(scl.Seq()+1), 1)}).Wait()
	}
	must(t, s.Close())
	s = open(t, disk, small())
	g = segment(t, s, 1)
	if g.SCL() != scl || s.hot.head.file.header.Seq != 2 {
		t.Fatalf("complete up to %v in %s: the test proves nothing", g.SCL(), s.hot.head.file.name)
	}
	chainOf(t, g, 3)
	s = open(t, crash(disk), small())
	if st := segment(t, s, 1).State(); st.SCL != scl+3 || len(s.Damage()) > 0 {
		t.Fatalf("what was acknowledged is gone: %+v, damage %v", st, s.Damage())
	}
}

// T16: the same for a checkpoint, which the next daemon relies on to free files.
func TestT16CheckpointOfAKilledDaemonIsSynced(t *testing.T) {
	disk := newDisk()
	faults := faultfs.Wrap(disk)
	s := open(t, faults, cleaning())
	g := create(t, s, 1)
	for range 2 {
		chainOf(t, g, 20)
		must(t, g.SetFloor(g.SCL()))
		checkpoint(t, s)
	}
	chainOf(t, g, 20)
	must(t, g.SetFloor(g.SCL()))
	faults.Add(faultfs.Rule{Ops: faultfs.SyncMeta, Pattern: format.ManifestPrefix + "*", Err: syscall.EIO})
	wantKind(t, s.ckpt.takeNow(), block.Unavailable)
	must(t, s.Close())
	s = open(t, disk, cleaning())
	if s.ckpt.durable() != 3 {
		t.Fatalf("checkpoint %d is in force: the test proves nothing", s.ckpt.durable())
	}
	s = open(t, crash(disk), cleaning())
	if s.ckpt.durable() != 3 {
		t.Fatalf("checkpoint %d is in force, 3 was", s.ckpt.durable())
	}
}

// The newer checkpoint's manifest is corrupted after log files that it no longer needs have been
// cleaned. The older checkpoint cannot be used without those files, but the log alone can.
func TestOlderCheckpointIsNotUsedWithoutItsLog(t *testing.T) {
	disk := newDisk()
	s := open(t, disk, cleaning())
	g := create(t, s, 1)
	checkpoint(t, s)
	chainOf(t, g, 40)
	must(t, g.SetFloor(g.SCL()))
	checkpoint(t, s)
	if _, err := s.cleaner.clean(s.files.Load().find(2), nil); err != nil {
		t.Fatal(err)
	}
	s.cleaner.step(nil) // frees the file
	s.cleaner.step(nil) // turns it into a spare
	if s.files.Load().find(2) != nil || s.allocator.spares() != 1 {
		t.Fatal("file 2 was not freed: the test proves nothing")
	}
	must(t, s.Close())
	flipBit(t, disk, ckpt.ManifestName(1), 100)
	s = open(t, disk, cleaning())
	if s.ckpt.durable() != 0 || segment(t, s, 1).State().Damaged {
		t.Fatalf("checkpoint %d is in force, %+v", s.ckpt.durable(), segment(t, s, 1).State())
	}
	intact(t, s)
}

// A batch is lost, and so is the header of the next file. The batches between them are recovered,
// although nothing records where the file ended.
func TestGapBeforeAFileWithoutAHeader(t *testing.T) {
	disk := logOf(t, 20) // two files
	all, _ := batches(t, disk)
	if all[8].File != format.LogName(1) || all[20].File != format.LogName(2) {
		t.Fatalf("batches lie in %s and %s", all[8].File, all[20].File)
	}
	flipBit(t, disk, format.LogName(1), all[5].Offset+70)
	flipBit(t, disk, format.LogName(2), 20)
	flipBit(t, disk, format.LogName(2), format.PageSize+20)
	s := open(t, disk, small())
	g := segment(t, s, 1)
	if st := g.State(); !st.Damaged || st.SCL != lsn(1, 4) || st.Pending < 5 {
		t.Fatalf("%+v, damage %v", st, s.Damage())
	}
	put(t, g, write(lsn(1, 5), lsn(1, 4), 5, 1)) // as supplied by a peer
	if g.SCL() < lsn(1, 9) {
		t.Fatalf("complete up to %v: more than one record of the first file was lost", g.SCL())
	}
}

// A misdirected write lands right after the last batch. It is not the start of a next batch, and so
// does not prove that the last batch was durable.
func TestT14MisplacedFrameProvesNothing(t *testing.T) {
	disk := logOf(t, 5)
	all, _ := batches(t, disk)
	last := all[len(all)-1]
	page := make([]byte, 2*format.PageSize)
	s := readOnly(t, disk)
	must(t, s.files.Load().find(1).read(page, format.PageNo(all[2].Offset/format.PageSize)))
	must(t, s.Close())
	end := last.Offset + last.Header + last.Payload
	w, err := disk.OpenFile("/store/"+last.File, vfs.ReadWrite)
	must(t, err)
	must(t, w.WritevAt([][]byte{page}, offset(format.PageNo(end/format.PageSize))))
	must(t, w.SyncMeta())
	must(t, w.Close())
	flipBit(t, disk, last.File, last.Offset+last.Header+9) // the last batch was torn
	s = open(t, disk, small())
	if st := segment(t, s, 1).State(); st.SCL != lsn(1, 4) || st.Damaged || len(s.Damage()) > 0 {
		t.Fatalf("%+v, damage %v", st, s.Damage())
	}
}

// The power failed while the newer manifest was being written. Files before the older checkpoint
// have been cleaned, and a file after it has lost its header. Neither that checkpoint nor the log
// alone is complete, but the checkpoint has the contents of the cleaned files.
func TestOlderCheckpointIsBetterThanALogWithHoles(t *testing.T) {
	for what, harm := range map[string]func(disk vfstest.Disk, file string){
		"no header": func(disk vfstest.Disk, file string) {
			flipBit(t, disk, file, 20)
			flipBit(t, disk, file, format.PageSize+20)
		},
		"gone": func(disk vfstest.Disk, file string) { must(t, disk.Remove("/store/"+file)) },
	} {
		disk := newDisk()
		s := open(t, disk, cleaning())
		g := create(t, s, 1)
		chainOf(t, g, 40)
		must(t, g.SetFloor(g.SCL()))
		checkpoint(t, s)
		if _, err := s.cleaner.clean(s.files.Load().find(1), nil); err != nil {
			t.Fatal(err)
		}
		s.cleaner.step(nil) // frees the file
		s.cleaner.step(nil) // turns it into a spare
		checkpoint(t, s)
		settled, lost := g.SCL(), s.hot.head.file.header.Seq
		for range 2 {
			lost = s.hot.head.file.header.Seq
			for s.hot.head.file.header.Seq == lost {
				chainOf(t, g, 1)
			}
		}
		if s.files.Load().find(1) != nil || s.ckpt.durable() != 2 {
			t.Fatalf("file 1 is there, or checkpoint %d is in force: the test proves nothing", s.ckpt.durable())
		}
		must(t, s.Close())
		flipBit(t, disk, ckpt.ManifestName(1), 100)
		harm(disk, format.LogName(lost))
		s = open(t, disk, cleaning())
		g = segment(t, s, 1)
		if st := g.State(); st.SCL < settled || !st.Damaged || s.ckpt.durable() != 1 {
			t.Fatalf("%s: complete up to %v, was up to %v before what was lost; %+v, checkpoint %d, damage %v",
				what, st.SCL, settled, st, s.ckpt.durable(), s.Damage())
		}
		must(t, s.ckpt.dropOlder())
		if _, err := disk.Stat("/store/" + ckpt.ManifestName(1)); err != nil {
			t.Fatalf("%s: making room deleted the only sign of a newer checkpoint: %v", what, err)
		}
		for n := block.Seq(1); n <= settled.Seq(); n++ {
			if got := owner(t, g, g.SCL(), block.Index(n)); got != lsn(1, n) {
				t.Fatalf("%s: block %d is of %v", what, n, got)
			}
		}
		must(t, s.Close())
	}
}

// T14: a segment's damage was cleared, and records that it had at that time are later lost. The
// segment reports that it is damaged. Once the records have been resent, it is back in its earlier
// state.
func TestT14ClearedSegmentThatLostMoreIsDamaged(t *testing.T) {
	disk := newDisk()
	s := open(t, disk, small())
	g := create(t, s, 1)
	chainOf(t, g, 10)
	must(t, g.ClearDamage())
	must(t, s.Close())
	all, _ := batches(t, disk)
	flipBit(t, disk, all[9].File, all[9].Offset+70)
	flipBit(t, disk, all[10].File, all[10].Offset+70)
	s = open(t, disk, small())
	g = segment(t, s, 1)
	if st := g.State(); !st.Damaged || st.SCL != lsn(1, 8) {
		t.Fatalf("%+v, damage %v", st, s.Damage())
	}
	put(t, g, write(lsn(1, 9), lsn(1, 8), 9, 1), write(lsn(1, 10), lsn(1, 9), 10, 1))
	must(t, g.ClearDamage())
	must(t, s.Close())
	s = open(t, disk, small())
	if st := segment(t, s, 1).State(); st.Damaged || st.SCL != lsn(1, 10) {
		t.Fatalf("%+v, damage %v", st, s.Damage())
	}
}

// T14: a batch failed when half of it was on the disk, and the next file's header recorded that the
// log ended before it. That header is then lost, so the batch looks like part of the log, and its
// record looks complete. A later STATUS with a lower head does not prove that nothing was lost.
func TestT14StatusBelowTheHeadProvesNothing(t *testing.T) {
	disk := newDisk()
	fs := faultfs.Wrap(disk)
	s := open(t, fs, small())
	g := create(t, s, 1)
	create(t, s, 2)
	chainOf(t, g, 3)
	fs.Add(faultfs.Rule{Ops: faultfs.Write, Times: 1, Err: syscall.EIO, Short: int(format.PageSize)})
	wantKind(t, g.Enqueue([]Record{write(lsn(1, 4), lsn(1, 3), 4, 1)}).Wait(), block.Unavailable)
	must(t, s.Close())

	s = open(t, disk, small())
	g = segment(t, s, 1)
	other := segment(t, s, 2)
	lost := s.hot.head.file
	if g.SCL() != lsn(1, 3) || lost.header.Seq != 2 {
		t.Fatalf("complete up to %v in %s: the test proves nothing", g.SCL(), lost.name)
	}
	for s.hot.head.file == lost {
		chainOf(t, other, 1)
	}
	must(t, g.EnqueuePromise(7).Wait())
	must(t, s.syncMarker.write())
	must(t, s.Close())

	flipBit(t, disk, lost.name, 20)
	flipBit(t, disk, lost.name, format.PageSize+20)
	s = open(t, disk, small())
	if st := segment(t, s, 1).State(); st.SCL == lsn(1, 4) && !st.Damaged || st.Promised != 7 {
		t.Fatalf("a refused record is called complete: %+v, damage %v", st, s.Damage())
	} else if st.SCL != lsn(1, 4) {
		t.Fatalf("%+v: the test proves nothing", st)
	}
}

// TestCrashMisdirectedWrite has the disk write batch 9 over batch 3 and report success. Both are
// lost, and the damage is reported. The batches between them survive, so the segment is complete
// again once a peer resends the two.
func TestCrashMisdirectedWrite(t *testing.T) {
	disk := memfs.New(0)
	faults := faultfs.Wrap(disk)
	s := open(t, faults, small())
	g := create(t, s, 1)
	var recs []Record
	const pages = 2 // per batch
	for i := block.Seq(1); i <= 10; i++ {
		recs = append(recs, write(lsn(1, i), prevOf(i), block.Index(i), 1))
		if i == 9 {
			faults.Add(faultfs.Rule{Ops: faultfs.Write, Times: 1, Shift: -6 * pages * format.PageSize})
		}
		put(t, g, recs[i-1])
	}
	s = open(t, disk.CrashClone(rng(1), 0), small())
	g = segment(t, s, 1)
	if st := g.State(); !st.Damaged || st.SCL != lsn(1, 2) || len(s.Damage()) == 0 {
		t.Fatalf("batches 3 and 9 are lost, but the segment is %+v, damage %v", st, s.Damage())
	}
	put(t, g, recs[2], recs[8])
	if g.SCL() != lsn(1, 10) {
		t.Fatalf("complete up to %v: more than 3 and 9 was lost", g.SCL())
	}
	for b := block.Index(1); b <= 10; b++ {
		if got := owner(t, g, g.SCL(), b); got != lsn(1, block.Seq(b)) {
			t.Errorf("block %d is of %v", b, got)
		}
	}
}

// TestCrashLostWrite has the disk acknowledge a batch without writing it. The next batch proves
// that it existed.
func TestCrashLostWrite(t *testing.T) {
	disk := memfs.New(0)
	faults := faultfs.Wrap(disk)
	s := open(t, faults, small())
	g := create(t, s, 1)
	chainOf(t, g, 3)
	faults.Add(faultfs.Rule{Ops: faultfs.Write, Times: 1, Lose: true})
	chainOf(t, g, 2)
	s = open(t, disk.CrashClone(rng(1), 0), small())
	if st := segment(t, s, 1).State(); !st.Damaged || st.SCL != lsn(1, 3) || len(s.Damage()) == 0 {
		t.Fatalf("record 4 was lost, but the segment is %+v, damage %v", st, s.Damage())
	}
}

// TestB2RecordIsAtomicAcrossCrashes cuts the power while a 64-block record is being flushed, with
// arbitrary parts of it on the disk. After recovery, either all of the record is present or none of
// it.
func TestB2RecordIsAtomicAcrossCrashes(t *testing.T) {
	t.Parallel()
	disk := newDisk()
	faults := faultfs.Wrap(disk)
	cfg := small()
	cfg.FileSize = 2 * block.MiB
	s := open(t, faults, cfg)
	g := create(t, s, 1)
	const n = int(block.MaxRecordBlocks)
	put(t, g, write(lsn(1, 1), 0, 0, n))
	gate, before := make(chan struct{}), faults.Calls(faultfs.Sync)
	release := sync.OnceFunc(func() { close(gate) })
	t.Cleanup(release) // before the store is closed
	faults.Add(faultfs.Rule{Ops: faultfs.Sync, Stall: gate, Times: 1})
	flushed := make(chan error, 1)
	go func() { flushed <- g.Enqueue([]Record{write(lsn(1, 2), lsn(1, 1), 0, n)}).Wait() }()
	testutil.Eventually(t, "a flush begins", func() bool { return faults.Calls(faultfs.Sync) > before })
	seen := map[block.LSN]int{}
	for seed := range uint64(30) {
		x := open(t, disk.CrashClone(rng(seed), []float64{0, 0.5, 0.9, 0.999, 1}[seed%5]), cfg)
		g := segment(t, x, 1)
		scl := g.SCL()
		seen[scl]++
		for b := range block.Index(n) {
			if got := owner(t, g, scl, b); got != scl {
				t.Fatalf("seed %d: complete up to %v, block %d is of %v", seed, scl, b, got)
			}
		}
		must(t, x.Close())
	}
	if seen[lsn(1, 1)] == 0 || seen[lsn(1, 2)] == 0 || len(seen) != 2 {
		t.Errorf("outcomes %v: the test proves too little", seen)
	}
	release()
	must(t, <-flushed)
}
