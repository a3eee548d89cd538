package logstore

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/vfstest"
)

func TestWriteReadReopen(t *testing.T) {
	vfstest.Each(t, func(t *testing.T, fs vfs.FS, dir string) {
		s, err := Open(fs, dir, diskA, small())
		must(t, err)
		g := create(t, s, 1)
		prev := block.LSN(0)
		for i := 1; i <= 100; i++ {
			l := lsn(1, block.Seq(i))
			put(t, g, write(l, prev, block.Index(i%10), 1+i%3))
			prev = l
			if got := owner(t, g, l, block.Index(i%10)); got != l {
				t.Fatalf("block %d as of %v is of %v", i%10, l, got)
			}
		}
		before := g.State()
		must(t, s.Close())
		s, err = Open(fs, dir, diskA, small())
		must(t, err)
		g = segment(t, s, 1)
		after := g.State()
		if after.SCL != before.SCL || after.SCL != prev || string(after.Config) != "segment 1" || after.Promised != 1 || after.Damaged {
			t.Fatalf("state after reopening %+v, before %+v", after, before)
		}
		for i := 91; i <= 100; i++ {
			if got := owner(t, g, prev, block.Index(i%10)); got < lsn(1, block.Seq(i-2)) {
				t.Fatalf("block %d is of %v", i%10, got)
			}
		}
		if d := s.Damage(); len(d) != 0 {
			t.Fatalf("damage on a good disk: %v", d)
		}
		must(t, s.Close())
	})
}

// Close does not wait forever for a hung flush. It returns an error, writers that are waiting get
// one too, and the directory lock is released once the disk finally responds.
func TestCloseDoesNotWaitForAHungDisk(t *testing.T) {
	disk := newDisk()
	faults := faultfs.Wrap(disk)
	ticks := clock.NewFake(time.Time{})
	cfg := small()
	cfg.Clock = ticks
	s := open(t, faults, cfg)
	g := create(t, s, 1)
	chainOf(t, g, 3)
	gate := make(chan struct{})
	release := sync.OnceFunc(func() { close(gate) })
	t.Cleanup(release)
	before := faults.Calls(faultfs.Sync)
	faults.Add(faultfs.Rule{Ops: faultfs.Sync, Stall: gate, Times: 1})
	hung := g.Enqueue([]Record{write(lsn(1, 4), lsn(1, 3), 4, 1)})
	behind := g.Enqueue([]Record{write(lsn(1, 5), lsn(1, 4), 5, 1)})
	leader, follower, closed := make(chan error, 1), make(chan error, 1), make(chan error, 1)
	go func() { leader <- hung.Wait() }()
	testutil.Eventually(t, "a flush begins", func() bool { return faults.Calls(faultfs.Sync) > before })
	third := g.Enqueue([]Record{write(lsn(1, 6), lsn(1, 5), 6, 1)}) // behind is in the batch that hangs
	go func() { follower <- third.Wait() }()
	go func() { closed <- s.Close() }()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for waits := true; waits; { // advance until Close has started its timer
		select {
		case err := <-closed:
			wantKind(t, err, block.Unavailable)
			waits = false
		case <-clock.Real().After(time.Millisecond):
			must(t, ctx.Err())
			ticks.Advance(DeadFlush)
		}
	}
	wantKind(t, <-follower, block.Unavailable)
	must(t, s.Close()) // a second Close succeeds
	if _, err := Open(faults, "/store", diskA, cfg); block.KindOf(err) != block.Unavailable {
		t.Fatalf("the directory is unlocked while a flush is still in progress: %v", err)
	}
	release()
	<-leader
	_ = behind.Wait()
	var again *Store
	testutil.Eventually(t, "the directory is unlocked", func() bool {
		var err error
		again, err = Open(disk, "/store", diskA, cfg)
		return err == nil
	})
	if scl := segment(t, again, 1).SCL(); scl < lsn(1, 3) {
		t.Fatalf("complete up to %v", scl)
	}
	must(t, again.Close())
}
