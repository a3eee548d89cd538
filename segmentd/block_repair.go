package segmentd

import (
	"context"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/wire"
)

// repairBatch limits the blocks of one segment that are repaired in a round.
const repairBatch = 64

// repair repairs blocks that are known to be damaged, by fetching them from peers (rule S2). Gateways
// repair the blocks that they read; this covers all the others.
func (c *scrubber) repair() {
	c.lastRepair = c.s.clock.Now()
	c.rounds++
	if c.s.Failed() != nil {
		return
	}
	for _, h := range c.s.segments.all() {
		if c.s.ctx.Err() != nil {
			return
		}
		if bad := h.log.Bad(); len(bad) > 0 {
			c.repairSegment(h, repairBatchFor(bad, c.rounds))
		}
	}
}

// repairBatchFor returns the batch of bad blocks to try in the given round. The batches rotate, because some
// blocks may not be available from any peer.
func repairBatchFor(bad []logstore.BadBlock, round int) []logstore.BadBlock {
	if len(bad) <= repairBatch {
		return bad
	}
	from := round % ((len(bad) + repairBatch - 1) / repairBatch) * repairBatch
	return bad[from:min(from+repairBatch, len(bad))]
}

// repairSegment asks each peer in turn for the bad blocks, until all are repaired.
func (c *scrubber) repairSegment(h *replica, bad []logstore.BadBlock) {
	s := c.s
	ref := h.ref()
	ctx, cancel := context.WithTimeout(s.ctx, callTimeout)
	defer cancel()
	peers, err := s.cfg.Registry.Peers(ctx, ref.Volume, ref.PG)
	if err != nil {
		s.log.Warn("cannot repair damaged blocks yet: looking up the other copies failed", "segment", ref.Segment, "blocks", len(bad), "err", err)
		return
	}
	for _, p := range peers {
		if p.Segment == ref.Segment || p.Address == "" || len(bad) == 0 {
			continue
		}
		if bad, err = c.repairFrom(h, p, bad); err != nil {
			s.log.Info("cannot repair damaged blocks from a peer", "segment", ref.Segment, "peer", p.Node, "left", len(bad), "err", err)
		}
	}
	if len(bad) > 0 {
		s.log.Warn("cannot repair damaged blocks yet: no reachable copy has them intact", "segment", ref.Segment, "pg", ref.PG, "blocks",
			len(bad), "first", bad[0].Block)
	}
}

// repairFrom repairs the blocks that one peer has intact, and returns the rest.
func (c *scrubber) repairFrom(h *replica, from wireclient.Peer, bad []logstore.BadBlock) ([]logstore.BadBlock, error) {
	s := c.s
	p, err := s.dialPeer(from, h.identity())
	if err != nil {
		return bad, err
	}
	defer p.Close()
	stands, err := p.Standing(p.Place())
	if err != nil {
		return bad, err
	}
	p.Quote(&stands[0])
	left := bad[:0:0]
	for i, b := range bad {
		repair, err := h.log.BeginRepair(b.Block)
		if block.KindOf(err) == block.NotFound { // trimmed meanwhile
			continue
		}
		if err != nil {
			return append(left, bad[i:]...), err
		}
		span := repair.Span()
		payload, seal, err := p.Version(b.Block, span.Since, span.At)
		if kind := block.KindOf(err); kind == block.NotFound || kind == block.Corrupt { // the peer may still have the next block
			left = append(left, b)
			continue
		}
		if err != nil {
			return append(left, bad[i:]...), err
		}
		switch err := repair.Finish(payload, seal); block.KindOf(err) {
		case block.NotFound: // overwritten or repaired meanwhile
		case block.Mismatch:
			left = append(left, b)
		case block.Unknown:
			s.counters.Mended.Add(1)
			s.log.Info("repaired a damaged block from a peer", "segment", h.log.ID(), "block", b.Block, "peer", from.Node)
		default:
			return append(left, bad[i:]...), err
		}
	}
	return left, nil
}

// identity returns the segment's identity, with its current epochs.
func (h *replica) identity() wire.Identity {
	h.mu.Lock()
	defer h.mu.Unlock()
	m := h.mu.core.Meta()
	return wire.Identity{Cluster: m.Cluster, Volume: m.Volume, Segment: h.log.ID(), PG: m.PG, Epoch: h.mu.core.Promised(), Member: m.Member}
}
