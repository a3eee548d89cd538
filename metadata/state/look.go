package state

import (
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// Who looks at all groups sees them as sets of bits, for there may be millions, and commands wait meanwhile. Nothing
// is allocated for a group, and a look can be taken in parts.

// Seen is a group as it looks from marked nodes.
type Seen struct {
	PG         block.PGIndex
	Membership block.MembershipEpoch
	metadata.Copies
	// Reduced: the group goes on without a zone.
	Reduced bool
	// Marked are its copies on nodes with the first mark, and Noted those on others with the second one.
	Marked, Noted uint32
}

// Marks tell what is to be known of nodes. Those that came later have none.
type Marks struct {
	of            []mark   // by number
	zones         []uint16 // the same; nodes of one zone have the same
	marked, noted []uint32
}

type mark uint8

const (
	noMark mark = iota
	firstMark
	secondMark
)

func (m *Marks) on(number uint32) mark {
	if int(number) >= len(m.of) {
		return noMark
	}
	return m.of[number]
}

// zone is a number that nodes of one zone share; 0: the node came later.
func (m *Marks) zone(number uint32) uint16 {
	if int(number) >= len(m.zones) {
		return 0
	}
	return m.zones[number]
}

// Mark gives nodes one of two marks, or none; second may be nil.
func (ns *nodes) Mark(first, second func(block.NodeID) bool) Marks {
	m, zones := Marks{of: make([]mark, ns.next), zones: make([]uint16, ns.next)}, make(map[block.Zone]uint16)
	for _, n := range ns.byID {
		if zones[n.zone] == 0 {
			zones[n.zone] = uint16(len(zones) + 1)
		}
		m.zones[n.number] = zones[n.zone]
		if first(n.id) {
			m.of[n.number], m.marked = firstMark, append(m.marked, n.number)
		} else if second != nil && second(n.id) {
			m.of[n.number], m.noted = secondMark, append(m.noted, n.number)
		}
	}
	return m
}

// On counts the nodes with each mark that have copies of the volume's groups.
func (gs *groups) On(m *Marks) (marked, noted int) {
	count := func(numbers []uint32) (has int) {
		for _, n := range numbers {
			if gs.on[n] > 0 {
				has++
			}
		}
		return has
	}
	return count(m.marked), count(m.noted)
}

// EachOn shows how many copies the volume's groups have on each node.
func (v *Volume) EachOn(see func(on block.NodeID, copies int)) {
	for number, copies := range v.on {
		see(v.nodes.byNumber[number].id, copies)
	}
}

// NodeOf returns the node of the copy at a position of a group that Look has shown.
func (v *Volume) NodeOf(g *Seen, position int) block.NodeID {
	return v.nodes.byNumber[v.group(g.PG).segments[position].node].id
}

// Look shows up to most groups, by index, from one on, until see has seen enough. It tells where the next ones begin, if
// there are more. Who wants to keep what is seen has to copy it. A volume that was deleted for good shows none.
func (v *Volume) Look(m *Marks, from block.PGIndex, most int, see func(*Seen) bool) (next block.PGIndex, more bool) {
	return v.look(from, most, func(g *group, s *Seen) bool {
		*s = g.seen(m)
		g.judge(m, s)
		return see(s)
	})
}

// Affected is Look for who changes groups: it shows only those that do not change and have copies with the first mark, and
// not how these stand.
func (v *Volume) Affected(m *Marks, from block.PGIndex, most int, see func(*Seen) bool) (next block.PGIndex, more bool) {
	return v.look(from, most, func(g *group, s *Seen) bool {
		if g.joint() {
			return true
		}
		*s = g.seen(m)
		return s.Marked == 0 || see(s)
	})
}

func (v *Volume) look(from block.PGIndex, most int, see func(*group, *Seen) bool) (next block.PGIndex, more bool) {
	if v.deleting {
		return 0, false
	}
	at, _ := slices.BinarySearchFunc(v.pgs, from, byIndex)
	end := min(at+most, len(v.pgs))
	var one Seen
	for _, g := range v.pgs[at:end] {
		if !see(g, &one) {
			return 0, false
		}
	}
	if end == len(v.pgs) {
		return 0, false
	}
	return v.pgs[end].index, true
}

func (g *group) seen(m *Marks) Seen {
	s := Seen{PG: g.index, Membership: g.membership, Reduced: g.reduced()}
	for i := range g.segments {
		switch m.on(g.segments[i].node) {
		case firstMark:
			s.Marked |= 1 << i
		case secondMark:
			s.Noted |= 1 << i
		case noMark:
		}
	}
	return s
}

// judge adds what tells how the group stands.
func (g *group) judge(m *Marks, s *Seen) {
	var zones [len(s.Zones)]uint16
	for i := range g.segments {
		seg, bit := &g.segments[i], uint32(1)<<i
		if seg.hydrated {
			s.Hydrated |= bit
		}
		at, zone := 0, m.zone(seg.node)
		for at < len(zones)-1 && s.Zones[at] != 0 && zones[at] != zone {
			at++
		}
		zones[at] = zone
		s.Zones[at] |= bit
	}
	if g.sets == nil {
		s.Sets[0] = 1<<len(g.segments) - 1
	}
	for i, set := range g.sets[:min(len(g.sets), len(s.Sets))] {
		for _, member := range set {
			s.Sets[i] |= 1 << member
		}
	}
}

// LackOf tells of a copy as gateways do of those that are not complete. There is none if the group has no such copy.
func (vs *volumes) LackOf(r metadata.SegmentRef) (l metadata.Lack, there bool) {
	g := vs.Of(r.Volume).group(r.PG)
	if g == nil {
		return l, false
	}
	i := slices.IndexFunc(g.segments, func(seg segment) bool { return seg.id == r.Segment })
	if i < 0 {
		return l, false
	}
	return metadata.Lack{Membership: g.membership, Copies: 1 << i}, true
}
