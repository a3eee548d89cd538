package volume

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/volume/quorum"
)

// flipBit flips a bit in the first occurrence of p in the node's log.
func (n *node) flipBit(p []byte) {
	n.t.Helper()
	names, err := n.disk.List("/data/log")
	if err != nil {
		n.t.Fatal(err)
	}
	for _, name := range names {
		name = "/data/log/" + name
		f, err := n.disk.OpenFile(name, vfs.ReadOnly)
		if err != nil {
			n.t.Fatal(err)
		}
		size, _ := f.Size()
		raw := make([]byte, size)
		if _, err := f.ReadAt(raw, 0); err != nil && !errors.Is(err, io.EOF) {
			n.t.Fatal(err)
		}
		f.Close()
		if at := strings.Index(string(raw), string(p)); at >= 0 {
			n.disk.Damage(name, at+100, 1)
			return
		}
	}
	n.t.Fatalf("node %s does not hold these bytes", n.name)
}

// TestB3DamagedCopiesAreHiddenAndRepaired checks that the client reads good data with five of six
// copies corrupt, and that the corrupt copies are repaired.
func TestB3DamagedCopiesAreHiddenAndRepaired(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	const n = 100 * block.Size // more than fits in one READ or one MEND
	p := fill('a', n)
	copy(p[(n-block.Size):], fill('z', block.Size))
	g.write(0, p)
	g.awaitComplete(0, all...)
	for _, k := range all[:5] {
		s.nodes[k].flipBit(fill('z', block.Size))
	}
	for _, rotten := range all[:5] { // make each in turn the fastest copy
		g.prefer(rotten)
		g.wantBytes(0, p)
	}
	if found := g.v.Counters().CorruptReads.Load(); found < 5 {
		t.Errorf("%d of 5 corrupt copies were found", found)
	}
	for _, k := range all[:5] {
		eventually(t, "the copy to be repaired", func() bool { return s.nodes[k].daemon.Counters().Mended.Load() > 0 })
		if got := s.copyOf(0, k, n/block.Size); !bytes.Equal(got, p) {
			t.Errorf("node %d holds other bytes", k)
		}
	}
	eventually(t, "a repair to be counted", func() bool { return g.v.Counters().Mended.Load() > 0 })
}

// TestB3CorruptionInTransitIsRetried checks that data corrupted between segment and gateway does
// not reach the client.
func TestB3CorruptionInTransitIsRetried(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	p := fill(0xee, 8*block.Size)
	g.write(0, p)
	g.awaitComplete(0, all...)
	var hits atomic.Int32
	spoil := func(b []byte) {
		if at := bytes.Index(b, p[:64]); at >= 0 {
			b[at+10] ^= 4
			hits.Add(1)
		}
	}
	for _, k := range all[:5] {
		s.nodes[k].relay.spit.Store(&spoil)
	}
	for _, k := range all[:5] {
		g.prefer(k)
		g.wantBytes(0, p)
	}
	if hits.Load() == 0 || g.v.Counters().CorruptReads.Load() == 0 {
		t.Fatalf("%d answers were damaged, %d found: the test proves nothing", hits.Load(), g.v.Counters().CorruptReads.Load())
	}
}

// pieceResult is a pieceOwner.
type pieceResult chan error

func (a pieceResult) pieceDone(_ *outbox, err error) { a <- err }

// wantGood waits for the read to finish and checks that it returned p.
func (a pieceResult) wantGood(t *testing.T, o *readOp, p []byte) {
	t.Helper()
	select {
	case err := <-a:
		if err != nil || differ(o.dst, p) >= 0 {
			t.Errorf("ended with %v", err)
		}
	case <-clock.Real().After(testTimeout):
		t.Fatal("the read never completed")
	}
}

// TestB3GoodAnswerDuringABadOne checks that a good reply is discarded if it arrives while a corrupt
// one is being processed, and that its daemon is then asked again.
func TestB3GoodAnswerDuringABadOne(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	p := fill('a', block.Size)
	g.write(0, p)
	g.awaitComplete(0, all...)
	x := g.v.groups.get(0)
	g.prefer(1)
	for _, badFirst := range []bool{false, true} {
		result := make(pieceResult, 2)
		o := &readOp{g: x, membership: x.membership.Load(), owner: result, count: 1, dst: make([]byte, block.Size), began: g.v.now()}
		x.mu.Lock()
		o.at, _, _ = x.mu.machine.BeginRead(g.v.now(), g.v.confirmedAt())
		x.mu.Unlock()
		o.mu.candidates = quorum.Votes(0).Add(0).Add(1)
		o.mu.tried = o.mu.tried.Add(0)
		o.mu.waiting = 1
		o.claim() // node 0's reply is being processed
		var b outbox
		bad := func() {
			o.unclaim()
			o.failed(&b, x.membership.Load().links[0], block.Errorf(block.Corrupt, "damaged"), nil)
		}
		release := func() {}
		if badFirst {
			release = s.nodes[1].stallIO(faultfs.Read) // its reply arrives later
		}
		o.send(&b)
		b.run()
		if badFirst {
			bad()
			o.mu.Lock()
			o.mu.waiting++
			o.mu.Unlock()
			o.claim() // a third reply is being processed when node 1's arrives
			release()
		}
		eventually(t, "node 1's answer", func() bool { return x.membership.Load().links[1].reads.inFlight.Load() == 0 })
		bad()
		b.run()
		result.wantGood(t, o, p)
	}
}

// TestB3SkippedReplyRetriesTheRead covers a race: the bad reply releases the claim after a good
// reply failed to get it, but before skipped is called. skipped must then ask its daemon again.
func TestB3SkippedReplyRetriesTheRead(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	p := fill('a', block.Size)
	g.write(0, p)
	g.awaitComplete(0, all...)
	x := g.v.groups.get(0)
	result := make(pieceResult, 2)
	o := &readOp{g: x, membership: x.membership.Load(), owner: result, count: 1, dst: make([]byte, block.Size), began: g.v.now()}
	x.mu.Lock()
	o.at, _, _ = x.mu.machine.BeginRead(g.v.now(), g.v.confirmedAt())
	x.mu.Unlock()
	o.mu.candidates = quorum.Votes(0).Add(1)
	o.mu.tried = o.mu.candidates
	o.mu.waiting = 1
	var b outbox
	o.skipped(&b, x.membership.Load().links[1])
	b.run()
	result.wantGood(t, o, p)
}

// TestB3ChecksumsCoverTheClientsBytes checks that segments receive the checksums of the client's
// data, so that they can reject data corrupted in transit.
func TestB3ChecksumsCoverTheClientsBytes(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	p := append(fill('a', block.Size), fill('b', block.Size)...)
	g.write(0, p)
	g.awaitComplete(0, 0)
	log := s.log(0, 0)
	var sums []block.Sum
	if err := log.Scan(0, log.SCL(), block.MiB, func(r logstore.Record) error {
		sums = append(sums, r.Sums...)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if len(sums) != 2 || sums[0] != block.Checksum(p[:block.Size]) || sums[1] != block.Checksum(p[block.Size:]) {
		t.Errorf("sums %v", sums)
	}
}

// TestR15LateReadIsHedged checks that an unresponsive daemon delays a read only until it is
// hedged, as long as there is budget. Without budget the read waits longer, but is still sent to
// another copy.
func TestR15LateReadIsHedged(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	p := fill('a', block.Size)
	g.write(0, p)
	g.awaitComplete(0, all...)
	release := s.nodes[2].stallIO(faultfs.Read)
	slow := g.prefer(2)
	g.extendLease()
	stalledAt := time.Now()
	for range 3 {
		g.v.hedgeBudget.tokens.Store(hedgeShare)
		if g.wantBytes(0, p); slow.unresponsive() {
			t.Error("a read waited until the daemon was unresponsive, although a hedged read was allowed")
		}
	}
	g.v.hedgeBudget.tokens.Store(0)
	if g.wantBytes(0, p); time.Since(stalledAt) < rehedgeDelay {
		t.Errorf("a read was asked elsewhere %v after the daemon stopped answering, although no hedged read was allowed", time.Since(stalledAt))
	}
	if n := slow.inFlight.Load(); n != 4 {
		t.Errorf("%d reads wait at the slow daemon, want all 4", n)
	}
	release()
	eventually(t, "late answers to be thrown away", func() bool { return slow.inFlight.Load() == 0 })
	g.wantBytes(0, p)
}

// TestR15SlowReadsAreNotMultiplied covers a daemon that replies late because it is overloaded.
// Without budget the read is never hedged, however long it takes.
func TestR15SlowReadsAreNotMultiplied(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.openOn(newPausableClock().stop()) // only the test finds the read overdue
	p := fill('a', block.Size)
	g.write(0, p)
	g.awaitComplete(0, all...)
	release := s.nodes[2].stallIO(faultfs.Read)
	defer release()
	slow := g.prefer(2)
	g.v.hedgeBudget.tokens.Store(0)
	w, got := g.h.startRead(0, block.Size)
	eventually(t, "the read to be on its way", func() bool { return slow.inFlight.Load() == 1 })
	slow.mu.Lock()
	i := slices.IndexFunc(slow.mu.slots, func(x slot) bool { return x.handler != nil })
	o := slow.mu.slots[i].handler.(*readOp)
	slow.mu.Unlock()
	late := func(spoke time.Duration) { // a second passes; the daemon last replied spoke ago
		now := g.pool.now()
		slow.lastProgress.Store(g.pool.watchTime.Load() - int64(spoke))
		o.mu.Lock()
		o.mu.hedged = now - rehedgeDelay
		o.mu.Unlock()
		var b outbox
		o.overdue(&b, slow.l)
		b.run()
	}
	before := g.v.counters.Hedged.Load()
	for range 20 {
		late(0)
	}
	if n := g.v.counters.Hedged.Load() - before; n != 0 || !w.pending() {
		t.Errorf("%d hedged reads without a budget", n)
	}
	late(rehedgeDelay)
	if err := w.err(t); err != nil || differ(got.Bytes(), p) >= 0 {
		t.Errorf("the daemon is unresponsive, and another one was asked: %v, or other bytes", err)
	}
}

// TestR15StarvedGatewayBlamesNoDaemon gives a gateway no CPU for ten seconds. The lack of replies
// in that time says nothing about the daemons, so it must not trigger a hedge.
func TestR15StarvedGatewayBlamesNoDaemon(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	mood := newPausableClock()
	g := s.openOn(mood)
	p := fill('a', block.Size)
	g.write(0, p)
	g.awaitComplete(0, all...)
	release := s.nodes[2].stallIO(faultfs.Read)
	defer release()
	slow := g.prefer(2)
	g.v.hedgeBudget.tokens.Store(0)
	began := time.Now()
	w, got := g.h.startRead(0, block.Size)
	eventually(t, "the read to be on its way", func() bool { return slow.inFlight.Load() == 1 })
	mood.slept.Store(int64(10 * rehedgeDelay))
	if err := w.err(t); err != nil || differ(got.Bytes(), p) >= 0 {
		t.Errorf("the daemon is unresponsive, and another one was asked: %v, or other bytes", err)
	}
	if ran := time.Since(began); ran < rehedgeDelay {
		t.Errorf("another one was asked when the gateway had run for %v", ran)
	}
}

// TestR15HedgedReadsAreBounded checks that hedged reads are limited to 5% plus the saved-up burst.
func TestR15HedgedReadsAreBounded(t *testing.T) {
	t.Parallel()
	var h hedgeBudget
	h.tokens.Store(0)
	if h.take() {
		t.Fatal("a hedged read without budget")
	}
	extra := 0
	for range 1000 {
		h.earn()
		if h.take() {
			extra++
		}
	}
	if extra != 1000/hedgeShare {
		t.Errorf("%d hedged reads for 1000", extra)
	}
	for range 1_000_000 / 4 {
		h.earn()
	}
	for extra = 0; h.take(); extra++ {
	}
	if extra != hedgeBurst {
		t.Errorf("%d hedged reads were saved up, at most %d may be", extra, hedgeBurst)
	}
}

// TestR15HedgeDelayFollowsLatency checks that a read is late if it takes longer than nearly all
// reads from that daemon, and at least a millisecond.
func TestR15HedgeDelayFollowsLatency(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	side := &g.v.groups.get(0).membership.Load().links[0].reads
	for i := range 20000 {
		took := minHedgeDelay * 5
		if i%20 == 0 {
			took = minHedgeDelay * 50
		}
		side.measure(took)
	}
	if slow := side.p95.Load(); slow < int64(minHedgeDelay*4) || slow > int64(minHedgeDelay*20) {
		t.Errorf("slow is %d ns", slow)
	}
	if mean := side.ewma.Load(); mean < int64(minHedgeDelay*4) || mean > int64(minHedgeDelay*20) {
		t.Errorf("the mean is %d ns", mean)
	}
	side.reserve(nil)
	if late := side.appendOverdue(nil); len(late) != 0 {
		t.Errorf("late: %v", late)
	}
}

// TestR11FastestCompleteCopyIsAsked checks that a read goes to the daemon with the lowest expected
// latency among those that have reached the read point.
func TestR11FastestCompleteCopyIsAsked(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	g.awaitComplete(0, all...)
	for k, n := range s.nodes {
		g.prefer(k)
		before := n.daemon.Counters().Reads.Load()
		g.wantBytes(0, fill('a', block.Size))
		eventually(t, fmt.Sprintf("node %d, which is the fastest, to be asked", k), func() bool {
			return n.daemon.Counters().Reads.Load() > before
		})
	}
	// A faster copy that has not reached the read point is not asked.
	g.prefer(5)
	release := s.nodes[5].stallIO(faultfs.Sync)
	defer release()
	g.write(0, fill('b', block.Size))
	before := s.nodes[5].daemon.Counters().Reads.Load()
	g.wantBytes(0, fill('b', block.Size))
	if s.nodes[5].daemon.Counters().Reads.Load() != before {
		t.Error("a copy that is not complete was asked")
	}
}

// TestLongReadsAreSplit checks that a long read is split into pieces, which may go to
// different daemons, and is reassembled for the client.
func TestLongReadsAreSplit(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	const size = 1 * block.MiB
	want := make([]byte, size+2*block.Size)
	for i := range want {
		want[i] = byte(i>>12) * 31
	}
	g.write(0, want)
	for _, c := range []struct {
		off   block.Offset
		n     block.ByteCount
		asked uint64
	}{
		{0, block.MaxRecordBytes, 1},
		{block.Size, block.MaxRecordBytes + block.Size, 2},
		{block.Size, size, 4},
		{1, size, 6}, // plus one for each unaligned end
	} {
		before := g.v.Counters().Reads.Load()
		g.wantBytes(c.off, want[c.off:block.ByteCount(c.off)+c.n])
		if got := g.v.Counters().Reads.Load() - before; got != c.asked {
			t.Errorf("%d bytes from %d on were asked in %d pieces, want %d", c.n, c.off, got, c.asked)
		}
	}
}

// TestR12UncommittedWritesAreNotRead checks that a write is invisible while three of six have it,
// and visible once it is acknowledged.
func TestR12UncommittedWritesAreNotRead(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	var release []func()
	for _, k := range all[3:] {
		release = append(release, s.nodes[k].stallIO(faultfs.Sync))
	}
	w := g.h.startWrite(0, fill('b', block.Size))
	g.awaitComplete(0, 0, 1, 2)
	g.wantBytes(0, fill('a', block.Size))
	if !w.pending() {
		t.Fatal("answered with three of six")
	}
	for _, f := range release {
		f()
	}
	if err := w.err(t); err != nil {
		t.Fatal(err)
	}
	g.wantBytes(0, fill('b', block.Size))
}

// TestR13FloorFollowsTheReads checks that the segments' floor advances, so that they can drop old
// versions, but never passes a read in progress.
func TestR13FloorFollowsTheReads(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.openOn(newPausableClock().stop()) // its lease does not expire
	g.write(0, fill('a', block.Size))
	g.awaitComplete(0, all...)
	x := g.v.groups.get(0)
	x.mu.Lock()
	at, _, ok := x.mu.machine.BeginRead(g.v.now(), g.v.confirmedAt())
	x.mu.Unlock()
	if !ok {
		t.Fatal("no read")
	}
	for range 5 {
		g.write(0, fill('b', block.Size))
	}
	g.awaitComplete(0, all...)
	for k := range all {
		if f := s.log(0, k).State().Floor; f > at {
			t.Errorf("node %d has settled %v under a read at %v", k, f, at)
		}
	}
	x.mu.Lock()
	x.mu.machine.EndRead(at)
	tail := x.mu.machine.Tail()
	x.mu.Unlock()
	g.write(block.Offset(block.Size), fill('c', block.Size))
	for k := range all {
		eventually(t, "the floor to move", func() bool { return s.log(0, k).State().Floor >= tail })
	}
}

// prefer makes node k the copy that answers the next reads of group 0. Every test that needs a
// particular copy to be read calls it, because the gateway's own choice depends on timing (R31). It
// holds for rotateEvery-1 requests, of which other copies may answer about 20.
//
// Another copy is asked only if k fails the read, lacks its read point, or is unresponsive. A test
// of hedging sets the budget afterward.
func (g *gateway) prefer(k int) *readConn {
	g.t.Helper()
	x := g.v.groups.get(0)
	links := x.membership.Load().links
	for _, l := range links {
		// A copy without a connection is skipped, as the first choice and as a fallback.
		eventually(g.t, "the connection for reads", l.reads.up)
		// No latency that is measured later outweighs this one.
		l.reads.ewma.Store(int64(1000 * time.Hour))
	}
	eventually(g.t, "the preferred copy to serve reads", func() bool {
		x.mu.Lock()
		defer x.mu.Unlock()
		return x.mu.machine.Serves(quorum.Member(k), x.mu.machine.Committed())
	})
	links[k].reads.ewma.Store(1)
	x.readCount.Store(0)                            // no read is sent to another copy by rotation
	g.v.hedgeBudget.tokens.Store(math.MinInt64 / 2) // no slow read is sent to a second copy
	return &links[k].reads
}

// TestPreferredCopyServesAllReads checks prefer against each way in which another copy could get a
// read: hedging, rotation and measured latency.
func TestPreferredCopyServesAllReads(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	p := fill('a', block.Size)
	g.write(0, p)
	g.awaitComplete(0, all...)
	const k = 2
	var replies atomic.Int32
	slow := func([]byte) {
		if replies.Add(1) < 32 { // enough to settle the mean latency
			<-clock.Real().After(2 * maxWatchStep)
		}
	}
	s.nodes[k].relay.spit.Store(&slow)
	g.v.hedgeBudget.tokens.Store(hedgeBurst * hedgeShare)
	g.v.groups.get(0).readCount.Store(rotateEvery - 1)
	g.prefer(k)
	g.extendLease()
	for range rotateEvery - 1 {
		g.wantBytes(0, p)
	}
	for i, n := range s.nodes {
		if reads := n.daemon.Counters().Reads.Load(); (reads > 0) != (i == k) {
			t.Errorf("node %d served %d reads, with node %d preferred", i, reads, k)
		}
	}
}
