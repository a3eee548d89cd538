package volume

import (
	"math"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/batchwriter"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// routed is a scripted group whose read connections are all up and about equally fast.
type routed struct {
	*scripted
	links []*link
}

func newRouted(t *testing.T) routed {
	s := newScripted(t)
	links := s.membership.Load().links
	for i, l := range links {
		l.reads.out.Store(new(batchwriter.Writer)) // mark it as up; nothing is sent
		l.reads.ewma.Store(1000 + int64(i))
	}
	return routed{s, links}
}

// become gives the group another index.
func (r routed) become(i block.PGIndex) {
	ms := r.membership.Load()
	ms.cfg.Index = i
	ms.readOrder = ms.orderForReads("")
}

// choose returns the member that a read of n blocks would go to.
func (r routed) choose(n block.Count) (m quorum.Member, home bool) {
	o := &readOp{g: r.group, membership: r.membership.Load(), count: n}
	for i := range quorum.Member(6) {
		o.mu.candidates = o.mu.candidates.Add(i)
	}
	m, home, _ = o.chooseLocked()
	return m, home
}

func (r routed) want(n block.Count, want quorum.Member, when string) {
	r.t.Helper()
	r.readCount.Store(0)
	if m, _ := r.choose(n); m != want {
		r.t.Errorf("%s, a read of %d blocks goes to member %d, want %d", when, n, m, want)
	}
}

// TestR31TheHomeIsAskedUnlessItIsSlow checks that a group reads from its home, that groups have
// different homes, and that a home loses the reads if it is down or more than twice as slow as the
// best member.
func TestR31TheHomeIsAskedUnlessItIsSlow(t *testing.T) {
	t.Parallel()
	r := newRouted(t)
	for i := range 12 { // fewer than rotateEvery
		r.become(block.PGIndex(i))
		if m, home := r.choose(1); m != quorum.Member(i%6) || !home {
			t.Errorf("group %d is read from member %d, its home: %v", i, m, home)
		}
	}
	r.become(3)
	r.links[3].reads.ewma.Store(2500)
	for _, n := range []block.Count{1, wire.LongRead} {
		r.want(n, 4, "with a slow home")
	}
	r.links[4].reads.out.Store(nil)
	r.want(1, 5, "with the next member down")
}

// TestR31RotationReachesEveryMember checks that even a very slow member is measured again, and that
// a read sent by rotation is not flagged as Home.
func TestR31RotationReachesEveryMember(t *testing.T) {
	t.Parallel()
	r := newRouted(t)
	r.become(3)
	r.links[2].reads.ewma.Store(int64(time.Hour))
	var seen [6]int
	for i := 1; i <= 6*rotateEvery; i++ {
		m, home := r.choose(1)
		if turn := i%rotateEvery == 0; home == turn || home && m != 3 {
			t.Errorf("read %d goes to member %d, a turn: %v; flagged as the home: %v", i, m, turn, home)
		}
		seen[m]++
	}
	if want := [6]int{1, 1, 1, 6*rotateEvery - 5, 1, 1}; seen != want {
		t.Errorf("members were asked this often: %v, want %v", seen, want)
	}
}

// TestR31OnlyLongReadsLeaveABusyHome checks that short reads stay at a home with a deep queue, up to
// a limit, while long reads spread out.
func TestR31OnlyLongReadsLeaveABusyHome(t *testing.T) {
	t.Parallel()
	r := newRouted(t)
	r.links[0].reads.inFlight.Store(2)
	r.want(wire.LongRead, 1, "behind two reads")
	r.links[0].reads.inFlight.Store(2*wire.ReadBatch - 1)
	r.want(wire.LongRead-1, 0, "behind less than two batches")
	r.links[0].reads.inFlight.Store(2 * wire.ReadBatch)
	r.want(1, 1, "behind two batches")
}

// TestR31SilenceCountsOnlyWhileReadsWait checks that neither an idle home nor a single step of the
// watch makes the home seem slow.
func TestR31SilenceCountsOnlyWhileReadsWait(t *testing.T) {
	t.Parallel()
	r := newRouted(t)
	home := &r.links[0].reads
	home.lastProgress.Store(-int64(time.Hour))
	r.want(1, 0, "with an idle home")
	home.inFlight.Store(1)
	home.lastProgress.Store(-int64(maxWatchStep))
	r.want(1, 0, "one step after the home's last reply")
	home.lastProgress.Store(-int64(2 * maxWatchStep))
	r.want(1, 1, "two steps after the home's last reply")
}

// TestR31ReadsReturnAfterAStall checks that a few fast replies outweigh a long stall.
func TestR31ReadsReturnAfterAStall(t *testing.T) {
	t.Parallel()
	r := newRouted(t)
	home := &r.links[0].reads
	for range 32 {
		home.measureMean(10 * time.Millisecond)
	}
	r.want(1, 1, "after a stall")
	for range 20 {
		home.measureMean(1000)
	}
	r.want(1, 0, "after 20 fast replies")
}

func TestR31OrderOfMembers(t *testing.T) {
	t.Parallel()
	six := []quorum.Member{0, 1, 2, 3, 4, 5}
	for _, c := range []struct {
		name      string
		zones     string // one letter for each member, or - for a free number
		zone      block.Zone
		index     block.PGIndex
		set, want []quorum.Member
	}{
		{"no zone", "aabbcc", "", 2, six, []quorum.Member{2, 3, 4, 5, 0, 1}},
		{"a zone without copies", "aabbcc", "d", 2, six, []quorum.Member{2, 3, 4, 5, 0, 1}},
		{"an even group", "aabbcc", "b", 0, six, []quorum.Member{2, 3, 0, 1, 4, 5}},
		{"an odd group", "aabbcc", "b", 1, six, []quorum.Member{3, 2, 1, 4, 5, 0}},
		{"the zone is dropped", "aabbcc", "a", 0, six[2:], []quorum.Member{2, 3, 4, 5, 0, 1}},
		{"a copy is joining", "aabbcca", "a", 0, six, []quorum.Member{0, 1, 2, 3, 4, 5, 6}},
		{"a copy was replaced", "-abbcca", "a", 1, []quorum.Member{1, 2, 3, 4, 5, 6}, []quorum.Member{6, 1, 3, 4, 5, 2}},
	} {
		ms := &membership{
			cfg: metadata.PGConfig{Index: c.index}, quorum: &quorum.Config{Sets: []quorum.Set{{Members: c.set}}},
			members: make([]metadata.Segment, len(c.zones)), links: make([]*link, len(c.zones)),
		}
		for m, z := range c.zones {
			if z != '-' {
				ms.members[m].Zone, ms.links[m] = block.Zone(z), new(link)
			}
		}
		if got := ms.orderForReads(c.zone); !slices.Equal(got, c.want) {
			t.Errorf("%s: the order is %v, want %v", c.name, got, c.want)
		}
	}
}

// assumeLatency makes the gateway believe that all copies of group 0 take d for a read, and turns
// off hedging within the budget. It returns the copies' links.
func (g *gateway) assumeLatency(d time.Duration) []*link {
	g.t.Helper()
	links := g.v.groups.get(0).membership.Load().links
	for _, l := range links {
		l.reads.ewma.Store(int64(d))
	}
	g.v.hedgeBudget.tokens.Store(math.MinInt64 / 2)
	return links
}

// TestR31ShortReadsStayInTheGatewaysZone sends 32 short reads at a time to equally fast copies. One
// copy in the gateway's zone must serve them all, and another zone only once both copies are down.
func TestR31ShortReadsStayInTheGatewaysZone(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.meta.zones, s.zone = 3, "y" // nodes 1 and 4
	g := s.open()
	p := fill('a', block.Size)
	g.write(0, p)
	g.awaitComplete(0, all...)
	for k := range all {
		g.prefer(k) // waits until it can serve reads
	}
	const depth = 32
	for _, k := range []int{1, 4, 0} {
		links := g.assumeLatency(1000 * time.Hour)
		release := s.nodes[k].stallIO(faultfs.Read)
		var checks []func()
		for range depth {
			w, got := g.h.startRead(0, block.Size)
			checks = append(checks, func() {
				if err := w.err(t); err != nil || differ(got.Bytes(), p) >= 0 {
					t.Errorf("a read from node %d: %v, or other bytes", k, err)
				}
			})
		}
		eventually(t, "one copy to have all reads", func() bool { return links[k].reads.inFlight.Load() == depth })
		release()
		for _, check := range checks {
			check()
		}
		if k != 0 {
			s.nodes[k].kill()
			eventually(t, "the copy to be down", func() bool { return !links[k].reads.up() })
		}
	}
}

// TestR31SilentHomeIsLeft checks that one unanswered read is enough to steer later reads away from
// the home, without any hedge.
func TestR31SilentHomeIsLeft(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	p := fill('a', block.Size)
	g.write(0, p)
	g.awaitComplete(0, all...)
	for k := range all {
		g.prefer(k) // waits until it can serve reads
	}
	const latency = 10 * time.Millisecond
	home := &g.assumeLatency(latency)[0].reads
	release := s.nodes[0].stallIO(faultfs.Read)
	stuck, _ := g.h.startRead(0, block.Size)
	eventually(t, "the home to be silent", func() bool { return home.inFlight.Load() == 1 && home.silence() > 2*latency+maxWatchStep })
	g.wantBytes(0, p)
	if n := home.inFlight.Load(); n != 1 {
		t.Errorf("%d reads wait at the silent home, want only the first", n)
	}
	release()
	if err := stuck.err(t); err != nil {
		t.Error(err)
	}
}

// TestR31HedgedReadsAreMeasured checks that a reply counts toward its daemon's latency even if a
// hedge was faster.
func TestR31HedgedReadsAreMeasured(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	p := fill('a', block.Size)
	g.write(0, p)
	g.awaitComplete(0, all...)
	release := s.nodes[0].stallIO(faultfs.Read)
	home := g.prefer(0)
	g.v.hedgeBudget.tokens.Store(hedgeShare)
	g.wantBytes(0, p)
	release()
	eventually(t, "the late reply to be measured", func() bool { return home.ewma.Load() >= int64(minHedgeDelay/8) })
}

// TestReadAllocatesOnlyItsState checks that beginning a read allocates its readReq and its readOp, and
// nothing for the paths that it does not take.
func TestReadAllocatesOnlyItsState(t *testing.T) {
	r := newRouted(t)
	slots := make([]atomic.Pointer[group], 1)
	slots[0].Store(r.group)
	r.v.groups.slots.Store(&slots)
	r.v.groups.size.Store(uint64(block.MiB))
	r.v.info.Geometry = block.Geometry{Size: block.MiB, PGSize: block.MiB}
	h, w, buf := &Handle{v: r.v}, newTestWaiter(), slab.Get(block.Size)
	if n := testing.AllocsPerRun(1000, func() { h.Read(0, buf, w) }); n > 2 || r.v.counters.Reads.Load() == 0 {
		t.Errorf("%d reads began, with %v allocations each, want 2", r.v.counters.Reads.Load(), n)
	}
}
