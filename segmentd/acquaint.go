package segmentd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/segmentd/contact"
	"github.com/sextantdisk/sextant/segmentd/pull"
)

// peersFor is how long an answer of the metadata service about a segment's peers is good.
const peersFor = 5 * time.Minute

// acquainted is what is known of a segment's peers.
type acquainted struct {
	peers []contact.Peer
	at    time.Time // when they were asked for; zero: ask in the next round
	stale bool      // one did not answer while the segment was not compared yet: ask again
	watch pull.Watch
}

// due is a segment whose peers are to be asked for.
type due struct {
	h   *hosted
	ref SegmentRef
	a   *acquainted
}

// acquaint asks the metadata service for the peers of segments that are due. One call
// answers for neighbouring groups of a volume. It makes a bounded number of calls.
func (g *gossiper) acquaint(list []due, calls int) {
	for ; len(list) > 0 && calls > 0; calls-- {
		n, err := g.lookUp(list)
		if errors.Is(err, block.Unavailable) {
			return // it would not answer for the others either
		}
		list = list[n:]
	}
}

// due lists the segments whose peers are not known, or were asked for long ago, in the
// order in which they are asked for.
func (g *gossiper) due(all []*hosted) []due {
	now := g.s.clock.Now()
	var list []due
	for _, h := range all {
		ref := h.ref()
		a := g.known[ref.Segment]
		if a == nil {
			a = &acquainted{}
			g.known[ref.Segment] = a
		}
		if !h.catching.Load() && (a.at.IsZero() || a.stale || now.Sub(a.at) >= peersFor) {
			list = append(list, due{h, ref, a})
		}
	}
	slices.SortFunc(list, byTurn)
	return list
}

// byTurn puts segments first whose peers are not known, so that a new one does not wait for
// all others, and then neighbouring groups of a volume side by side.
func byTurn(x, y due) int {
	if unknown := x.a.at.IsZero(); unknown != y.a.at.IsZero() {
		if unknown {
			return -1
		}
		return 1
	}
	return cmp.Or(slices.Compare(x.ref.Volume[:], y.ref.Volume[:]), cmp.Compare(x.ref.PG, y.ref.PG))
}

// lookUp asks for the peers of the first segment, and of those behind it that the answer
// covers, too. It returns how many these are.
func (g *gossiper) lookUp(list []due) (n int, err error) {
	first := list[0].ref
	last := first.PG
	for _, d := range list {
		if d.ref.Volume != first.Volume || d.ref.PG < last {
			break
		}
		last = d.ref.PG
	}
	ctx, cancel := context.WithTimeout(g.s.ctx, callTimeout)
	groups, upTo, err := g.s.cfg.Registry.PeersWithin(ctx, first.Volume, first.PG, last)
	cancel()
	if err != nil {
		g.s.log.Debug("cannot learn where the other copies are", "volume", first.Volume, "group", first.PG, "err", err)
		if errors.Is(err, block.NotFound) {
			upTo = last // where there is no volume there are no groups
		}
	}
	for ; n < len(list); n++ {
		d := list[n]
		if n > 0 && (d.ref.Volume != first.Volume || d.ref.PG < first.PG || d.ref.PG > upTo) {
			break
		}
		g.meet(d, groups[d.ref.PG], err)
	}
	return n, err
}

// meet notes the copies of a segment's group.
func (g *gossiper) meet(d due, copies []contact.Peer, err error) {
	if err == nil {
		d.a.peers = d.a.peers[:0]
		for _, p := range copies {
			if p.Segment != d.ref.Segment && p.Address != "" {
				d.a.peers = append(d.a.peers, p)
			}
		}
	}
	if errors.Is(err, block.NotFound) || err == nil && len(d.a.peers) == 0 {
		d.h.compared.Store(true) // nobody's any more, or the only copy
	}
	d.a.at, d.a.stale = g.s.clock.Now(), false
	if len(d.a.peers) == 0 && len(copies) != 1 {
		d.a.at = time.Time{} // perhaps next time
	}
}
