package segmentd

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/segmentd/pull"
)

// TestR22RateYieldsToGateways checks that the rate is highest on an idle disk, and drops under
// load, but never to zero. Records are always fetched faster than they are written.
func TestR22RateYieldsToGateways(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ load, leaves, records block.ByteCount }{
		{0, idleRate, idleRate},
		{block.MiB, maxLoadedRate - 64*block.MiB, maxLoadedRate - 16*block.MiB},
		{3 * block.MiB, maxLoadedRate - 192*block.MiB, maxLoadedRate - 48*block.MiB},
		{10 * block.MiB, minReceiveRate, maxLoadedRate - 160*block.MiB},
		{40 * block.MiB, minReceiveRate, 120 * block.MiB},
		{block.GiB, minReceiveRate, 3 * block.GiB},
	} {
		leaves, records := rateFor(leafTraffic, c.load, minReceiveRate, idleRate), rateFor(recordTraffic, c.load, minReceiveRate, idleRate)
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
		{3 * block.MiB, maxLoadedRate - 192*block.MiB, maxRate},
		{block.GiB, minReceiveRate, 3 * block.GiB},
	} {
		leaves, records := rateFor(leafTraffic, c.load, minReceiveRate, maxRate), rateFor(recordTraffic, c.load, minReceiveRate, maxRate)
		if leaves != c.leaves || records != c.records {
			t.Errorf("load %v: leaves at %v, records at %v; want %v and %v", c.load, leaves, records, c.leaves, c.records)
		}
	}
}

// TestR22ASegmentIsHydratedInTime checks that, under any load and setting, a full segment is
// hydrated before the logs from which it must continue are discarded.
func TestR22ASegmentIsHydratedInTime(t *testing.T) {
	t.Parallel()
	const full = 10 * block.GiB
	for _, size := range []block.ByteCount{0, block.GiB, full} {
		give, take := rateFor(leafTraffic, block.GiB, minSendRateFor(size), minReceiveRate), rateFor(leafTraffic, block.GiB, minReceiveRateFor(size), minReceiveRate)
		if give < minSendRate || take < minReceiveRate {
			t.Errorf("%v: given at %v, taken at %v", size, give, take)
		}
		const maxRate = 5 * 60
		if size/(give*pull.MaxDonors) > maxRate || size/take > maxRate {
			t.Errorf("%v: given at %v by each of %d, taken at %v: that takes longer than logs are kept", size, give, pull.MaxDonors, take)
		}
	}
	if minSendRateFor(block.GiB) != minSendRate {
		t.Errorf("1 GiB is given at %v", minSendRateFor(block.GiB))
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
		d := th.take(leafTraffic, pageBytes, minSendRate)
		clk.Advance(d)
		waited += d
		served += block.ByteCount(float64(100*block.MiB) * d.Seconds())
		taken += pageBytes
	}
	if !th.loaded() {
		t.Error("100 MiB a second are no load")
	}
	if want := 10 * minSendRate; taken < want || taken > want+minBurst+2*pageBytes {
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
		if d := th.take(leafTraffic, pageBytes, minSendRate); d != 0 {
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
