package segmentd

import (
	"cmp"
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/wire"
)

// Rate limits for traffic between daemons, in bytes per second. Receivers and senders each enforce
// their own limit, so that a new copy on an idle disk cannot slow down the busy peers that it
// copies from.
const (
	// idleRate is the limit without gateway load, and maxLoadedRate the highest limit with it.
	idleRate      = 2 * block.GiB
	maxLoadedRate = 256 * block.MiB
	// Repair traffic yields to clients. For each byte per second that gateways read or write, the limit
	// drops by yield, so it reaches its minimum at a load of about 15 MB/s. The factor is large because
	// a gateway that repair traffic slows down would otherwise look like a light load.
	yield = 16
	// defaultMinRate applies until the metadata service sends the setting min-repair-rate.
	defaultMinRate = 16 * block.MiB
	// The minimum is raised if necessary to copy each segment within hydrateWithin: to 43 MiB/s for
	// every 10 GiB that a daemon is receiving. The writes made during the copy must then be fetched from
	// a peer's log, which keeps them for only 5 minutes, if space allows. A sender does not know how many
	// others share the work, so it allows the rate of a whole segment for each pull that it serves, and each
	// receiver limits its own total.
	hydrateWithin = 4 * 60 // seconds
	// catchUpPercent is the minimum rate for fetching records, as a percentage of the gateways' load.
	// A lagging segment catches up only if it fetches faster than the gateway writes. Two lagging
	// copies may fetch from the same peer, and then get 150% each.
	catchUpPercent = 300
	// The token bucket holds 1/burstDivisor seconds of tokens, but at least minBurst, which is what
	// a peer sends in one reply.
	burstDivisor = 8
	minBurst     = block.ByteCount(leafPart) * block.Size
	// A TAKE costs at least 1/sparseDivisor of the range that it covers. At 16 MiB/s, that limits a
	// rebuild of nearly empty leaves to 1,024 requests a second.
	sparseDivisor = 16
	// loadEvery is the sampling interval of the load. loadHalfLife is the half-life of the load
	// estimate when gateways pause. An estimate below negligibleLoad counts as zero.
	loadEvery      = 100 * time.Millisecond
	loadHalfLife   = 500 * time.Millisecond
	negligibleLoad = 64 * block.KiB
)

type traffic uint8

const (
	leafTraffic   traffic = iota // a segment's entire contents; may take long
	recordTraffic                // recent writes; must keep up
	trafficClasses
)

// rateFor returns the rate limit for peer traffic of class t while gateways read and write load
// bytes per second. It lies between minRate and maxRate, except that the limit for fetching records
// may exceed maxRate, so that a lagging copy can outpace new writes.
func rateFor(t traffic, load, minRate, maxRate block.ByteCount) block.ByteCount {
	rate := idleRate
	if load > 0 {
		rate = maxLoadedRate - min(maxLoadedRate, load*yield)
	}
	rate = max(min(rate, maxRate), minRate)
	if t == recordTraffic {
		rate = max(rate, load*catchUpPercent/100)
	}
	return rate
}

// takeCost returns the tokens for a TAKE of n blocks whose reply has the given payload.
func takeCost(n block.Count, payload block.ByteCount) block.ByteCount {
	return max(payload, block.ByteCount(n)*block.Size/sparseDivisor)
}

// estimateLoad returns the new load estimate, given the previous one and the bytes served in the last
// interval. The previous estimate decays gradually, so that a gateway that pauses briefly, perhaps
// because of repair traffic, is not taken to be idle.
func estimateLoad(was, bytes block.ByteCount, in time.Duration) block.ByteCount {
	faded := float64(was) * math.Exp2(-in.Seconds()/loadHalfLife.Seconds())
	if faded < float64(negligibleLoad) {
		faded = 0
	}
	return block.ByteCount(max(float64(bytes)/in.Seconds(), faded))
}

// throttle is a token bucket that limits a daemon's traffic with its peers, across all its
// segments. The higher the gateway load, the slower it refills.
type throttle struct {
	clock clock.Clock
	// served returns the total bytes that gateways have read from and written to this daemon.
	served func() block.ByteCount
	// least and limit are the settings min-repair-rate and repair-rate in bytes per second, or 0 if
	// they are not yet known.
	least, limit atomic.Uint64

	mu struct {
		sync.Mutex
		tokens [trafficClasses]float64 // in bytes; negative is a debt
		at     [trafficClasses]time.Time
		load   block.ByteCount // bytes per second
		looked time.Time
		served block.ByteCount
	}
}

// wait takes n tokens, and blocks until they are available. size is the number of bytes that must
// pass within hydrateWithin, or 0.
func (t *throttle) wait(ctx context.Context, what traffic, n, size block.ByteCount) error {
	if d := t.take(what, n, size); d > 0 && clock.Sleep(ctx, t.clock, d) {
		return nil
	}
	return ctx.Err()
}

// take takes n tokens and returns how long to wait for them.
func (t *throttle) take(what traffic, n, size block.ByteCount) time.Duration {
	now := t.clock.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	m := &t.mu
	t.sampleLoadLocked(now)
	maxRate := cmp.Or(block.ByteCount(t.limit.Load()), idleRate)
	minRate := max(min(cmp.Or(block.ByteCount(t.least.Load()), defaultMinRate), maxRate), size/hydrateWithin)
	rate := float64(rateFor(what, m.load, minRate, maxRate))
	have := m.tokens[what] + now.Sub(m.at[what]).Seconds()*rate
	m.tokens[what] = min(have, max(rate/burstDivisor, float64(minBurst))) - float64(n)
	m.at[what] = now
	return time.Duration(max(0, -m.tokens[what]/rate*float64(time.Second)))
}

// sampleLoad samples the load. It must be called periodically even without peer traffic, so that the next
// transfer starts with a current estimate.
func (t *throttle) sampleLoad() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sampleLoadLocked(t.clock.Now())
}

func (t *throttle) loaded() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.load > 0
}

func (t *throttle) sampleLoadLocked(now time.Time) {
	m := &t.mu
	since := now.Sub(m.looked)
	if since < loadEvery {
		return
	}
	served := t.served()
	if m.looked.IsZero() {
		m.served = served
	}
	m.load = estimateLoad(m.load, served-min(served, m.served), since)
	m.looked, m.served = now, served
}

// peerTraffic limits the data that all segments of this daemon exchange with their peers.
type peerTraffic struct {
	s         *Server
	pullSlots chan struct{} // semaphore with one token per running pull
	// gossipTurn is held by the only pull without a gateway that may wait for a slot. A gateway's pull
	// thus waits behind at most one of them, and they still cannot starve.
	gossipTurn chan struct{}
	inbound    throttle
	outbound   throttle
	fromPeers  atomic.Uint64 // bytes from peers that were enqueued in the log
	// passLeaves is the sum of pullProgress.total over the running pulls.
	passLeaves atomic.Int64
	// giving is the sum of conn.giving over the open connections, which share the outbound rate.
	giving atomic.Int64
}

// setTotal records the number of leaves in a pull's current copy pass.
func (x *peerTraffic) setTotal(f *pullProgress, leaves int) {
	x.passLeaves.Add(int64(leaves) - f.total.Swap(int64(leaves)))
}

// passBytes returns the total size of the copy passes in progress. They share the inbound rate, and
// each must end within hydrateWithin.
func (x *peerTraffic) passBytes() block.ByteCount {
	return block.ByteCount(x.passLeaves.Load()) * wire.LeafBytes
}

func (x *peerTraffic) init(s *Server) {
	x.s, x.pullSlots, x.gossipTurn = s, make(chan struct{}, maxCatchUps), make(chan struct{}, 1)
	x.inbound.clock, x.inbound.served = s.clock, x.served
	x.outbound.clock, x.outbound.served = s.clock, x.served
}

func (x *peerTraffic) setRepairRate(rate block.ByteCount) {
	x.inbound.limit.Store(uint64(rate))
	x.outbound.limit.Store(uint64(rate))
}

func (x *peerTraffic) setMinRepairRate(rate block.ByteCount) {
	x.inbound.least.Store(uint64(rate))
	x.outbound.least.Store(uint64(rate))
}

// served returns the bytes that gateways have read and written here since the daemon started. Data
// from peers is subtracted as soon as it is enqueued in the log. If it were subtracted only once
// durable, the data in flight would look like gateway load, and a pull would throttle itself.
func (x *peerTraffic) served() block.ByteCount {
	own := block.ByteCount(x.fromPeers.Load())
	written := x.s.disk.stats().ClientBytes
	return written - min(written, own) + block.ByteCount(x.s.counters.Reads.Load())*block.Size
}
