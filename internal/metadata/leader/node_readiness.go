package leader

import (
	"fmt"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/state"
)

// whyBehind returns why the sender of h is not known to have caught up, or "" if it has (U21). The
// daemon cannot decide that alone, because it does not know of copies that were placed on its disk
// while it was down. unaccounted lists the volumes in which it must look for such copies.
func (ld *Leader) whyBehind(h *metadata.Heartbeat) (why string, unaccounted []block.VolumeID) {
	switch {
	case h.Health.Failed != "":
		return "its disk has failed", nil
	case h.Comparing > 0:
		return "still comparing " + block.Counted(h.Comparing, "copy") + " with other nodes", nil
	}
	suspect := ld.incompleteReports(h)
	for _, v := range ld.Volumes() {
		placed := ld.placedOn(h.Node, v.ID)
		if v.Deleting || placed == 0 {
			continue
		}
		if ld.mem.justElected() {
			return "the metadata leader has not heard from all nodes and gateways yet", nil
		}
		if copies, known := ld.mem.accounted(h.Node, v.ID); !known || copies < placed {
			why, unaccounted = "it has not reported all its copies of volume "+v.Name, append(unaccounted, v.ID)
		}
		refs := suspect[v.ID]
		if v.Leased {
			for _, u := range ld.mem.reportedStatus(v).Unhealthy {
				if !onlyFull(u) {
					refs = append(refs, metadata.SegmentRef{Volume: v.ID, PG: u.PG, Segment: u.Segment})
				}
			}
		}
		if i := slices.IndexFunc(refs, func(r metadata.SegmentRef) bool { return ld.reliedOn(h.Node, r) }); i >= 0 {
			why = fmt.Sprintf("its copy of volume %s, group %v is incomplete", v.Name, refs[i].PG)
		}
	}
	return why, unaccounted
}

// incompleteReports returns, by volume, the copies that may lack writes according to h.
func (ld *Leader) incompleteReports(h *metadata.Heartbeat) map[block.VolumeID][]metadata.SegmentRef {
	if len(h.Segments) == 0 {
		return nil
	}
	nodes := ld.Nodes(false)
	refs, needed, unwritten := make(map[block.VolumeID][]metadata.SegmentRef), ld.missingCopies(nodes), ld.unwrittenGroups(nodes)
	for _, r := range h.Segments {
		missing := r.State == metadata.ReportMissing && (needed[r.Segment] || !unwritten[groupKey{r.Volume, r.PG}])
		if missing || mayLackData(&r) || isStale(&r) {
			refs[r.Volume] = append(refs[r.Volume], r.SegmentRef)
		}
	}
	return refs
}

// unwrittenGroups returns the groups that cannot have had a write quorum, because most of their copies
// are reported missing. missingCopies alone would not do: it overlooks a new group until the other
// nodes next report their usage.
func (ld *Leader) unwrittenGroups(nodes []metadata.Node) map[groupKey]bool {
	absent, unwritten := make(map[groupKey]int), make(map[groupKey]bool)
	for i := range nodes {
		reports, _ := ld.mem.segmentReports(nodes[i].ID)
		for _, r := range reports {
			if r.State == metadata.ReportMissing {
				absent[groupKey{r.Volume, r.PG}]++
			}
		}
	}
	ld.fsm.View(func(s *state.State) {
		for g, count := range absent {
			pg, _, _ := s.Group(g.volume, g.pg) // a group that is gone has no segments
			unwritten[g] = 2*count > len(pg.Segments)
		}
	})
	return unwritten
}

// placedOn returns how many copies of a volume are placed on a node.
func (ld *Leader) placedOn(node block.NodeID, v block.VolumeID) (copies int) {
	ld.fsm.View(func(s *state.State) {
		s.Of(v).EachOn(func(on block.NodeID, placed int) {
			if on == node {
				copies = placed
			}
		})
	})
	return copies
}

// reliedOn reports whether a copy is on the given node, and its group relies on it. A copy that is
// still being moved there does not count, or a rebalance could keep the node unready for hours.
func (ld *Leader) reliedOn(node block.NodeID, r metadata.SegmentRef) (relied bool) {
	ld.fsm.View(func(s *state.State) {
		pg, _, _ := s.Group(r.Volume, r.PG) // a group that is gone has no segments
		i := slices.IndexFunc(pg.Segments, func(seg metadata.Segment) bool { return seg.ID == r.Segment })
		relied = i >= 0 && pg.Segments[i].Node == node && pg.Segments[i].Hydrated && !pg.Out(i)
	})
	return relied
}
