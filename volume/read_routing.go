package volume

import (
	"math"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// rotateEvery is how often a group sends a read to the next member in rotation, however slow that
// member seems. Otherwise a member with one bad latency sample would never be measured again. Such
// reads meet a cold cache and may cross zones, so they must stay well below 1% to keep out of the
// p99.
const rotateEvery = 256

// orderForReads returns the members in the order in which a gateway in zone prefers to read from them
// (R31). The first, the group's home, gets most reads. Members in that zone come first, and the group's
// index decides among equals, so that different groups have different homes.
func (ms *membership) orderForReads(zone block.Zone) []quorum.Member {
	var near, far, rest []quorum.Member
	for i, l := range ms.links {
		switch m := quorum.Member(i); {
		case l == nil:
		case !slices.Contains(ms.quorum.Sets[0].Members, m): // it may still be catching up
			rest = append(rest, m)
		case zone != "" && ms.members[m].Zone == zone:
			near = append(near, m)
		default:
			far = append(far, m)
		}
	}
	rotated := func(all []quorum.Member) []quorum.Member {
		k := int(ms.cfg.Index) % max(len(all), 1)
		return slices.Concat(all[k:], all[:k])
	}
	return slices.Concat(rotated(near), rotated(far), rest)
}

// chooseLocked picks the copy to read from, among those not yet tried: the first in the group's order
// of preference that is expected to be at most twice as slow as the fastest (R31). That keeps hot data
// in one daemon's page cache, and lets its disk see reads in client order. home reports whether m is
// the first in that order.
func (o *readOp) chooseLocked() (m quorum.Member, home, ok bool) {
	var costs [quorum.MaxMembers]time.Duration
	var up quorum.Votes
	order, left, least := o.membership.readOrder, o.mu.candidates&^o.mu.tried, time.Duration(math.MaxInt64)
	for _, m := range order {
		if c := &o.membership.links[m].reads; left.Has(m) && c.up() {
			costs[m], up = c.cost(o.count), up.Add(m)
			least = min(least, costs[m])
		}
	}
	if turn := o.g.readCount.Add(1); turn%rotateEvery == 0 {
		if m := order[int(turn/rotateEvery)%len(order)]; up.Has(m) {
			return m, false, true
		}
	}
	for i, m := range order {
		if up.Has(m) && costs[m] <= 2*least {
			return m, i == 0, true
		}
	}
	return -1, false, false // no candidate is connected
}

// cost returns the expected latency of one more read of n blocks from this daemon. Long reads take
// turns for its disk and its link, but short ones are served in batches.
func (c *readConn) cost(n block.Count) time.Duration {
	latency, ahead := time.Duration(c.ewma.Load()), c.inFlight.Load()
	if ahead > 0 {
		// A daemon that has stopped replying yields no samples, so its silence counts instead. The
		// silence may be overstated by one interval of the check that measures it.
		latency = max(latency, c.silence()-maxWatchStep)
	}
	if n < wire.LongRead {
		ahead /= wire.ReadBatch
	}
	return latency * time.Duration(1+ahead)
}

// measureMean updates the smoothed mean latency. A mean that is far too high falls faster: a daemon
// that seems slow gets few reads (see rotateEvery), so one stall would otherwise leave it unused for
// long.
func (c *readConn) measureMean(took time.Duration) {
	mean, weight := c.ewma.Load(), int64(8)
	if int64(took) < mean/4 {
		weight = 2
	}
	c.ewma.Store(mean + (int64(took)-mean)/weight)
}
