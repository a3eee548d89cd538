package volume

import (
	"math/bits"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/volume/quorum"
)

// GroupHealth is a snapshot of one protection group, for metrics.
type GroupHealth struct {
	PG    block.PGIndex
	Phase pg.Phase
	// Held means that the group is open but writes must wait, because the members that accept
	// records are too few for a write quorum (B5).
	Held bool
	// Segments lists the members in order.
	Segments []SegmentHealth
}

// SegmentHealth is a snapshot of one segment of a group.
type SegmentHealth struct {
	ID   block.SegmentID
	Node block.NodeID
	pg.MemberStatus
}

// Health calls f for each placed group. The argument is reused for the next group. Health locks one
// group at a time, and holds no lock while f runs, so the snapshots are taken at different times.
func (v *Volume) Health(f func(*GroupHealth)) {
	var h GroupHealth
	v.groups.each(func(g *group) {
		if g.health(&h) {
			f(&h)
		}
	})
}

func (g *group) health(h *GroupHealth) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.gone {
		return false
	}
	h.PG, h.Phase, h.Segments = g.index, g.mu.machine.Phase(), h.Segments[:0]
	var streaming quorum.Votes
	r := g.membership.Load()
	for i, s := range r.members {
		if s.ID.IsZero() {
			continue
		}
		st := g.mu.machine.Member(quorum.Member(i))
		if st.State == pg.Streaming {
			streaming = streaming.Add(quorum.Member(i))
		}
		h.Segments = append(h.Segments, SegmentHealth{ID: s.ID, Node: s.Node, MemberStatus: st})
	}
	h.Held = h.Phase == pg.Open && !r.quorum.Writes(streaming)
	return true
}

// PendingBytes returns the bytes that are admitted but not yet completed (R10).
func (v *Volume) PendingBytes() block.ByteCount {
	return block.ByteCount(max(v.pending.used.Load(), 0))
}

// incompleteGroups returns the groups that have incomplete copies, for the lease renewal. The metadata
// service replaces a copy only if enough others are complete, and only the gateway knows which are.
func (v *Volume) incompleteGroups() *metadata.Lacking {
	l := &metadata.Lacking{}
	var without []metadata.GroupLack // groups that lack only the copies of a dropped zone
	v.groups.each(func(g *group) {
		switch lack, out := g.incompleteCopies(); lack.Copies {
		case 0:
		case out:
			without = append(without, metadata.GroupLack{PG: g.index, Lack: lack})
		default:
			l.Groups = append(l.Groups, metadata.GroupLack{PG: g.index, Lack: lack})
		}
	})
	l.Groups, l.More = worstGroups(l.Groups, without, metadata.MaxLacking)
	return l
}

// worstGroups returns at most most groups, those with the most incomplete copies first. The groups in
// without lack only the copies of a lost zone that they have stopped using (R29). They come last, so
// that they do not crowd out groups that need action.
func worstGroups(groups, without []metadata.GroupLack, most int) (_ []metadata.GroupLack, more bool) {
	if len(groups) > most {
		slices.SortStableFunc(groups, func(a, b metadata.GroupLack) int { return bits.OnesCount32(b.Copies) - bits.OnesCount32(a.Copies) })
	}
	groups = append(groups, without...)
	return groups[:min(len(groups), most)], len(groups) > most
}

// joinGrace is the grace period after a group is opened or placed. During it, incomplete copies are
// expected, because they join one after the other.
const joinGrace = 3 * time.Second

// incompleteCopies returns the group's incomplete copies: all of them until the group is open. out is a
// bit mask of the copies that the group runs without, because their zone was lost (R29).
func (g *group) incompleteCopies() (l metadata.Lack, out uint32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r := g.membership.Load()
	for i := range r.cfg.Segments {
		if r.cfg.Out(i) {
			out |= 1 << i
		}
	}
	l = metadata.Lack{Membership: r.cfg.Membership, Copies: 1<<len(r.cfg.Segments) - 1, Opening: g.v.now()-g.openedAt < joinGrace}
	if g.mu.gone || g.mu.machine.Phase() != pg.Open {
		return l, out
	}
	for m, s := range r.members {
		if s.ID.IsZero() || !s.Hydrated {
			continue
		}
		if g.mu.machine.Member(quorum.Member(m)).Complete() {
			l.Copies &^= 1 << slices.IndexFunc(r.cfg.Segments, func(o metadata.Segment) bool { return o.ID == s.ID })
		}
	}
	return l, out
}

// reachability returns the gateway's report on which nodes it can reach (H7, L6). Missed lists
// every node that a group needs and whose link is stalled or cannot be dialed. Reached lists the
// nodes that the metadata leader has asked about and that have answered recently. An open
// connection alone is no evidence either way.
func (p *Pool) reachability() (r metadata.Reached) {
	var asked, unasked []block.NodeID
	if a := p.asked.Load(); a != nil {
		asked = *a
	}
	for _, l := range p.all() {
		switch o, isAsked := l.out.Load(), slices.Contains(asked, l.node); {
		case !l.used(): // it is neither pinged nor dialed
		case o != nil && !o.deadline.stalled():
			if isAsked && o.deadline.answering() {
				r.Reached = append(r.Reached, l.node)
			}
		case isAsked:
			r.Missed = append(r.Missed, l.node)
		case o != nil || l.unreachable.Load():
			unasked = append(unasked, l.node)
		}
	}
	// The order of the links is random, so nodes that do not fit appear in later reports.
	room := max(metadata.MaxAsked-len(r.Reached)-len(r.Missed), 0)
	r.Missed = append(r.Missed, unasked[:min(len(unasked), room)]...)
	return r
}

var segmentStates = map[pg.State]metadata.SegmentState{
	pg.Unreachable: metadata.Unreachable,
	pg.Joining:     metadata.CatchingUp,
	pg.Streaming:   metadata.Streaming,
	pg.Lagging:     metadata.Lagging,
	pg.CatchingUp:  metadata.CatchingUp,
	pg.Refusing:    metadata.Unreachable,
	pg.Full:        metadata.Full,
}

// Unhealthy returns the segments that are not streaming and complete, up to metadata.MaxUnhealthy.
// It skips new groups, whose segments have yet to join.
func (v *Volume) Unhealthy() []metadata.SegmentHealth {
	all, _ := v.unhealthy()
	return all
}

// unhealthy is like Unhealthy, but also returns the node and boot number of each daemon whose disk
// was rolled back (D6).
func (v *Volume) unhealthy() (out []metadata.SegmentHealth, wentBack []metadata.NodeStart) {
	v.groups.each(func(g *group) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.mu.gone || g.mu.machine.Phase() == pg.Idle {
			return
		}
		r := g.membership.Load()
		for i, s := range r.members {
			if s.ID.IsZero() {
				continue
			}
			st := g.mu.machine.Member(quorum.Member(i))
			if st.WentBack {
				start := metadata.NodeStart{Node: s.Node, Boot: block.Boot(r.links[i].boot.Load())}
				if !slices.Contains(wentBack, start) && len(wentBack) < metadata.MaxNodes {
					wentBack = append(wentBack, start)
				}
			}
			if st.Complete() || v.now()-g.openedAt < joinGrace || len(out) >= metadata.MaxUnhealthy {
				continue
			}
			out = append(out, metadata.SegmentHealth{PG: g.index, Segment: s.ID, State: segmentStates[st.State],
				SCL: st.SCL, Lag: st.Lag, ETA: metadata.ETAUnknown})
		}
	})
	return out, wentBack
}
