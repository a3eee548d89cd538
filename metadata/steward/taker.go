package steward

import (
	"fmt"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/placement"
)

// Which node takes a copy that leaves another one, and what people hear if there is none.

// taker draws the node that takes a copy of a group, or says why there is none.
func taker(from *metadata.Node, pg *metadata.PGConfig, leaving metadata.Segment, takers *placement.Takers, draw *lottery) (to block.NodeID, why string) {
	to, ok := takers.For(*pg, leaving.ID, from.Successor, draw.below)
	if !ok && from.Anywhere {
		to, ok = takers.Elsewhere(*pg, leaving.ID, draw.below)
	}
	switch {
	case ok:
		return to, ""
	case from.Anywhere:
		return "", "no node of a further zone can take copies now: add two in one"
	case from.Successor != "":
		return "", fmt.Sprintf("node %s is to get them, but is away, full, or has copies of the same groups; to let others take them: sextant node replace %s", from.Successor, from.ID)
	}
	return "", "no other node of zone " + string(leaving.Zone) + " can take copies now: add one there"
}

// foresee tells where no node could take the copies that have yet to leave one: its time is not up, or its volumes wait
// for a keeper. So people add a node at once, and not when a change fails to begin. It looks at one group of each node.
func foresee(r *round) {
	var takers *placement.Takers
	for i := range r.plan.Findings {
		f := &r.plan.Findings[i]
		if f.Why != "" || f.Moving > 0 {
			continue
		}
		pg, at := r.groups.oneOn(f.Node, r.volumes)
		if at < 0 {
			continue
		}
		if takers == nil {
			takers = placement.NewTakers(r.nodes, r.takes)
		}
		_, f.Why = taker(r.byID[f.Node], &pg, pg.Segments[at], takers, newLottery(r.now))
	}
}

// oneOn is a group that does not change and has a copy on a node, with the index of that copy; -1: there is none.
func (gs groups) oneOn(id block.NodeID, volumes []Volume) (pg metadata.PGConfig, at int) {
	marks := gs.agreed.Mark(func(n block.NodeID) bool { return n == id }, nil)
	for i := range volumes {
		for a := range gs.affected(volumes[i].ID, marks) {
			pg, _, _ = gs.agreed.Group(volumes[i].ID, a.PG) // it was there just now; else it has no segments
			return pg, slices.IndexFunc(pg.Segments, func(s metadata.Segment) bool { return s.Node == id })
		}
	}
	return pg, -1
}
