package volume

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

func wantKind(t *testing.T, err error, k block.Kind) {
	t.Helper()
	if !errors.Is(err, k) {
		t.Fatalf("ended with %v, want kind %v", err, k)
	}
}

// do runs an operation on the handle and returns its result.
func (g *gateway) do(f func(h *Handle, w Waiter)) error {
	g.t.Helper()
	w := newTestWaiter()
	f(g.h, w)
	g.h.Kick()
	return w.err(g.t)
}

func (g *gateway) must(f func(h *Handle, w Waiter)) {
	g.t.Helper()
	if err := g.do(f); err != nil {
		g.t.Fatal(err)
	}
}

// TestR1WrongDaemonAtAddress checks that there is no connection while an address leads to
// another daemon, and that the link comes up once the address is right again.
func TestR1WrongDaemonAtAddress(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.nodes[5].relay.to.Store(s.nodes[4].daemon.Addr().String())
	g := s.open()
	g.write(0, fill('a', block.Size))
	g.awaitComplete(0, 0, 1, 2, 3, 4)
	x := g.v.groups.get(0)
	if x.membership.Load().links[5].out.Load() != nil || x.membership.Load().links[5].reads.up() {
		t.Fatal("connected to the wrong daemon")
	}
	s.nodes[5].relay.to.Store(s.nodes[5].daemon.Addr().String())
	g.awaitComplete(0, 5)
}

// TestR1AckForAnotherMemberIsIgnored checks that an ack counts only for the member that it names.
func TestR1AckForAnotherMemberIsIgnored(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	x := g.v.groups.get(0)
	good := wire.Identity{Volume: testVolume, Segment: segmentID(0, 3), PG: 0}
	if !x.matches(&good, 3) {
		t.Fatal("the matching ack does not count")
	}
	for name, spoil := range map[string]func(id *wire.Identity){
		"volume": func(id *wire.Identity) { id.Volume[0]++ }, "segment": func(id *wire.Identity) { id.Segment[0]++ },
		"group": func(id *wire.Identity) { id.PG++ },
	} {
		id := good
		spoil(&id)
		if x.matches(&id, 3) {
			t.Errorf("an answer for another %s counts", name)
		}
	}
	if x.matches(&good, 2) {
		t.Error("an answer counts for another member")
	}
}

// TestR3SuccessorEndsTheVolume checks that a volume ends when a segment reports a higher epoch.
// Requests in flight and all later requests get Fenced, and neither succeed nor fail for another
// reason (trap T32).
func TestR3SuccessorEndsTheVolume(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	former := s.open()
	former.write(0, fill('a', block.Size))
	var release []func()
	for _, k := range all[2:] {
		release = append(release, s.nodes[k].stallIO(faultfs.Sync))
	}
	pending := former.h.startWrite(0, fill('b', block.Size))
	edit := former.h.startWrite(10, fill('c', 10))
	successor := s.open() // Open gets a higher epoch, and its Joins fence
	wantKind(t, pending.err(t), block.Fenced)
	wantKind(t, edit.err(t), block.Fenced)
	for _, f := range release {
		f()
	}
	wantKind(t, <-former.end, block.Fenced)
	wantKind(t, former.v.Ended(), block.Fenced)
	wantKind(t, former.h.startWrite(0, fill('d', block.Size)).err(t), block.Fenced)
	w, _ := former.h.startRead(0, block.Size)
	wantKind(t, w.err(t), block.Fenced)
	for _, f := range []func(h *Handle, w Waiter){
		func(h *Handle, w Waiter) { h.Flush(w) },
		func(h *Handle, w Waiter) { h.Trim(0, block.Size, w) },
		func(h *Handle, w Waiter) { h.Zero(0, block.Size, true, w) },
		func(h *Handle, w Waiter) { h.Map(0, block.Size, func([]Extent) {}, w) },
	} {
		wantKind(t, former.do(f), block.Fenced)
	}
	got := successor.read(0, block.Size)
	if differ(got, fill('a', block.Size)) >= 0 && differ(got, fill('b', block.Size)) >= 0 {
		t.Errorf("the successor reads neither the old nor the new bytes: %q", got[:20])
	}
}

// TestD10FencedErrorNamesTheCause checks that the error distinguishes a writer under the same epoch
// from a successor.
func TestD10FencedErrorNamesTheCause(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	for epoch, want := range map[block.VolumeEpoch]string{g.v.Epoch(): "using this gateway's own epoch", g.v.Epoch() + 1: "another gateway has opened it"} {
		if err := g.v.fencedBy(epoch); !errors.Is(err, block.Fenced) || !strings.Contains(err.Error(), want) {
			t.Errorf("epoch %d: %v", epoch, err)
		}
	}
}

// TestR3MetadataEndsTheVolume checks that a volume also ends when the metadata service reports a
// higher epoch.
func TestR3MetadataEndsTheVolume(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	s.meta.set(func() { s.meta.volume.Epoch++ })
	wantKind(t, <-g.end, block.Fenced)
	wantKind(t, g.h.startWrite(0, fill('d', block.Size)).err(t), block.Fenced)
}

// TestR3DeletedVolumeEnds checks that a volume ends when it is deleted.
func TestR3DeletedVolumeEnds(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	s.meta.set(func() { s.meta.err = block.Errorf(block.NotFound, "no such volume") })
	wantKind(t, <-g.end, block.Closed)
}

// TestR3WriteRacingWithFenceCompletes checks that a write is completed if it was admitted before
// the machine died but reaches the machine afterward.
func TestR3WriteRacingWithFenceCompletes(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	gate, at := make(chan struct{}), make(chan struct{})
	g.v.jobs.add(func(*outbox) { close(at); <-gate }) // abandon is queued behind this job
	<-at
	w := newTestWaiter()
	o := g.v.newWriteOp(w, opBytes)
	o.v.pending.try(opBytes)
	x := g.v.groups.get(0)
	var b outbox
	x.step(&b, pg.Input{Kind: pg.Refused, Member: 0, Refuse: &wire.Refuse{Kind: block.Fenced, Epoch: 99}})
	buf := buffer(fill('b', block.Size))
	g.v.writeBlocks(&b, o, x, block.Piece{Length: block.Size}, buf.Bytes(), buf)
	o.pieceDone(&b, nil)
	b.run()
	close(gate)
	wantKind(t, w.err(t), block.Fenced)
	buf.Release()
}

// TestR8DaemonThatWasDownBecomesComplete checks that a daemon catches up after downtime, from the
// writer's ring or from a peer, and ends up with the same data as the others.
func TestR8DaemonThatWasDownBecomesComplete(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', int(block.MiB)))
	g.awaitComplete(0, all...)
	s.nodes[1].crash()
	s.nodes[3].crash()
	for i := range 16 {
		g.write(block.Offset(i)*64<<10, fill(byte('A'+i), 64<<10))
	}
	eventually(t, "the report of two nodes that are down", func() bool { return len(g.v.Unhealthy()) == 2 })
	s.nodes[1].start()
	g.awaitComplete(0, 1)
	g.evictRing(fill('Z', block.Size)) // drop the records that node 3 lacks from the ring
	s.nodes[3].start()
	g.awaitComplete(0, all...)
	want := g.read(0, int(block.MiB))
	for k := range all {
		if got := s.copyOf(0, k, block.Count(block.MiB/block.Size)); differ(got, want) >= 0 {
			t.Errorf("node %d differs in block %d", k, differ(got, want)/block.Size)
		}
	}
	s.nodes[3].awaitRecordsFromPeer()
	eventually(t, "nothing to report", func() bool { return len(g.v.Unhealthy()) == 0 })
}

// TestR10PendingIsBounded checks that a write beyond the pending limit blocks until other writes
// complete or the volume ends.
func TestR10PendingIsBounded(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	g.v.pending.limit = int64(block.MiB)
	var release []func()
	for _, n := range s.nodes {
		release = append(release, n.stallIO(faultfs.Sync))
	}
	const each = 64 << 10
	var ops []*testWaiter
	for range 15 {
		ops = append(ops, g.h.startWrite(0, fill('b', each)))
	}
	through := make(chan *testWaiter)
	h := g.v.NewHandle()
	go func() { through <- h.startWrite(0, fill('c', 2*each)) }()
	select {
	case <-through:
		t.Fatal("a write beyond the bound was taken")
	case <-clock.Real().After(50 * time.Millisecond):
	}
	if used := g.v.pending.used.Load(); used > int64(block.MiB) {
		t.Fatalf("%d bytes are pending", used)
	}
	for _, f := range release {
		f()
	}
	ops = append(ops, <-through)
	for _, w := range ops {
		if err := w.err(t); err != nil {
			t.Fatal(err)
		}
	}
	if used := g.v.pending.used.Load(); used != 0 {
		t.Fatalf("%d bytes are pending though all is done", used)
	}
	g.write(0, fill('d', 2<<20)) // larger than the limit, but alone
	release = nil
	for _, n := range s.nodes {
		release = append(release, n.stallIO(faultfs.Sync))
	}
	first := g.h.startWrite(0, fill('b', 1<<20-opBytes))
	go func() { through <- h.startWrite(0, fill('c', each)) }()
	eventually(t, "a write to wait", func() bool { return g.v.pending.waiters.Load() > 0 })
	g.v.end(block.Errorf(block.Closed, "over"))
	wantKind(t, (<-through).err(t), block.Closed)
	wantKind(t, first.err(t), block.Closed)
	for _, f := range release {
		f()
	}
}

// TestR14ReadsStopWithTheLease checks that a read is not served if neither the metadata service nor
// a read quorum is reachable, although a complete copy is up. It is served once the metadata
// service confirms the epoch (protocol §2.4).
func TestR14ReadsStopWithTheLease(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.hold = time.Second
	c := newPausableClock().stop()
	g := s.openOn(c)
	g.write(0, fill('a', block.Size))
	g.awaitComplete(0, all...)
	for _, k := range all[1:] {
		s.nodes[k].kill()
	}
	g.wantBytes(0, fill('a', block.Size)) // five of six are down (B5)
	s.meta.set(func() { s.meta.err = block.Errorf(block.Unavailable, "cut off") })
	c.stopped.Add(int64(quorum.LeaseWait)) // more than the term, because stamps run slightly ahead of a stopped clock
	w, _ := g.h.startRead(0, block.Size)
	wantKind(t, c.runUntil(t, w), block.Unavailable)
	w, b := g.h.startRead(0, block.Size)
	if !w.pending() {
		t.Fatal("a read past the lease is answered")
	}
	s.meta.set(func() { s.meta.err = nil })
	if err := w.err(t); err != nil || differ(b.Bytes(), fill('a', block.Size)) >= 0 {
		t.Fatalf("with the lease renewed: %v", err)
	}
}

// TestR14CloseReportsWhetherLeasesExpired checks that a clean shutdown reports that no earlier
// gateway can read, so that the next one need not wait.
func TestR14CloseReportsWhetherLeasesExpired(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	g.close()
	if c := s.meta.closed; len(c) != 1 || c[0].Epoch != 1 || !c[0].ReadLeasesExpired {
		t.Fatalf("closed with %+v", c)
	}
	s.nodes[5].kill() // so that not all members can be fenced
	c := newPausableClock().stop()
	g = s.openOn(c)
	x := g.v.groups.get(0)
	eventually(t, "the fence to give up on that node", func() bool {
		x.mu.Lock()
		defer x.mu.Unlock()
		c.stopped.Add(int64(time.Millisecond))
		return x.mu.machine.Phase() > pg.Fencing
	})
	// The clock now stands still, so a wait for leases would never end.
	g.wantBytes(0, fill('a', block.Size))
	g.write(0, fill('a', block.Size))
	g.stop() // an unclean shutdown
	began := time.Now()
	g = s.open()
	g.write(0, fill('b', block.Size))
	if took := time.Since(began); took < quorum.LeaseTerm {
		t.Errorf("answered a write %v after the opening, within the former lease", took)
	}
	g.wantBytes(0, fill('b', block.Size))
}

// TestB5WritesContinueWithTwoOfSixDown checks that writes continue with two of six nodes down and
// wait with three down, and that reads continue with five down.
func TestB5WritesContinueWithTwoOfSixDown(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	s.nodes[0].kill()
	s.nodes[4].kill()
	g.write(0, fill('b', block.Size))
	g.wantBytes(0, fill('b', block.Size))
	g.awaitComplete(0, 1, 2, 3, 5)
	s.nodes[2].kill()
	w := g.h.startWrite(0, fill('c', block.Size))
	g.awaitComplete(0, 1, 3, 5)
	g.wantBytes(0, fill('b', block.Size))
	if !w.pending() {
		t.Fatal("answered with three of six")
	}
	s.nodes[4].start()
	if err := w.err(t); err != nil {
		t.Fatal(err)
	}
	g.awaitComplete(0, 1, 3, 4, 5)
	for _, k := range []int{1, 3, 4} {
		s.nodes[k].kill()
	}
	g.wantBytes(0, fill('c', block.Size))
}

// TestB5RequestsTimeOutWithoutQuorum checks that a write without a quorum, and a read without a
// complete copy, fail with Unavailable after the I/O timeout.
func TestB5RequestsTimeOutWithoutQuorum(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	g.close()
	s.hold = 500 * time.Millisecond
	g = s.open()
	x := g.v.groups.get(0)
	eventually(t, "the group to be open", func() bool {
		x.mu.Lock()
		defer x.mu.Unlock()
		return x.mu.machine.Phase() == pg.Open
	})
	for _, k := range all[3:] {
		s.nodes[k].kill()
	}
	began := time.Now()
	ops := []*testWaiter{
		g.h.startWrite(0, fill('b', block.Size)),
		g.h.startWrite(10, fill('c', 10)),                       // waits for the previous write
		g.h.startWrite(12, fill('d', 10)),                       // waits for the previous edit
		g.h.startWrite(0, fill('e', block.Size)),                // waits behind both edits
		g.h.startWrite(block.Offset(block.Size), fill('f', 10)), // an edit of another block
	}
	for _, w := range ops {
		wantKind(t, w.err(t), block.Unavailable)
	}
	if took := time.Since(began); took < s.hold {
		t.Errorf("failed after %v", took)
	}
	for _, k := range all[:3] {
		s.nodes[k].kill()
	}
	began = time.Now()
	w, _ := g.h.startRead(0, block.Size)
	wantKind(t, w.err(t), block.Unavailable)
	if took := time.Since(began); took < s.hold {
		t.Errorf("failed after %v", took)
	}
}

// TestB5PlacementTimesOut checks that a write to a group that cannot be placed waits and then
// fails, or completes if the metadata service returns in time.
func TestB5PlacementTimesOut(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.hold = time.Second
	c := newPausableClock().stop()
	g := s.openOn(c)
	s.meta.set(func() { s.meta.err = block.Errorf(block.Unavailable, "no leader") })
	wantKind(t, c.runUntil(t, g.h.startWrite(0, fill('a', block.Size))), block.Unavailable)
	w := g.h.startWrite(0, fill('b', block.Size))
	trim := newTestWaiter()
	g.h.Trim(0, block.Size, trim) // queued behind the write that places the group
	g.h.Kick()
	s.meta.set(func() { s.meta.err = nil })
	if err := errors.Join(w.err(t), trim.err(t)); err != nil {
		t.Fatal(err)
	}
	g.wantBytes(0, fill(0, block.Size))
	s.meta.set(func() { s.meta.err = block.Errorf(block.NoSpace, "too few zones") })
	wantKind(t, c.runUntil(t, g.h.startWrite(block.Offset(testPG), fill('a', block.Size))), block.NoSpace)
	s.meta.set(func() { s.meta.err = block.Errorf(block.Fenced, "epoch 1 is over") })
	wantKind(t, g.h.startWrite(block.Offset(testPG), fill('a', block.Size)).err(t), block.Fenced)
}

// TestB6SlowDaemonCostsNothing checks that a daemon that never acknowledges delays no writes, and
// that the data queued for it is bounded.
func TestB6SlowDaemonCostsNothing(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	g.awaitComplete(0, all...)
	s.nodes[5].relay.hang.Store(true)
	l := g.v.groups.get(0).membership.Load().links[5]
	for range (pg.SendWindow + 8*block.MiB) / block.MiB {
		g.write(0, fill('b', int(block.MiB)))
		if w := l.out.Load(); w != nil && w.QueuedBytes() > pg.SendWindow {
			t.Fatalf("%v wait for the slow daemon", w.QueuedBytes())
		}
	}
	s.nodes[5].relay.hang.Store(false)
	g.awaitComplete(0, all...)
}

// TestB7RecoveredWriteStaysVisible covers a write that reached fewer disks than a quorum before its
// gateway died. The next gateway may or may not show it. All later gateways must show the same
// result, whichever nodes are down.
func TestB7RecoveredWriteStaysVisible(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	g.awaitComplete(0, all...)
	for _, k := range all[1:] {
		s.nodes[k].kill()
	}
	w := g.h.startWrite(0, fill('b', block.Size))
	g.awaitComplete(0, 0)
	if !w.pending() {
		t.Fatal("answered with one of six")
	}
	g.stop()
	for _, k := range all[1:5] {
		s.nodes[k].start()
	}
	g = s.open()
	seen := g.read(0, block.Size)
	if differ(seen, fill('b', block.Size)) >= 0 && differ(seen, fill('a', block.Size)) >= 0 {
		t.Fatalf("read %q", seen[:8])
	}
	g.stop()
	s.nodes[0].crash() // the node that had the write first goes down
	s.nodes[1].crash()
	s.nodes[1].start()
	s.nodes[5].start()
	for range 2 {
		g = s.open()
		g.wantBytes(0, seen)
		g.stop()
	}
}

// TestFlushCompletesImmediately checks that a flush waits for nothing, not even writes in flight,
// because acknowledged writes are already durable.
func TestFlushCompletesImmediately(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	var release []func()
	for _, n := range s.nodes {
		release = append(release, n.stallIO(faultfs.Sync))
	}
	w := g.h.startWrite(0, fill('b', block.Size))
	g.must(func(h *Handle, w Waiter) { h.Flush(w) })
	if !w.pending() {
		t.Error("a write was answered with no disk flushed")
	}
	for _, f := range release {
		f()
	}
	if err := w.err(t); err != nil {
		t.Fatal(err)
	}
	for _, n := range s.nodes { // the write must survive a power cut
		n.crash()
		n.start()
	}
	g.wantBytes(0, fill('b', block.Size))
}

// TestRangesAreChecked checks that nothing is read or written beyond the end, and that a running
// gateway picks up a larger size.
func TestRangesAreChecked(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	end := block.Offset(4 * testPG)
	wantKind(t, g.h.startWrite(end-1, fill('a', 2)).err(t), block.Invalid)
	w, _ := g.h.startRead(end, 1)
	wantKind(t, w.err(t), block.Invalid)
	wantKind(t, g.do(func(h *Handle, w Waiter) { h.Trim(0, 4*testPG+1, w) }), block.Invalid)
	wantKind(t, g.do(func(h *Handle, w Waiter) { h.Map(end, 1, func([]Extent) {}, w) }), block.Invalid)
	g.write(end-1, fill('a', 1))
	s.meta.set(func() { s.meta.volume.Geometry.Size = 6 * testPG })
	eventually(t, "growth", func() bool { return g.v.Size() == 6*testPG })
	g.write(end-1, fill('b', 2))
	g.wantBytes(end-2, append(fill(0, 1), fill('b', 2)...))
	if g.v.Info().Name != "v" || g.v.Epoch() != 1 {
		t.Errorf("info %+v", g.v.Info())
	}
	if _, err := Open(context.Background(), "w", Config{Pool: g.pool, Metadata: s.meta, Logger: silence}); !errors.Is(err, block.NotFound) {
		t.Errorf("opening an unknown volume: %v", err)
	}
}
