package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// threeCopyScenarios replace half of the random mixes in frozen runs with three copies.
var threeCopyScenarios = []scenario{
	{"a zone fails during a move", (*frozenRun).zoneDuringMove},
	{"growth with a backlog", (*frozenRun).growthWithBacklog},
	{"a lone survivor", (*frozenRun).loneSurvivor},
	{"growth", (*frozenRun).growth},
}

// zoneDuringMove moves a copy to a node that gets no leaves. Status must still tolerate the loss of a
// zone, and that must be true (R39).
func (f *frozenRun) zoneDuringMove() {
	cl := f.cl
	cfg, _ := cl.meta.config(0)
	leaving := pick(cl.rng, cfg.Segments...)
	target := f.addNode(cl.nodes.of(leaving).zone)
	starved := f.drop(&outage{what: fmt.Sprintf("node %d reaches no donor", target.no), nodes: nodes{target}},
		nodes{target}.hosts(), nodes(cl.nodesOf(cfg, cfg.Sets[0])).hosts(), bothWays)
	cl.meta.mustApply(&pb.Command{Body: &pb.Command_BeginReplace{BeginReplace: &pb.BeginReplace{
		Group: cl.meta.changeRef(cfg), Leaving: leaving.ID[:], Joining: cl.meta.newSegment(target),
	}}})
	f.advance(joinGrace)
	st := cl.meta.leader.Report()
	if reserve, _ := metadata.ReserveOf(st.Volumes); !reserve.Zone {
		cl.oracle.fail(0, "truth: while a copy moves, status reports %q", metadata.ReserveText(&st))
	}
	f.takeOut(f.zone(target.zone + 1 + cl.rng.IntN(zones-1)))
	f.expectService("status tolerated a zone during a move, and one failed")
	f.end(starved)
}

// growth asks for six copies, among random faults (H42).
func (f *frozenRun) growth() {
	for z := range zones {
		f.addNode(z)
	}
	f.injectOnce("the volume is set to six copies", f.cl.meta.grow)
	f.randomMix()
}

// beginStalledGrowth adds disks and asks for six copies. They get no leaves until leavesStall is cleared.
func (f *frozenRun) beginStalledGrowth() {
	for z := range zones {
		f.addNode(z)
	}
	f.advance(reportWithin)
	f.leavesStall = true
	f.injectOnce("the volume is set to six copies", f.cl.meta.grow)
	f.advance(reportWithin)
}

// growthWithBacklog grows the volume while no new copy gets its leaves. That must neither stop writes
// nor cancel the change (R39).
func (f *frozenRun) growthWithBacklog() {
	cl := f.cl
	f.beginStalledGrowth()
	f.expectService("new copies had a backlog")
	if groups := cl.meta.groups(); !slices.ContainsFunc(groups, func(cfg metadata.PGConfig) bool { return cfg.Growing }) ||
		slices.ContainsFunc(groups, func(cfg metadata.PGConfig) bool { return cfg.Membership > 2 }) {
		cl.oracle.fail(noGroup, "liveness: the groups are not waiting for their first new copies: %+v", groups)
	}
	f.leavesStall = false
	f.injectSome(1)
}

// clearWayForGrowth removes the obstacles that volume show can name.
func (f *frozenRun) clearWayForGrowth() {
	f.endFaults(func(*outage) bool { return true })
	for z := range zones {
		f.replenish(z)
	}
}

// loneSurvivor destroys two disks of a group, once the third has every write. The operator's one
// command, and new disks, must bring all copies back (H41).
func (f *frozenRun) loneSurvivor() {
	cl := f.cl
	cfg, _ := cl.meta.config(0)
	spared := cl.rng.IntN(zones)
	victims := nodes(cl.nodesOf(cfg, cfg.Sets[0])).filter(func(n *node) bool { return n.zone != spared })
	stopped := f.stop(victims)
	f.advance(time.Second)
	f.injectOnce(fmt.Sprintf("the disks of %v are destroyed", victims), func() {
		for _, n := range victims {
			n.destroy()
		}
	})
	f.end(stopped)
}
