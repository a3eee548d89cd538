package leader

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/repair"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/state"
)

// A disk that was restored from a backup lacks the copies placed on it since, and a disk that was
// down lacks the groups first written meanwhile. The disk's segment daemon cannot detect either
// case. So the leader compares the number of copies that each daemon reports (H21) with the number
// placed on its disk and, if there are fewer, asks the daemon which are missing (H32).

// requestMissingChecks asks daemons to find out which copies of idle volumes they lack. Open volumes need no check,
// because a gateway creates its missing copies itself.
func (ld *Leader) requestMissingChecks(volumes []repair.Volume) {
	short := make(map[block.NodeID][][]byte)
	for i := range volumes {
		v := &volumes[i]
		if !v.Idle {
			continue
		}
		ld.fsm.View(func(s *state.State) {
			s.Of(v.ID).EachOn(func(on block.NodeID, placed int) {
				if copies, known := ld.mem.accounted(on, v.ID); known && copies < placed {
					short[on] = append(short[on], metadata.IDToPB(v.ID))
				}
			})
		})
	}
	ld.mem.notices.setMissingChecks(short)
}

// accounted returns how many copies of a volume a node has reported as either present or missing.
// known is false until the node has reported its usage of all volumes, and also if its list of
// missing copies may be incomplete because it did not fit into a heartbeat.
func (m *memory) accounted(id block.NodeID, v block.VolumeID) (copies int, known bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	u := m.mu.usage.nodes[id]
	if u == nil || u.unsure {
		return 0, false
	}
	has := u.of[v]
	return has.copies + has.partial + u.missing[v], true
}

// missingOf counts, by volume, the copies that a daemon reports as missing. Usually there are none.
func missingOf(reports []metadata.SegmentReport) (of map[block.VolumeID]int) {
	for i := range reports {
		if r := &reports[i]; r.State == metadata.ReportMissing {
			if of == nil {
				of = make(map[block.VolumeID]int)
			}
			of[r.Volume]++
		}
	}
	return of
}

// missingCopies returns the copies that daemons report as missing and that their groups need. A group
// that was never written has no copies anywhere, so none of them count as missing.
func (ld *Leader) missingCopies(nodes []metadata.Node) map[block.SegmentID]bool {
	said, groups := make(map[block.SegmentID]bool), make(map[groupKey]bool)
	for i := range nodes {
		reports, _ := ld.mem.segmentReports(nodes[i].ID)
		for _, r := range reports {
			if r.State == metadata.ReportMissing {
				said[r.Segment], groups[groupKey{r.Volume, r.PG}] = true, true
			}
		}
	}
	if len(said) == 0 {
		return nil
	}
	missing, whole := make(map[block.SegmentID]bool), make(map[block.VolumeID]map[block.NodeID]bool)
	ld.fsm.View(func(s *state.State) {
		for g := range groups {
			if whole[g.volume] == nil {
				whole[g.volume] = ld.accountedFor(s, g.volume)
			}
			pg, placed, err := s.Group(g.volume, g.pg)
			if err != nil || !placed {
				continue
			}
			var lacks []block.SegmentID
			made := false
			for i, seg := range pg.Segments {
				switch {
				case !seg.Hydrated || pg.Out(i): // still being created, or dropped from the group
				case said[seg.ID]:
					lacks = append(lacks, seg.ID)
				default:
					made = made || whole[g.volume][seg.Node]
				}
			}
			if !made {
				continue
			}
			for _, id := range lacks {
				missing[id] = true
			}
		}
	})
	return missing
}

// accountedFor returns the nodes that have reported, as present or missing, every copy of a volume
// that is placed on them. On those nodes, a copy that is not reported as missing exists. The result
// is empty for a permanently deleted volume, whose copies are not needed.
func (ld *Leader) accountedFor(s *state.State, v block.VolumeID) map[block.NodeID]bool {
	all := make(map[block.NodeID]bool)
	if view, err := s.Volume(v.String()); err != nil || view.Gone() {
		return all
	}
	s.Of(v).EachOn(func(on block.NodeID, placed int) {
		copies, known := ld.mem.accounted(on, v)
		all[on] = known && copies >= placed
	})
	return all
}
