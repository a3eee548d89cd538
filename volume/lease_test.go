package volume

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/segmentd"
	"github.com/sextantdisk/sextant/volume/quorum"
)

// These tests cut a gateway off from the metadata service, so that it has to discover by itself
// what the service would report half a second later.

// cutOffMetadata makes the metadata service fail renewals and placements. It still opens volumes,
// as if a successor reached it by another route.
func (s *system) cutOffMetadata() {
	s.meta.set(func() { s.meta.err = block.Errorf(block.Unavailable, "cut off") })
}

// TestR3RefusedWriteEndsTheVolume checks that a segment's refusal of a record is enough to detect a
// successor.
func TestR3RefusedWriteEndsTheVolume(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	former := s.openOn(newPausableClock().stop()) // its lease does not expire
	former.write(0, fill('a', block.Size))
	s.cutOffMetadata()
	s.open().wantBytes(0, fill('a', block.Size))
	wantKind(t, former.h.startWrite(0, fill('b', block.Size)).err(t), block.Fenced)
	wantKind(t, <-former.end, block.Fenced)
	wantKind(t, former.h.startWrite(0, fill('c', block.Size)).err(t), block.Fenced)
}

// TestR3IdleVolumeEnds checks that a volume without requests detects a successor through the pings
// that follow recent use.
func TestR3IdleVolumeEnds(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	former := s.open()
	former.write(0, fill('a', block.Size))
	s.cutOffMetadata()
	s.open().wantBytes(0, fill('a', block.Size))
	eventually(t, "the former volume to end", func() bool { return former.v.Ended() != nil })
	wantKind(t, former.v.Ended(), block.Fenced)
}

// TestR3RefusedReadEndsTheVolume checks that the refusal of a read is also enough, when nothing
// sent on the record connections arrives.
func TestR3RefusedReadEndsTheVolume(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	former := s.openOn(newPausableClock().stop()) // its lease does not expire
	former.write(0, fill('a', block.Size))
	former.awaitComplete(0, all...)
	s.cutOffMetadata()
	for _, l := range former.v.groups.get(0).membership.Load().links {
		l.out.Store(nil) // frames queued for it are dropped
	}
	s.open().wantBytes(0, fill('a', block.Size))
	var err error
	eventually(t, "a read to be refused", func() bool { // a segment that is not fenced yet may answer
		w, _ := former.h.startRead(0, block.Size)
		err = w.err(t)
		return err != nil
	})
	wantKind(t, err, block.Fenced)
	wantKind(t, <-former.end, block.Fenced)
}

// TestR14AnswerAfterTheLeaseIsNotReturned covers a read that starts under the lease but is answered
// after the lease has expired. Although its data is correct, it completes only after the lease is
// renewed.
func TestR14AnswerAfterTheLeaseIsNotReturned(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	c := newPausableClock().stop()
	g := s.openOn(c)
	g.write(0, fill('a', block.Size))
	g.awaitComplete(0, all...)
	g.prefer(0)
	for _, k := range all[1:] {
		s.nodes[k].kill()
	}
	x := g.v.groups.get(0)
	for _, k := range all[1:] {
		eventually(t, "the node to be reported as down", func() bool { return !x.membership.Load().links[k].reads.up() })
	}
	s.cutOffMetadata()
	c.stopped.Add(int64(time.Millisecond)) // so that no confirmation is as recent as the read
	s.nodes[0].relay.hang.Store(true)
	side := &x.membership.Load().links[0].reads
	conn := side.out.Load()
	w, b := g.h.startRead(0, block.Size)
	if side.inFlight.Load() != 1 {
		t.Fatal("the read was not sent under the lease")
	}
	// parked reports whether reads are waiting for the group or the lease.
	parked := func() bool {
		x.mu.Lock()
		defer x.mu.Unlock()
		return len(x.mu.reads) > 0
	}
	c.stopped.Add(int64(quorum.LeaseTerm))
	eventually(t, "the lease to run out", func() bool {
		x.mu.Lock()
		defer x.mu.Unlock()
		return !x.mu.machine.MayReturn(g.v.now(), g.v.confirmedAt())
	})
	if !w.pending() || parked() {
		t.Fatal("the read did not wait for its answer")
	}
	s.nodes[0].relay.hang.Store(false)
	eventually(t, "the answer to be taken", func() bool { return !w.pending() || parked() })
	if !w.pending() {
		t.Fatal("a read was served by an answer that came after the lease")
	}
	if side.out.Load() != conn {
		t.Fatal("there was no answer: the connection broke")
	}
	s.meta.set(func() { s.meta.err = nil })
	if err := w.err(t); err != nil || differ(b.Bytes(), fill('a', block.Size)) >= 0 {
		t.Fatalf("with the lease renewed: %v", err)
	}
}

// pausableClock is a clock that can simulate time spent suspended, or can be stopped.
type pausableClock struct {
	clock.Clock
	slept   atomic.Int64
	stopped atomic.Int64 // the time at which it is frozen, or 0
}

func newPausableClock() *pausableClock { return &pausableClock{Clock: clock.Real()} }

func (m *pausableClock) Elapsed() time.Duration {
	if at := m.stopped.Load(); at != 0 {
		return time.Duration(at)
	}
	return m.Clock.Elapsed() + time.Duration(m.slept.Load())
}

// stop stops the clock, so that no lease or timeout expires. Timers still fire.
func (m *pausableClock) stop() *pausableClock {
	m.stopped.Store(int64(m.Elapsed()))
	return m
}

// resume lets a stopped clock run on from where it stands.
func (m *pausableClock) resume() {
	m.slept.Store(m.stopped.Load() - int64(m.Clock.Elapsed()))
	m.stopped.Store(0)
}

// runUntil lets a stopped clock run until a request has completed, and returns the request's error.
func (m *pausableClock) runUntil(t *testing.T, w *testWaiter) error {
	t.Helper()
	m.resume()
	defer m.stop()
	return w.err(t)
}

// TestR14SuspendedTimeCounts checks that a lease expires while the gateway's machine is suspended.
// A read right after it resumes, before any timer fires or any message arrives, is not served.
func TestR14SuspendedTimeCounts(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	mood := newPausableClock()
	g := s.openOn(mood)
	g.write(0, fill('a', block.Size))
	g.awaitComplete(0, all...)
	s.cutOffMetadata()
	for _, n := range s.nodes { // nothing arrives during the suspension or right after it
		n.relay.hang.Store(true)
	}
	g.v.confirmed.Store(int64(g.v.now())) // the last confirmation before the suspension
	mood.slept.Store(int64(quorum.LeaseTerm))
	placed, b := g.h.startRead(0, block.Size)
	never, _ := g.h.startRead(block.Offset(testPG), block.Size)
	if !placed.pending() || !never.pending() {
		t.Fatal("a read was answered under a lease that expired while the machine was suspended")
	}
	x := g.v.groups.get(0)
	x.mu.Lock()
	parked := len(x.mu.reads)
	x.mu.Unlock()
	if parked != 1 {
		t.Fatal("a segment was asked under a lease that has run out")
	}
	s.meta.set(func() { s.meta.err = nil })
	for _, n := range s.nodes {
		n.relay.hang.Store(false)
	}
	if err := placed.err(t); err != nil || differ(b.Bytes(), fill('a', block.Size)) >= 0 {
		t.Fatalf("with the lease renewed: %v", err)
	}
	if err := never.err(t); err != nil {
		t.Fatal(err)
	}
}

// TestR14StoppedClockIsFenced covers a gateway whose clock has stopped, so that its lease never
// seems to expire. Once a successor has fenced all segments, none of them serves it.
func TestR14StoppedClockIsFenced(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	former := s.openOn(newPausableClock().stop())
	former.write(0, fill('a', block.Size))
	former.awaitComplete(0, all...)
	s.cutOffMetadata()
	successor := s.open()
	successor.write(0, fill('b', block.Size))
	successor.awaitComplete(0, all...)
	if !former.v.emptyKnown() {
		t.Fatal("the stopped clock advances")
	}
	w, _ := former.h.startRead(0, block.Size)
	wantKind(t, w.err(t), block.Fenced)
	wantKind(t, <-former.end, block.Fenced)
}

// writerLog is a fake metadata service that records the writer reported by the last heartbeat.
type writerLog struct {
	stubRegistry
	epoch   atomic.Uint32
	reports atomic.Int32 // heartbeats that have named a writer
}

func (w *writerLog) Heartbeat(_ context.Context, r segmentd.Report) (segmentd.Orders, error) {
	if r.Writers[testVolume] != 0 {
		w.reports.Add(1)
	}
	w.epoch.Store(uint32(r.Writers[testVolume]))
	return segmentd.Orders{}, nil
}

// TestL13IdleClientIsReported checks that a daemon reports a gateway that writes or
// pings, and stops reporting it when it does neither.
func TestL13IdleClientIsReported(t *testing.T) {
	t.Parallel()
	s, heard := newSystem(t), &writerLog{}
	n := s.nodes[0]
	n.kill()
	d, err := segmentd.Start(t.Context(), segmentd.Config{
		Dir: "/data", Zone: "z", Node: n.name, Listen: "127.0.0.1:0", Registry: heard, FS: n.disk,
		Clock: clock.Real(), Logger: silence, Store: logstore.Config{FileSize: block.MiB, Spares: -1}, Certs: n.certs,
	})
	if err != nil {
		t.Fatal(err)
	}
	n.daemon = d
	n.relay.to.Store(d.Addr().String())

	mood := newPausableClock()
	g := s.openOn(mood)
	if _, err := g.v.Meet(t.Context(), Client{}); err != nil {
		t.Fatal(err)
	}
	g.write(0, fill('a', block.Size))
	reported := func() bool { return block.VolumeEpoch(heard.epoch.Load()) == g.v.Epoch() }
	eventually(t, "the write to be reported", reported)
	mood.stop() // this stops the periodic pings
	eventually(t, "a heartbeat without writers", func() bool { return !reported() })
	before := heard.reports.Load() // only one heartbeat reports the ping, and polling could miss it
	g.v.pingCopies(0)
	eventually(t, "the ping to be reported", func() bool { return heard.reports.Load() > before })
}

// seesEmpty reports whether a gateway that was cut off, and does not know a group, still reads
// zeroes there.
func (g *gateway) seesEmpty() bool {
	w, _ := g.h.startRead(0, block.Size)
	return !w.pending() && w.err(g.t) == nil
}

// ackedWhileEmpty writes through next, and checks that none of the other gateways still reads
// zeroes once the write is acknowledged.
func ackedWhileEmpty(t *testing.T, next *gateway, others ...*gateway) {
	t.Helper()
	w := next.h.startWrite(0, fill('a', block.Size))
	testutil.Eventually(t, "the write is answered", func() bool { return !w.pending() })
	for i, g := range others {
		if g.v.now() < g.v.confirmedAt()+quorum.LeaseTerm || g.seesEmpty() {
			t.Errorf("gateway %d reads zeroes where a write was acknowledged", i)
		}
	}
	if err := w.err(t); err != nil {
		t.Fatal(err)
	}
}

// cutOff isolates the gateway from the metadata service, so that it does not learn of a successor.
// Its last confirmation is set to now.
func (g *gateway) cutOff() {
	g.s.meta.set(func() { g.s.meta.deaf = g.v.epoch })
	g.v.confirmed.Store(int64(g.v.now()))
}

// extendLease gives the gateway a lease that outlasts the test, so that no read is repeated after a stall.
func (g *gateway) extendLease() {
	g.s.cutOffMetadata() // a renewal would shorten it
	g.v.confirmed.Store(int64(g.v.now() + time.Hour))
}

// TestR14GroupOfAShortLivedOwner has a gateway place a group and then lose the volume while its own
// predecessor may still treat the group as empty.
func TestR14GroupOfAShortLivedOwner(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	first := s.open()
	first.cutOff()
	second := s.openOn(newPausableClock().stop()) // its wait does not end
	unanswered := second.h.startWrite(0, fill('b', block.Size))
	second.awaitEpochOpen(t)
	if !unanswered.pending() {
		t.Fatal("the owner that placed the group did not wait")
	}
	s.meta.set(func() { s.meta.former = 100 * time.Millisecond }) // how long the second gateway had the volume
	ackedWhileEmpty(t, s.open(), first)
}

// TestR14GroupWhoseOwnerDoesNotKnowIt has a group placed while the reply to its owner is lost. The
// owner itself then treats the group as empty, however long it has had the volume.
func TestR14GroupWhoseOwnerDoesNotKnowIt(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	c := newPausableClock().stop()
	first := s.openOn(c)
	s.meta.set(func() { s.meta.lose = true })
	first.h.startWrite(0, fill('b', block.Size))
	eventually(t, "the group to be placed", func() (done bool) {
		s.meta.set(func() { done = s.meta.ensure > 0 })
		return done
	})
	first.cutOff()
	s.meta.set(func() { s.meta.lose = false })
	if !first.seesEmpty() {
		t.Fatal("it knows the group")
	}
	c.resume()
	ackedWhileEmpty(t, s.open(), first)
}

// awaitEpochOpen waits until four segments have EPOCH_OPEN of group 0.
func (g *gateway) awaitEpochOpen(t *testing.T) {
	t.Helper()
	eventually(t, "the group to be opened", func() bool {
		x := g.v.groups.get(0)
		if x == nil {
			return false
		}
		x.mu.Lock()
		defer x.mu.Unlock()
		return x.mu.machine.Committed() != 0
	})
}
