package placement

import (
	"cmp"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/state"
)

// Takers are the nodes that may take copies now. They are sorted once for many groups.
type Takers struct {
	zones []zone
	at    map[block.NodeID]place  // of all nodes
	pass  func(block.NodeID) bool // nil: all of them
}

// NewTakers sorts the nodes that can take copies, and of which pass says that they may.
func NewTakers(nodes []metadata.Node, pass func(*metadata.Node) bool) *Takers {
	t := &Takers{at: make(map[block.NodeID]place, len(nodes))}
	t.zones = byZone(nodes, func(n metadata.Node) bool { return unusable(n) == "" && pass(&n) })
	for i := range nodes {
		t.at[nodes[i].ID] = place{nodes[i].Zone, machineOf(&nodes[i])}
	}
	for _, z := range t.zones {
		slices.SortFunc(z.nodes, func(a, b candidate) int {
			return cmp.Or(cmp.Compare(a.cost.load, b.cost.load), cmp.Compare(a.id, b.id))
		})
	}
	return t
}

// Where returns the takers that satisfy pass.
func (t *Takers) Where(pass func(block.NodeID) bool) *Takers {
	return &Takers{zones: t.zones, at: t.at, pass: pass}
}

// Remove takes a node out: it has enough to do.
func (t *Takers) Remove(id block.NodeID) {
	for i := range t.zones {
		t.zones[i].nodes = slices.DeleteFunc(t.zones[i].nodes, func(c candidate) bool { return c.id == id })
	}
}

// For gives a node for the copy of a group that takes the place of another: as Replace does, but
// not the least loaded, which would become a bottleneck. It is drawn from the emptier half (H11);
// draw gives a number below another one. If only is given it is that node or none.
func (t *Takers) For(pg metadata.PGConfig, leaving block.SegmentID, only block.NodeID, draw func(int) int) (block.NodeID, bool) {
	apart, shared := t.split(pg, leaving, spreads, func(_ block.Zone, id block.NodeID) bool { return only == "" || id == only })
	return oneOf(apart, shared, draw)
}

// Elsewhere is For where the copy's zone is gone for good (H28): it gives a node in any zone in which the
// copy may meet the others. Copies leave such a zone one by one, so they are in four for a while.
func (t *Takers) Elsewhere(pg metadata.PGConfig, leaving block.SegmentID, draw func(int) int) (block.NodeID, bool) {
	meets := func(zones []block.Zone, z block.Zone) bool { return state.MayMeet(with(zones, z)) }
	apart, shared := t.split(pg, leaving, meets, func(block.Zone, block.NodeID) bool { return true })
	return oneOf(apart, shared, draw)
}

// oneOf takes one of the emptier half: of those apart, if there are any.
func oneOf(apart, shared []block.NodeID, draw func(int) int) (block.NodeID, bool) {
	if len(apart) == 0 {
		apart = shared
	}
	if len(apart) == 0 {
		return "", false
	}
	return apart[draw((len(apart)+1)/2)], true
}

// Beside are the nodes of a copy's own zone that may take it over though it is well where it is, the
// least loaded first. So none shares a machine with another copy there, unless this one does, too.
func (t *Takers) Beside(pg metadata.PGConfig, well metadata.Segment) []block.NodeID {
	apart, shared := t.split(pg, well.ID, spreads, func(z block.Zone, _ block.NodeID) bool { return z == well.Zone })
	if slices.ContainsFunc(pg.Segments, func(s metadata.Segment) bool { return s.ID != well.ID && t.at[s.Node] == t.at[well.Node] }) {
		apart = append(apart, shared...)
	}
	return apart
}

// split gives the nodes that may take the place of a copy: those on machines that have none in their
// zone, and the others. Joins reports whether a copy may be in a zone beside those that stay.
func (t *Takers) split(pg metadata.PGConfig, leaving block.SegmentID, joins func([]block.Zone, block.Zone) bool, may func(block.Zone, block.NodeID) bool) (apart, shared []block.NodeID) {
	holds, stay := make([]block.NodeID, 0, len(pg.Segments)), make([]place, 0, len(pg.Segments))
	zones := make([]block.Zone, 0, len(pg.Segments))
	for _, s := range pg.Segments {
		if holds = append(holds, s.Node); s.ID != leaving {
			stay, zones = append(stay, t.at[s.Node]), append(zones, s.Zone)
		}
	}
	for _, z := range t.zones {
		if !joins(zones, z.name) {
			continue
		}
		for _, c := range z.nodes {
			switch {
			case slices.Contains(holds, c.id), !may(z.name, c.id), t.pass != nil && !t.pass(c.id):
			case slices.Contains(stay, place{z.name, c.machine}):
				shared = append(shared, c.id)
			default:
				apart = append(apart, c.id)
			}
		}
	}
	return apart, shared
}
