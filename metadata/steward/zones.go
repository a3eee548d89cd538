package steward

import (
	"math/bits"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/metadata"
)

// A zone that is silent for long is not copied. Groups in use go on without it, and take it back when it
// has been there again for a while (H28). Those of which a person has decided that are left alone.

// Reduce is the order to have a group go on without a zone.
type Reduce struct {
	Volume metadata.Volume
	PG     metadata.PGConfig
	Zone   block.Zone
}

// Restore is the order to have it take the zone back.
type Restore struct {
	Volume metadata.Volume
	PG     metadata.PGConfig
}

// judgeZones has groups go on without a zone, and take one back.
func (r *round) judgeZones() {
	if r.rules.RepairPaused {
		return
	}
	r.takeZonesBack()
	if r.rules.ReduceAfter == 0 {
		return
	}
	for _, zone := range zonesOf(r.nodes) {
		if r.stayedSilent(zone) {
			r.leaveOut(zone)
		}
	}
}

func zonesOf(nodes []metadata.Node) (all []block.Zone) {
	for i := range nodes {
		all = append(all, nodes[i].Zone)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// stayedSilent reports whether all of a zone has been silent for so long that groups are to go on
// without it. One node that anybody reaches is enough against that, and somebody has to say that
// another one cannot be reached (H7).
func (r *round) stayedSilent(zone block.Zone) bool {
	missed, fresh := false, r.now-r.w.fresh()
	for i := range r.nodes {
		n := &r.nodes[i]
		if n.Zone != zone {
			continue
		}
		m := r.w.of(n.ID)
		if n.Up || n.Maintenance > 0 || r.now-m.since < r.rules.ReduceAfter || m.reached > fresh && !mutant.On(mutant.ZoneReached) {
			return false
		}
		missed = missed || m.missed > fresh
	}
	return missed
}

// leaveOut has groups in use go on without a zone, if all their other copies are complete.
func (r *round) leaveOut(zone block.Zone) {
	marks := r.agreed.Mark(func(id block.NodeID) bool { return r.byID[id] != nil && r.byID[id].Zone == zone }, nil)
	for i := range r.volumes {
		v := &r.volumes[i]
		if !v.Told || v.Keeper {
			continue
		}
		for a := range r.groups.affected(v.ID, marks) {
			if r.plan.Orders() >= ordersMost || !r.mayChange(v) {
				break
			}
			gone := bits.OnesCount32(a.Marked)
			if a.Reduced || bits.OnesCount32(v.Lacking[a.PG].Copies) != gone || v.Quorum.Of(v.Quorum.Copies-gone).Write >= v.Quorum.Write {
				continue
			}
			if pg, placed, err := r.agreed.Group(v.ID, a.PG); err == nil && placed && r.lacksOnly(v, &pg, func(i int) bool { return pg.Segments[i].Zone == zone }) {
				r.plan.Reduce = append(r.plan.Reduce, Reduce{v.Volume, pg, zone})
				r.changing[v.ID]++
			}
		}
	}
}

// lacksOnly reports whether all copies of a group are complete but for some.
func (r *round) lacksOnly(v *Volume, pg *metadata.PGConfig, may func(int) bool) bool {
	lacking, known := v.lacks(pg)
	for i := range pg.Segments {
		if lacking&(1<<i) != 0 && !may(i) {
			return false
		}
	}
	return known
}

// takeZonesBack has groups take back what they have left out without a person.
func (r *round) takeZonesBack() {
	there := r.agreed.Mark(func(id block.NodeID) bool { return r.byID[id] != nil && r.w.staysBack(r.now, id) }, nil)
	for i := range r.volumes {
		v := &r.volumes[i]
		for index := range r.groups.returned(v.ID, there) {
			if v.Idle {
				r.wantKeeper(v)
			}
			if !v.Told || r.plan.Orders() >= ordersMost || !r.mayChange(v) {
				break
			}
			if pg, placed, err := r.agreed.Group(v.ID, index); err == nil && placed && r.mayReturn(v, &pg) && r.hasTime(&pg) {
				r.returns(&pg)
				r.plan.Restore = append(r.plan.Restore, Restore{v.Volume, pg})
				r.changing[v.ID]++
			}
		}
	}
}

// mayReturn reports whether a group can take back what it has left out: all its other copies are complete, or
// a read quorum of them is, and those that come back have caught up. Writes may need these at once.
// A copy that is lost meanwhile, or always lags, must not keep the zone out: it is replaced only afterwards.
// A read quorum is enough to finish the change (R29), and without a write quorum only the zone brings writes back.
func (r *round) mayReturn(v *Volume, pg *metadata.PGConfig) bool {
	if r.lacksOnly(v, pg, pg.Out) {
		return true
	}
	rest, complete := len(pg.Sets[0]), 0
	lacking, known := v.lacks(pg)
	for i := range pg.Segments {
		switch {
		case pg.Out(i) && r.takesOver(pg.Segments[i].Node):
			return false
		case !pg.Out(i) && lacking&(1<<i) == 0:
			complete++
		}
	}
	return known && complete >= v.Quorum.Of(rest).Read
}

// returningMost bounds the copies on a node that groups take back at a time. While these have much to take over
// that is joiningMost, for such a group bears no failure of another node.
const returningMost = 8

// returns notes the copies that a group takes back.
func (r *round) returns(pg *metadata.PGConfig) {
	for i := range pg.Segments {
		if !slices.Contains(pg.Sets[0], i) {
			r.returning[pg.Segments[i].Node]++
		}
	}
}

// hasTime reports whether the nodes of all copies that a group has left out can take part again now.
func (r *round) hasTime(pg *metadata.PGConfig) bool {
	return !slices.ContainsFunc(pg.Segments, func(s metadata.Segment) bool {
		most := returningMost
		if r.takesOver(s.Node) {
			most = joiningMost
		}
		return r.returning[s.Node] >= most
	})
}

// takesOver reports whether a node has much to take from the peers of its copies.
func (r *round) takesOver(id block.NodeID) bool {
	n := r.byID[id]
	return n == nil || n.Health.Pulls.Left > 0
}

// backAgain reports whether a group that has begun to leave a zone out is to keep it after all. The zone is back, and
// either too few of the other copies are left to finish, or they have not finished for long. They may have been lost
// just before the change began: a gateway tells of that a moment later.
func (r *round) backAgain(v *Volume, pg *metadata.PGConfig) bool {
	if !pg.Own || !pg.Reducing() {
		return false
	}
	rest, there, long := pg.Sets[1], 0, true
	for i := range pg.Segments {
		switch node := pg.Segments[i].Node; {
		case slices.Contains(rest, i):
			if !r.w.of(node).trouble {
				there++
			}
		case r.w.of(node).trouble:
			return false
		default:
			long = long && r.w.staysBack(r.now, node)
		}
	}
	return long || there < v.Quorum.Of(len(rest)).Write
}

// goneAgain reports whether a zone that a group takes back is in trouble again for long, or writes wait for it
// because another copy is lost.
func (r *round) goneAgain(v *Volume, pg *metadata.PGConfig) bool {
	if !pg.Own || !pg.Restoring() {
		return false
	}
	there, gone, long := 0, false, false
	for i := range pg.Segments {
		node, joins := pg.Segments[i].Node, !slices.Contains(pg.Sets[0], i)
		switch m := r.w.of(node); {
		case !m.trouble && (!joins || !r.takesOver(node)):
			there++
		case joins:
			gone, long = true, long || m.trouble && r.now-m.since >= r.w.times().Patience
		}
	}
	return long || gone && there < v.Quorum.Write
}
