package logstore

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/internal/vfs/vfstest"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
)

// checkpoint takes a checkpoint on the calling goroutine.
func checkpoint(t testing.TB, s *Store) ckpt.Generation {
	t.Helper()
	must(t, s.ckpt.takeNow())
	return s.ckpt.durable()
}

// describeIndex formats a segment's state, omitting blocks that have nothing to read.
func describeIndex(g *Segment) string {
	g.mu.RLock()
	defer g.mu.RUnlock()
	x := &g.mu.index
	var b strings.Builder
	fmt.Fprintf(&b, "%d %v promised %d config %q health %+v\n", g.idx, g.id, g.mu.promised, g.mu.config, g.mu.health)
	fmt.Fprintf(&b, "%s, head %v, opens %v, %d data\n", x.Chain.Describe(), x.Chain.Head(), x.Opens, x.Settled.Data())
	b.WriteString(x.Settled.Describe())
	b.WriteString(x.Recent.Describe())
	return b.String()
}

// describeStore formats the state of a store's segments and files.
func describeStore(s *Store) string {
	var b strings.Builder
	for _, g := range s.Segments() {
		b.WriteString(describeIndex(g))
	}
	for _, f := range s.files.Load().all {
		f.mu.RLock()
		fmt.Fprintf(&b, "%s end %d gaps %v", f.name, f.end.Load(), f.mu.gaps)
		spans := s.spans.segmentsIn(f.header.Seq)
		slices.SortFunc(spans, func(a, b ckpt.SegmentSpan) int { return int(a.Segment) - int(b.Segment) })
		for _, of := range spans {
			fmt.Fprintf(&b, " %d:%v", of.Segment, of.Span)
		}
		f.mu.RUnlock()
		b.WriteByte('\n')
	}
	fmt.Fprintf(&b, "next segment %d, next batch %d, head %d at %d\n", s.mu.nextSeg, s.hot.nextBatch, s.hot.lastSeq, s.hot.head.next)
	return b.String()
}

// readOnly opens the store on fs read-only.
func readOnly(t testing.TB, fs vfs.FS) *Store {
	t.Helper()
	cfg := small()
	cfg.ReadOnly = true
	return open(t, fs, cfg)
}

// withoutCheckpoints removes all checkpoint files from fs.
func withoutCheckpoints(t testing.TB, fs vfs.FS) {
	t.Helper()
	names, err := fs.List("/store")
	must(t, err)
	for _, name := range names {
		_, manifest := format.ParseName(format.ManifestPrefix, name)
		if manifest || isCheckpointData(name) {
			must(t, fs.Remove("/store/"+name))
		}
	}
}

// equalizeFloors gives the segments of both stores the same floors. Floors are logged lazily, so a
// checkpoint may have a higher one than the last STATUS.
func equalizeFloors(t testing.TB, a, b *Store) {
	t.Helper()
	for _, g := range a.Segments() {
		h, ok := b.Segment(g.ID())
		if !ok {
			continue
		}
		floor := max(g.State().Floor, h.State().Floor)
		must(t, g.SetFloor(floor))
		must(t, h.SetFloor(floor))
	}
}

// sameByReplay checks that opening a disk from its checkpoint gives the same state as replaying its
// whole log.
func sameByReplay(t testing.TB, disk vfstest.Disk, what string) {
	t.Helper()
	bare := disk.CrashClone(rng(1), 1)
	withoutCheckpoints(t, bare)
	quick, slow := readOnly(t, disk), readOnly(t, bare)
	defer quick.Close()
	defer slow.Close()
	equalizeFloors(t, quick, slow)
	got, want := strings.Split(describeStore(quick), "\n"), strings.Split(describeStore(slow), "\n")
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("%s: with the checkpoint\n%s\nby replay\n%s", what, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Fatalf("%s: with the checkpoint %d lines, by replay %d", what, len(got), len(want))
	}
	if len(quick.Damage())+len(slow.Damage()) > 0 {
		t.Fatalf("%s: damage %v, by replay %v", what, quick.Damage(), slow.Damage())
	}
}

// actor runs random operations on a store.
type actor struct {
	t       testing.TB
	rng     *rand.Rand
	store   *Store
	authors map[int]*recordGenerator
	made    int
}

func (a *actor) step() {
	n := 1 + a.rng.IntN(3)
	g, ok := a.store.Segment(segID(n))
	if !ok {
		create(a.t, a.store, n)
		a.made++
		a.authors[n] = newAuthor(a.rng, 2*leafBlocks).setEncrypted(n == 2)
		return
	}
	w := a.authors[n]
	switch k := a.rng.IntN(40); {
	case k < 5:
		w.floor = pathPoint(a.rng, g)
		must(a.t, g.SetFloor(w.floor))
	case k == 5:
		must(a.t, g.EnqueuePromise(w.epoch).Wait())
	case k == 6:
		must(a.t, g.EnqueueConfig([]byte(fmt.Sprint("config ", a.rng.IntN(100)))).Wait())
	case k == 7 && a.rng.IntN(4) == 0:
		must(a.t, a.store.DropSegment(g.ID()))
	case k == 8:
		must(a.t, a.store.syncMarker.write())
	default:
		if recs := w.next(g.SCL()); len(recs) > 0 {
			must(a.t, g.Enqueue(recs).Wait())
		}
	}
}

// pathPoint returns a random LSN on g's chain that the floor may be raised to.
func pathPoint(r *rand.Rand, g *Segment) block.LSN {
	g.mu.RLock()
	defer g.mu.RUnlock()
	c := &g.mu.index.Chain
	if p := c.Path(); len(p) > 0 {
		return p[r.IntN(len(p))].LSN
	}
	return c.Floor()
}

// A checkpoint plus the log after it gives the same state as the whole log.
func TestCheckpointPlusTailEqualsFullReplay(t *testing.T) {
	t.Parallel()
	for seed := range uint64(part(20)) {
		disk := newDisk()
		a := &actor{t: t, rng: rng(seed), store: open(t, disk, small()), authors: map[int]*recordGenerator{}}
		for i := range 250 {
			a.step()
			if a.rng.IntN(25) == 0 {
				checkpoint(t, a.store)
			}
			if a.rng.IntN(60) == 0 {
				must(t, a.store.Close())
				a.store = open(t, disk, small())
			}
			if i%50 == 49 {
				sameByReplay(t, crash(disk), fmt.Sprintf("seed %d, step %d", seed, i))
			}
		}
		must(t, a.store.Close())
	}
}

// Checkpoints are taken while other goroutines append, and the power fails at arbitrary points.
func TestCrashCheckpointUnderLoad(t *testing.T) {
	t.Parallel()
	disk := newDisk()
	cfg := small()
	cfg.FileSize = 4 * block.MiB
	s := open(t, disk, cfg)
	for n := 1; n <= 3; n++ {
		create(t, s, n)
	}
	for round := range part(8) {
		var load sync.WaitGroup
		for n := 1; n <= 3; n++ {
			load.Go(func() { scatter(t, segment(t, s, n), rng(uint64(round<<8+n)), 400) })
		}
		for i := range 3 {
			checkpoint(t, s)
			sameByReplay(t, crash(disk), fmt.Sprintf("round %d, checkpoint %d", round, i))
		}
		load.Wait()
		sameByReplay(t, crash(disk), fmt.Sprintf("round %d, at rest", round))
	}
	must(t, s.Close())
}

// scatter overwrites n random blocks of g, and settles them as it goes.
func scatter(t testing.TB, g *Segment, r *rand.Rand, n int) {
	for i := range n {
		prev := g.SCL()
		l := max(prev+1, lsn(1, 1))
		if err := g.Enqueue([]Record{write(l, prev, block.Index(r.IntN(20*leafBlocks)), 1)}).Wait(); err != nil {
			t.Error(err)
			return
		}
		if i%16 == 0 {
			_ = g.SetFloor(l) // cannot fail: it is on the chain
		}
	}
}

// A requested checkpoint is taken, and has at least the generation that request returned.
func TestCheckpointIsTakenOnRequest(t *testing.T) {
	cfg := small()
	cfg.manual = false
	disk := newDisk()
	s := open(t, disk, cfg)
	durable := make(chan struct{}, 1)
	s.ckpt.onDurable = func() { durable <- struct{}{} }
	chainOf(t, create(t, s, 1), 5)
	for range 3 {
		g := s.ckpt.request()
		<-durable
		if s.ckpt.durable() < g {
			t.Fatalf("checkpoint %d is durable, %d was asked for", s.ckpt.durable(), g)
		}
	}
	sameByReplay(t, crash(disk), "after three")
}

// Leaves are written slowly, but the pauses add up to at most a minute.
func TestCheckpointWritesArePaced(t *testing.T) {
	for _, leaves := range []int{1, ckpt.LeavesPerWrite, 2048, 1 << 20} {
		rest := pauseBetweenWrites(leaves)
		if took := rest * time.Duration((leaves-1)/ckpt.LeavesPerWrite); rest > ckptPause || took > ckptMaxPacing {
			t.Errorf("%d leaves: pauses of %v, %v in all", leaves, rest, took)
		}
	}
	if rest := pauseBetweenWrites(2048); rest != ckptPause {
		t.Errorf("pauses of %v with time", rest)
	}
}

// Writers that need free files do not wait for a paced checkpoint. After expedite, it finishes
// without pauses.
func TestUrgentCheckpointSkipsPauses(t *testing.T) {
	cfg := small()
	s := open(t, newDisk(), cfg) // the clock is stopped, so a pause would never end
	g := create(t, s, 1)
	prev := block.LSN(0)
	for i := range 3 * ckpt.LeavesPerWrite {
		l := max(prev+1, lsn(1, 1))
		put(t, g, write(l, prev, block.Index(i*leafBlocks), 1))
		prev = l
	}
	must(t, g.SetFloor(prev))
	done := make(chan error)
	go func() { done <- s.ckpt.take(nil) }()
	clk := cfg.Clock.(interface{ Running() int })
	for clk.Running() == 0 { // wait until it pauses
		select {
		case err := <-done:
			t.Fatalf("it did not pause: %v", err)
		case <-time.After(time.Millisecond):
		}
	}
	s.ckpt.expedite()
	must(t, <-done)
	if s.ckpt.durable() == 0 || s.ckpt.skipPauses.Load() {
		t.Fatalf("checkpoint %d, hasty %v", s.ckpt.durable(), s.ckpt.skipPauses.Load())
	}
}

// A planned stop must not wait for the pauses of a checkpoint in progress, nor rely on that one,
// which lacks the latest writes.
func TestCheckpointOvertakesAPacedOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, memfs.New(0), Config{FileSize: block.MiB, CheckpointEvery: NoCheckpoints})
		g := create(t, s, 1)
		dirty := func() {
			for leaf := range 4 * ckpt.LeavesPerWrite {
				put(t, g, write(max(g.SCL()+1, lsn(1, 1)), g.SCL(), block.Index(leaf*leafBlocks), 1))
			}
			must(t, g.SetFloor(g.SCL()))
		}
		dirty()
		paced := s.ckpt.request()
		synctest.Wait()
		dirty()
		began := time.Now()
		if s.ckpt.durable() >= paced {
			t.Fatal("the first checkpoint did not pause: the test proves nothing")
		}
		must(t, s.Checkpoint(t.Context()))
		if took := time.Since(began); took > 0 || s.ckpt.durable() <= paced {
			t.Errorf("checkpoint %d is durable after %v, want %d at once", s.ckpt.durable(), took, paced+1)
		}
	})
}

func TestCheckpointReturnsIfTheDiskCannotWriteIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultfs.Wrap(memfs.New(0))
		s := open(t, disk, Config{FileSize: block.MiB, CheckpointEvery: NoCheckpoints})
		chainOf(t, create(t, s, 1), 3)

		remove := disk.Add(faultfs.Rule{Ops: faultfs.Write, Pattern: format.StatePrefix + "*", Err: syscall.ENOSPC})
		wantKind(t, s.Checkpoint(t.Context()), block.Unavailable)
		remove()

		hung := make(chan struct{})
		defer close(hung)
		disk.Add(faultfs.Rule{Ops: faultfs.Write, Pattern: format.StatePrefix + "*", Stall: hung})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := s.Checkpoint(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("on a hung disk: %v", err)
		}
	})
}

// A replay reads the cold log too, so moved blocks make a checkpoint due, also across a restart.
func TestMovedBlocksMakeACheckpointDue(t *testing.T) {
	disk, cfg := newDisk(), cleaning()
	cfg.CheckpointEvery = cfg.FileSize
	s := open(t, disk, cfg)
	chainOf(t, create(t, s, 1), 75)
	checkpoint(t, s)
	for _, f := range s.files.Load().all[:4] {
		if !s.cleaner.empty(f, nil) {
			t.Fatalf("%s was not cleaned", f.name)
		}
	}
	if !s.ckpt.due() || !open(t, crash(disk), cfg).ckpt.due() {
		t.Error("no checkpoint is due")
	}
	if checkpoint(t, s); s.ckpt.due() {
		t.Error("another checkpoint is due")
	}
}
