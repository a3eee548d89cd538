package segmentd

import (
	"cmp"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/segmentd/pull"
	"github.com/sextantdisk/sextant/wire"
)

// TestR22RateYieldsToGateways checks that the rate is highest on an idle disk, and drops under
// load, but never to zero. Records are always fetched faster than they are written.
func TestR22RateYieldsToGateways(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ load, leaves, records block.ByteCount }{
		{0, idleRate, idleRate},
		{block.MiB, maxLoadedRate - 16*block.MiB, maxLoadedRate - 16*block.MiB},
		{3 * block.MiB, maxLoadedRate - 48*block.MiB, maxLoadedRate - 48*block.MiB},
		{10 * block.MiB, maxLoadedRate - 160*block.MiB, maxLoadedRate - 160*block.MiB},
		{40 * block.MiB, defaultMinRate, 120 * block.MiB},
		{block.GiB, defaultMinRate, 3 * block.GiB},
	} {
		leaves, records := rateFor(leafTraffic, c.load, defaultMinRate, idleRate), rateFor(recordTraffic, c.load, defaultMinRate, idleRate)
		if leaves != c.leaves || records != c.records {
			t.Errorf("load %v: leaves at %v, records at %v; want %v and %v", c.load, leaves, records, c.leaves, c.records)
		}
	}
}

// TestR22RateIsBounded checks that the cluster's setting caps the rate, but that a lagging segment
// can still outpace its gateway.
func TestR22RateIsBounded(t *testing.T) {
	t.Parallel()
	const maxRate = 100 * block.MiB
	for _, c := range []struct{ load, leaves, records block.ByteCount }{
		{0, maxRate, maxRate},
		{3 * block.MiB, maxRate, maxRate},
		{12 * block.MiB, maxLoadedRate - 192*block.MiB, maxLoadedRate - 192*block.MiB},
		{block.GiB, defaultMinRate, 3 * block.GiB},
	} {
		leaves, records := rateFor(leafTraffic, c.load, defaultMinRate, maxRate), rateFor(recordTraffic, c.load, defaultMinRate, maxRate)
		if leaves != c.leaves || records != c.records {
			t.Errorf("load %v: leaves at %v, records at %v; want %v and %v", c.load, leaves, records, c.leaves, c.records)
		}
	}
}

// rebuild describes the copying of a segment from peers, while clients load all their disks.
type rebuild struct {
	size, load   block.ByteCount
	donors       int
	least, limit block.ByteCount // the settings, or 0
	disk         block.ByteCount // bytes per second that the receiver can write
}

// rate returns the bytes per second at which the real throttles let the segment through, on a fake
// clock. The donors take turns, and work at the same time as the receiver, so the slowest decides.
func (r rebuild) rate() block.ByteCount {
	through := func(n, step block.ByteCount) time.Duration {
		began := time.Unix(1, 0)
		clk := clock.NewFake(began)
		th := throttle{clock: clk, served: func() block.ByteCount {
			return block.ByteCount(float64(r.load) * clk.Now().Sub(began).Seconds())
		}}
		th.least.Store(uint64(r.least))
		th.limit.Store(uint64(r.limit))
		th.sampleLoad()
		clk.Advance(loadEvery)
		for ; n > 0; n -= min(n, step) {
			clk.Advance(th.take(leafTraffic, step, r.size))
		}
		return clk.Now().Sub(began) - loadEvery
	}
	took := max(through(r.size, wire.LeafBytes), through(r.size/block.ByteCount(r.donors), minBurst))
	return min(cmp.Or(r.disk, idleRate), block.ByteCount(float64(r.size)/max(took.Seconds(), 1e-3)))
}

const fullSegment = 10 * block.GiB

// TestR22ASegmentIsHydratedInTime checks that, under any load and setting and from any number of
// peers, a segment is hydrated before the logs from which it must continue are discarded.
func TestR22ASegmentIsHydratedInTime(t *testing.T) {
	t.Parallel()
	for donors := 1; donors <= pull.MaxDonors; donors++ {
		for _, size := range []block.ByteCount{block.GiB, fullSegment} {
			rate := rebuild{size: size, load: block.GiB, donors: donors, limit: defaultMinRate}.rate()
			if rate < defaultMinRate || size/rate > hydrateWithin {
				t.Errorf("%v from %d donors: %v/s", size, donors, rate)
			}
		}
	}
}

// TestR22ConcurrentCopiesAreHydratedInTime checks that segments that are filled together do not share
// the minimum rate of one.
func TestR22ConcurrentCopiesAreHydratedInTime(t *testing.T) {
	t.Parallel()
	var x peerTraffic
	var pulls [2]pullProgress
	for range 3 { // every event of a pull updates its progress
		for i := range pulls {
			x.setTotal(&pulls[i], int(fullSegment/wire.LeafBytes))
		}
	}
	rate := rebuild{size: x.passBytes(), load: 100e6, donors: pull.MaxDonors}.rate()
	if each := rate / block.ByteCount(len(pulls)); fullSegment/each > hydrateWithin {
		t.Errorf("each segment is copied at %v/s", each)
	}
	if x.setTotal(&pulls[0], 0); x.passBytes() != fullSegment {
		t.Errorf("one pull has ended, and the rate is set for %v", x.passBytes())
	}
}

// TestR22MinimumRateHoldsUnderAnyLoad checks the setting min-repair-rate, which repair-rate caps.
func TestR22MinimumRateHoldsUnderAnyLoad(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ least, limit, want block.ByteCount }{
		{0, 0, fullSegment / hydrateWithin},
		{100 * block.MiB, 0, 100 * block.MiB},
		{2 * maxLoadedRate, 0, 2 * maxLoadedRate},
		{block.GiB, 100 * block.MiB, 100 * block.MiB},
	} {
		got := rebuild{size: fullSegment, load: 100e6, donors: 2, least: c.least, limit: c.limit}.rate()
		if got < c.want || got > c.want*101/100 {
			t.Errorf("with a minimum of %v and a limit of %v: %v/s, want %v/s", c.least, c.limit, got, c.want)
		}
	}
}

// TestR22LoadFades checks that a gateway that pauses briefly does not count as idle.
func TestR22LoadFades(t *testing.T) {
	t.Parallel()
	load := estimateLoad(0, 4*block.MiB, loadEvery)
	if load != 40*block.MiB {
		t.Fatalf("load %v", load)
	}
	for range 5 {
		load = estimateLoad(load, 0, loadEvery)
	}
	if load < 19*block.MiB || load > 20*block.MiB {
		t.Errorf("load %v half a second later", load)
	}
	for range 60 {
		load = estimateLoad(load, 0, loadEvery)
	}
	if load != 0 {
		t.Errorf("load %v six seconds later", load)
	}
}

// TestR22ThrottleKeepsTheRate checks that the throughput matches the rate, and that even the first
// transfer takes the load into account.
func TestR22ThrottleKeepsTheRate(t *testing.T) {
	t.Parallel()
	clk := clock.NewFake(time.Unix(1, 0))
	served := block.ByteCount(0)
	th := throttle{clock: clk, served: func() block.ByteCount { return served }}
	th.sampleLoad()
	for range 10 { // a gateway writes 100 MiB a second
		clk.Advance(loadEvery)
		served += 10 * block.MiB
		th.sampleLoad()
	}
	taken, waited := block.ByteCount(0), time.Duration(0)
	for waited < 10*time.Second {
		d := th.take(leafTraffic, pageBytes, 0)
		clk.Advance(d)
		waited += d
		served += block.ByteCount(float64(100*block.MiB) * d.Seconds())
		taken += pageBytes
	}
	if !th.loaded() {
		t.Error("100 MiB a second are no load")
	}
	if want := 10 * defaultMinRate; taken < want || taken > want+minBurst+2*pageBytes {
		t.Errorf("%v taken in %v, want %v", taken, waited, want)
	}
	th.sampleLoad()
	for range 80 { // the gateway goes idle
		clk.Advance(loadEvery)
		th.sampleLoad()
	}
	if th.loaded() {
		t.Error("load is reported on an idle disk")
	}
	for range 100 {
		if d := th.take(leafTraffic, pageBytes, 0); d != 0 {
			t.Fatalf("on an idle disk 1 MiB waits for %v", d)
		}
	}
}

// flushes is an Observer that calls a function at each flush of the log, before any waiter learns
// of the flush.
type flushes struct {
	then func()
	n    atomic.Int64
}

func (f *flushes) Flushed(int, block.ByteCount, time.Duration) {
	f.n.Add(1)
	f.then()
}
func (*flushes) Corrupt(logstore.Damage) {}
func (*flushes) Failed(error)            {}

// TestR22PeerTrafficIsNotLoad checks that leaves and records from peers do not count as
// gateway writes. Otherwise a pull would throttle itself.
func TestR22PeerTrafficIsNotLoad(t *testing.T) {
	t.Parallel()
	donor := copyOn(t, memfs.New(0), 10)
	donor.write(1, 300) // more than can arrive as records before all peers are known
	donor.write(301, 2) // not settled, so they arrive as records
	d := prepare(t, memfs.New(0))
	d.cfg.Clock, d.cfg.Store.Clock = clock.Real(), clock.Real()
	var server atomic.Pointer[Server]
	var load atomic.Uint64
	f := &flushes{}
	f.then = func() {
		if s := server.Load(); s != nil {
			load.Store(max(load.Load(), uint64(s.peerTraffic.served())))
		}
	}
	d.cfg.Store.Observer = f
	c := joined(t, d.start(), 4)
	before := c.Server.peerTraffic.served() // the segment's configuration record
	server.Store(d.Server)
	if a := c.pulledFrom(lsn(1, 302), donor); a.SCL != lsn(1, 302) {
		t.Fatalf("SCL %v", a.SCL)
	}
	n := c.Counters()
	if n.HydratedBytes.Load() == 0 || n.CaughtUpBytes.Load() == 0 || f.n.Load() == 0 || load.Load() != uint64(before) {
		t.Errorf("%d bytes came in leaves, %d in records, in %d flushes; %d bytes of it counted as load",
			n.HydratedBytes.Load(), n.CaughtUpBytes.Load(), f.n.Load(), load.Load()-uint64(before))
	}
}

// TestR22SparseLeavesCostWhatIsSent checks both ends of a hydration. Their clocks stand still, so
// the buckets show what was charged.
func TestR22SparseLeavesCostWhatIsSent(t *testing.T) {
	t.Parallel()
	const leaves, rate = 8, idleRate
	donor, c := joined(t, daemonOn(t, memfs.New(0)), 10), joined(t, daemonOn(t, memfs.New(0)), 4)
	donor.write(1, 20)
	throttles := map[string]*throttle{"sender": &donor.Server.peerTraffic.outbound, "receiver": &c.Server.peerTraffic.inbound}
	for _, th := range throttles {
		th.least.Store(uint64(rate))
	}
	c.reg.set(func() { c.reg.peers, c.reg.noGossip = peersOf(donor), true })
	h, _ := c.Server.segments.find(c.id)
	c.Server.peerTraffic.queuePull(h, lsn(1, 20))
	eventually(t, "the pull ends", func() bool { return !h.awaitsPull() })
	sameDigests(t, lsn(1, 20), c, donor)
	sent, least := block.ByteCount(c.Counters().HydratedBytes.Load()), leaves*takeCost(wire.LeafBlocks, 0)
	for name, th := range throttles {
		th.mu.Lock()
		cost := rate/burstDivisor - block.ByteCount(th.mu.tokens[leafTraffic])
		th.mu.Unlock()
		if cost <= least || cost > least+sent {
			t.Errorf("the %s was charged %v for %v in %d leaves", name, cost, sent, leaves)
		}
	}
}

// TestR22SenderAllowsAMinimumForEachPull checks that a busy sender does not divide the minimum rate of
// one segment among all the pulls that it serves.
func TestR22SenderAllowsAMinimumForEachPull(t *testing.T) {
	t.Parallel()
	const size = 8 * wire.LeafBytes
	donor := joined(t, daemonOn(t, memfs.New(0)), 10)
	donor.write(1, 20)
	x := &donor.Server.peerTraffic
	h, _ := donor.Server.segments.find(donor.id)
	eventually(t, "the writes are settled", func() bool { return h.log.Extent() == size })
	x.outbound.limit.Store(1)
	pulls := []*caller{donor.daemon.dial(), donor.daemon.dial(), donor.daemon.dial()}
	for i, c := range pulls {
		m := &x.outbound.mu
		m.Lock()
		m.tokens[leafTraffic], m.at[leafTraffic] = 0, x.outbound.clock.Now().Add(-time.Second)
		m.Unlock()
		c.send((&wire.Take{Identity: donor.ident(), Count: 1}).Append(nil, 1))
		c.next()
		m.Lock()
		left := block.ByteCount(m.tokens[leafTraffic])
		m.Unlock()
		if want := block.ByteCount(i+1) * size / hydrateWithin; left > want || left < want-block.Size {
			t.Errorf("with %d pulls, %v are left of one second's %v", i+1, left, want)
		}
	}
	for _, c := range pulls {
		c.nc.Close()
	}
	eventually(t, "ended pulls no longer count", func() bool { return x.giving.Load() == 0 })
}
