package logstore

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/vfstest"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
)

// withoutCheckpointsCopy returns a copy of disk without its checkpoints.
func withoutCheckpointsCopy(t testing.TB, disk vfstest.Disk) vfstest.Disk {
	t.Helper()
	c := disk.CrashClone(rng(1), 1)
	withoutCheckpoints(t, c)
	return c
}

// A store whose files were recycled many times, and that has lost both checkpoints, is rebuilt from
// its log. Overwrites, trims, zeroes, takeovers, annulled and pending records, dropped segments,
// promises and configurations all come out the same as with the checkpoints.
func TestRebuildRestoresTheSameState(t *testing.T) {
	t.Parallel()
	rebuilt, recycled := 0, 0
	for seed := range uint64(part(8)) {
		fs := vfstest.Memory(0)
		cfg := cleaning()
		d := newDirt(t, seed+1, func() *Store { return open(t, fs, cfg) })
		for i := range 400 {
			switch n := 1 + d.rng.IntN(3); d.rng.IntN(16) {
			case 0, 1:
				d.floor(n)
			case 2, 3:
				d.clean()
			case 4:
				d.free()
			case 5:
				d.promise(n)
			case 6:
				if d.rng.IntN(6) == 0 {
					d.replace(n)
				}
			default:
				d.write(n)
			}
			if i%20 == 19 {
				rebuilt += d.rebuild(fs, fmt.Sprintf("seed %d, step %d", seed, i))
			}
			if i%100 == 99 { // continue with the rebuilt index
				recycled += d.store.Stats().Recycled
				must(t, d.store.Close())
				withoutCheckpoints(t, fs)
				d.store = d.reopen()
				d.check()
			}
		}
		must(t, d.store.Close())
	}
	if rebuilt < part(100) || recycled < part(40) {
		t.Fatalf("%d rebuilds, %d files were recycled: the test proves little", rebuilt, recycled)
	}
}

// rebuild compares the models with a store that is rebuilt from the log alone.
func (d *cleaningFixture) rebuild(disk vfstest.Disk, what string) int {
	d.t.Helper()
	cfg := cleaning()
	cfg.ReadOnly = true
	s := open(d.t, withoutCheckpointsCopy(d.t, disk), cfg)
	defer s.Close()
	if bad := s.Damage(); len(bad) > 0 {
		d.t.Fatalf("%s: damage %v", what, bad)
	}
	for n, m := range d.models {
		if diff := differ(d.t, segment(d.t, s, n), m, dirtBlocks); diff != "" {
			d.t.Fatalf("%s: segment %d: %s\n%s", what, n, diff, segment(d.t, s, n).mu.index.Chain.Describe())
		}
	}
	if s.Segments()[0].mu.index.Settled.Since == 0 {
		return 0
	}
	return 1
}

// recycledDisk returns the disk of a closed store whose files were cleaned, freed and reused many
// times, along with its models.
func recycledDisk(t *testing.T, seed uint64) (vfstest.Disk, *cleaningFixture) {
	t.Helper()
	fs := vfstest.Memory(0)
	d := newDirt(t, seed, func() *Store { return open(t, fs, cleaning()) })
	for range 250 {
		switch n := 1 + d.rng.IntN(3); d.rng.IntN(8) {
		case 0:
			d.floor(n)
		case 1:
			d.clean()
		case 2:
			d.free()
		default:
			d.write(n)
		}
	}
	must(t, d.store.Close())
	return fs, d
}

// One log file and both checkpoints are lost. The loss is reported, and no segment wrongly claims
// to be complete. The last file of the hot log is excluded, because there may be no record that it
// existed.
func TestT14LostFileIsNoticedWithoutCheckpoints(t *testing.T) {
	t.Parallel()
	tried := 0
	for seed := uint64(1); seed <= 4; seed++ {
		fs, d := recycledDisk(t, seed)
		for _, f := range d.store.files.Load().all {
			if f.header.Seq == d.store.hot.lastSeq {
				continue
			}
			tried++
			disk := withoutCheckpointsCopy(t, fs)
			must(t, disk.Remove("/store/"+f.name))
			s := readOnly(t, disk)
			if len(s.Damage()) == 0 {
				t.Fatalf("seed %d: %s is gone, and no damage is reported", seed, f.name)
			}
			for n, m := range d.models {
				if g, ok := s.Segment(segID(n)); ok && !g.State().Damaged && differ(t, g, m, dirtBlocks) != "" {
					t.Fatalf("seed %d: %s is gone, and segment %d is reported as complete: %s", seed, f.name, n, differ(t, g, m, dirtBlocks))
				}
			}
			must(t, s.Close())
		}
	}
	if tried < 20 {
		t.Fatalf("%d files: the test proves little", tried)
	}
}

// A record at or below the floor is acknowledged, but not logged again.
func TestLateRecordsAreNotLogged(t *testing.T) {
	fs := vfstest.Memory(0)
	s := open(t, fs, small())
	g := create(t, s, 1)
	chainOf(t, g, 3)
	must(t, g.SetFloor(lsn(1, 2)))
	before := s.Stats().Batches
	put(t, g, write(lsn(1, 1), 0, 1, 1), write(lsn(1, 2), lsn(1, 1), 2, 1))
	if after := s.Stats().Batches; after != before {
		t.Fatalf("%d batches after late records, %d before", after, before)
	}
	put(t, g, write(lsn(1, 2), lsn(1, 1), 2, 1), write(lsn(1, 4), lsn(1, 3), 4, 1))
	if g.SCL() != lsn(1, 4) {
		t.Fatalf("complete up to %v", g.SCL())
	}
}

// tornEnd returns a disk whose first log file ends just before a half-written, failed segment
// creation. The next file has been freed, so only a later file records where the first one ended.
// The checkpoints are lost.
func tornEnd(t *testing.T) (disk vfstest.Disk, torn format.FileSeq, last string) {
	t.Helper()
	disk = newDisk()
	fs := faultfs.Wrap(disk)
	s := open(t, fs, cleaning())
	g := create(t, s, 1)
	chainOf(t, g, 3)
	torn = s.hot.head.file.header.Seq
	fs.Add(faultfs.Rule{Ops: faultfs.Write, Times: 1, Err: syscall.EIO, Short: int(format.PageSize)})
	_, err := s.CreateSegment(segID(2), 1, []byte("refused"))
	wantKind(t, err, block.Unavailable)
	must(t, s.Close())

	s = open(t, disk, cleaning())
	g = segment(t, s, 1)
	next := s.hot.head.file
	if next.header.Seq == torn || next.header.PrevSeq != torn {
		t.Fatalf("the log continues in %s after a torn end", next.name)
	}
	for s.hot.head.file == next { // fill it, so that it can be overwritten and freed
		prev := g.SCL()
		put(t, g, write(prev+1, prev, 100, 8))
	}
	prev := g.SCL()
	put(t, g, write(prev+1, prev, 100, 8))
	must(t, g.SetFloor(g.SCL()))
	must(t, s.ckpt.takeNow())
	s.cleaner.step(nil)
	s.cleaner.step(nil)
	must(t, s.Close())
	if _, err := disk.Stat("/store/" + next.name); err == nil || s.files.Load().find(torn) == nil {
		t.Fatal("the file behind the torn end is not gone, or all are: the test proves nothing")
	}
	withoutCheckpoints(t, disk)
	return disk, torn, s.hot.head.file.name
}

// A batch after the end of a file was refused, so a rebuild from the log must ignore it.
func TestRebuildKnowsWhereFilesEnd(t *testing.T) {
	disk, torn, _ := tornEnd(t)
	s := open(t, disk, cleaning())
	if d := s.Damage(); len(d) > 0 || len(s.Segments()) != 1 {
		t.Fatalf("%d segments, damage %v", len(s.Segments()), d)
	}
	if _, mentioned := s.spans.in(torn, segment(t, s, 1).idx+1); mentioned {
		t.Fatal("a file still mentions the segment that was refused, whose number will be reused")
	}
	for n := block.Seq(1); n <= 3; n++ {
		if got := owner(t, segment(t, s, 1), segment(t, s, 1).SCL(), block.Index(n)); got != lsn(1, n) {
			t.Fatalf("block %d is of %v", n, got)
		}
	}
}

// A refused batch is also ignored if damage elsewhere forces a plain replay.
func TestReplayOfADamagedLogKnowsWhereFilesEnd(t *testing.T) {
	disk, torn, last := tornEnd(t)
	flipBit(t, disk, last, format.HeaderCopies*format.PageSize+100)
	s := open(t, disk, cleaning())
	if len(s.Damage()) == 0 {
		t.Fatal("the damage is not reported: the test proves nothing")
	}
	for _, d := range s.Damage() {
		if d.File == format.LogName(torn) {
			t.Errorf("what was refused is called damaged: %v", d)
		}
	}
	if f := s.files.Load().find(torn); f == nil || len(f.mu.gaps) > 0 {
		t.Error("the file with the torn end has gaps, or is gone")
	}
}

// Rebuild builds the index from the log, ignoring the checkpoints, and overwrites the older one.
func TestRebuildWritesACheckpoint(t *testing.T) {
	fs, d := recycledDisk(t, 3)
	flipBit(t, fs, ckpt.StateName(d.store.ckpt.durable()), 40)
	sum, err := Rebuild(fs, "/store", diskA, cleaning())
	must(t, err)
	if sum.Segments != 3 || sum.Blocks == 0 || len(sum.Damaged) > 0 || ckpt.Generation(sum.Generation) <= d.store.ckpt.durable() {
		t.Fatalf("%+v", sum)
	}
	all, err := InspectCheckpoints(fs, "/store")
	must(t, err)
	if ckpt.Generation(all[1].Generation) != d.store.ckpt.durable() {
		t.Fatalf("the newest checkpoint was written over: %+v", all)
	}
	s := open(t, fs, cleaning())
	if got := s.ckpt.durable(); uint32(got) != sum.Generation || len(s.Damage()) > 0 {
		t.Fatalf("checkpoint %d is in force, %d was written; damage %v", got, sum.Generation, s.Damage())
	}
	for n, m := range d.models {
		if diff := differ(t, segment(t, s, n), m, dirtBlocks); diff != "" {
			t.Fatalf("segment %d: %s", n, diff)
		}
	}
}

// If the log is damaged, a checkpoint knows more than the log does, so Rebuild writes nothing.
func TestRebuildOfADamagedLogChangesNothing(t *testing.T) {
	t.Parallel()
	fs, d := recycledDisk(t, 3)
	for _, f := range d.store.files.Load().all {
		if f.header.Kind == format.Cold && f.header.Seq != d.store.cleaner.cold.last {
			flipBit(t, fs, f.name, format.HeaderCopies*format.PageSize+20)
			break
		}
	}
	before := fs.Describe()
	sum, err := Rebuild(fs, "/store", diskA, cleaning())
	wantKind(t, err, block.Corrupt)
	if len(sum.Damage) == 0 || fs.Describe() != before {
		t.Fatalf("%+v\n%s\nwas\n%s", sum, fs.Describe(), before)
	}
	_, err = Rebuild(newDisk(), "/store", diskA, cleaning())
	wantKind(t, err, block.NotFound)
}

// Once files have been freed, a hydrated segment cannot be rebuilt from the log alone. Rebuild
// leaves its index unchanged unless EmptyCopies is set.
func TestRebuildEmptiesNoSegmentUnlessAsked(t *testing.T) {
	fs, donor := newDisk(), donorOf(t, 3, 120)
	s := open(t, fs, cleaning())
	g := create(t, s, 1)
	hydrate(t, g, donor, 1000, func() {})
	for _, f := range s.files.Load().all {
		if f.sealed.Load() {
			_, err := s.cleaner.clean(f, nil)
			must(t, err)
		}
	}
	freeAll(t, s)
	must(t, s.Close())
	before := fs.Describe()
	sum, err := Rebuild(fs, "/store", diskA, cleaning())
	wantKind(t, err, block.Held)
	if len(sum.Emptied) != 1 || fs.Describe() != before {
		t.Fatalf("%+v\n%s\nwas\n%s", sum, fs.Describe(), before)
	}
	s = open(t, fs, cleaning())
	sameDigests(t, segment(t, s, 1), donor)
	must(t, s.Close())
	insist := cleaning()
	insist.EmptyCopies = true
	if sum, err = Rebuild(fs, "/store", diskA, insist); err != nil || sum.Blocks != 0 || len(sum.Damaged) != 1 {
		t.Fatalf("%+v, %v", sum, err)
	}
}

// InspectCheckpoints reports which checkpoint Open starts from, and why.
func TestInspectCheckpoints(t *testing.T) {
	for _, c := range []struct {
		name string
		rot  []string
		why  [2]string // for the newer and the older checkpoint
		used int       // index of the one used, or -1
	}{
		{"whole", nil, [2]string{"newest", "a newer checkpoint"}, 0},
		{"the newer state", []string{ckpt.StateName(2)}, [2]string{"damaged", "newest"}, 1},
		{"both", []string{ckpt.StateName(2), ckpt.LeavesName(1)}, [2]string{"damaged", "damaged"}, -1},
		{"the newer manifest", []string{ckpt.ManifestName(1)}, [2]string{"newest", "damaged"}, 0},
	} {
		disk := twoCheckpoints(t)
		for _, name := range c.rot {
			flipBit(t, disk, name, 100)
		}
		all, err := InspectCheckpoints(disk, "/store")
		must(t, err)
		for i, info := range all {
			if !strings.Contains(info.Why, c.why[i]) || info.Used != (i == c.used) || (info.Damage != "") != (c.why[i] == "damaged") {
				t.Errorf("%s: %d: %+v", c.name, i, info)
			}
		}
		if c.used < 0 {
			continue
		}
		u := all[c.used]
		s := readOnly(t, disk)
		g := segment(t, s, 1)
		if ckpt.Generation(u.Generation) != s.ckpt.durable() || len(u.Segments) != 1 || u.Segments[0].Segment != g.ID().String() || u.Segments[0].Leaves == 0 ||
			u.Hot.Batch == 0 || u.Parts[0].Used == 0 || u.State.Size == 0 || u.Disk != diskA.String() {
			t.Errorf("%s: %+v, checkpoint %d is in force", c.name, u, s.ckpt.durable())
		}
		must(t, s.Close())
	}
	_, err := InspectCheckpoints(newDisk(), "/store")
	wantKind(t, err, block.NotFound)
	if all, err := InspectCheckpoints(oneSegment(t), "/store"); err != nil || all[0].Used || all[0].Why != "there is none" {
		t.Errorf("%+v, %v", all, err)
	}
}

// oneSegment returns a disk with a log and no checkpoint.
func oneSegment(t *testing.T) vfstest.Disk {
	t.Helper()
	fs := newDisk()
	s := open(t, fs, small())
	chainOf(t, create(t, s, 1), 2)
	must(t, s.Close())
	return fs
}

// Inspect finds no damage in a log that was cleaned many times, and decodes the file names in its
// records.
func TestInspectKnowsCleanedLogs(t *testing.T) {
	t.Parallel()
	fs, d := recycledDisk(t, 2)
	kinds, types := map[string]bool{}, map[string]string{}
	sum, err := Inspect(fs, "/store", Inspector{
		File:   func(f FileInfo) error { kinds[f.Kind] = true; return nil },
		Record: func(r RecordInfo) error { types[r.Type] = fmt.Sprint(r.File, r.Source); return nil },
		Damage: func(d Damage) error { t.Errorf("%v", d); return nil },
	})
	must(t, err)
	if sum.LastCold != format.LogName(d.store.cleaner.cold.last) || !kinds["hot"] || !kinds["cold"] {
		t.Errorf("%+v, kinds %v", sum, kinds)
	}
	for _, typ := range []string{"free", "seal", "reloc"} {
		if !strings.Contains(types[typ], "log-") {
			t.Errorf("%s: %q", typ, types[typ])
		}
	}
}
