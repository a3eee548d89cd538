package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/steward"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/volume/quorum"
)

// In some worlds the metadata service makes copies anew without a person (H5 to H13), by the
// steward's own code. Its ten minutes are two seconds there.

const (
	stewardEvery = 250 * time.Millisecond
	// silentAfter is how long a node may be unheard before it counts as silent.
	silentAfter = time.Second
	repairAfter = 2 * time.Second
	// reduceAfter is how long a zone may be silent before groups go on without it.
	reduceAfter = 2500 * time.Millisecond
)

var quickTimes = steward.Times{Together: 2 * time.Second, Fresh: 2 * time.Second, Falls: 12 * time.Second, Patience: 2 * time.Second, Back: time.Second}

// caretaker is what the leader of the metadata service knows and remembers of copies.
type caretaker struct {
	w        *World
	watch    steward.Watch
	heard    map[block.NodeID]time.Duration // when each node was heard last
	told     time.Duration                  // when the volume's gateway told last
	epoch    block.VolumeEpoch              // as which
	lacking  map[block.PGIndex]metadata.Lack
	findings []metadata.Repair
}

// takeCare makes it a world in which nodes are lost, fall silent and come back, and nobody but the
// steward replaces copies.
func (f *Faults) takeCare(rng *rand.Rand) {
	f.Chaos = [chaosKinds]pace{}
	f.Steward = true
	f.Chaos[takeOver] = pace{between(rng, time.Second, 8*time.Second), 0}
	f.Chaos[loseDisk] = pace{between(rng, 2*time.Second, 10*time.Second), 0}
	f.Chaos[crashNode] = pace{between(rng, time.Second, 6*time.Second), between(rng, time.Second, 8*time.Second)}
	for _, k := range []chaos{hushNode, hushMany, metaAway, crashZone, damageLog, partition, cutZone} {
		if rng.IntN(3) == 0 {
			f.Chaos[k] = pace{between(rng, 2*time.Second, 10*time.Second), between(rng, time.Second, 6*time.Second)}
		}
	}
	f.Delay, f.Flush, f.Pace = min(f.Delay, 10*time.Millisecond), min(f.Flush, 10*time.Millisecond), max(f.Pace, 10*time.Millisecond)
	f.Late, f.Slow, f.Run = 0, 0, between(rng, 15*time.Second, 30*time.Second)
}

// hush has the metadata service not hear a node, or half of them, though they are well.
func (w *World) hush(n *node, many bool, until time.Duration) {
	n.hushUntil = max(n.hushUntil, until)
	for _, other := range w.nodes {
		if many && w.rng.IntN(2) == 0 {
			other.hushUntil = max(other.hushUntil, until)
		}
	}
}

// forget is another leader, which has heard nothing yet.
func (c *caretaker) forget(now time.Duration) {
	*c = caretaker{w: c.w, watch: steward.Watch{Times: quickTimes}, heard: map[block.NodeID]time.Duration{}, told: -time.Hour}
	c.heard[""] = now // since when it listens
}

// oversee runs a round again and again.
func (c *caretaker) oversee() {
	w := c.w
	w.after(stewardEvery, func() {
		if w.meta.away <= w.now {
			c.round()
		}
		c.oversee()
	})
}

func (c *caretaker) round() {
	w := c.w
	for _, n := range w.nodes {
		if !n.down && !n.gone && n.asleepUntil <= w.now && n.hushUntil <= w.now && w.cut[n.zone] <= w.now {
			c.heard[n.name] = w.now
		}
	}
	if w.now-c.heard[""] < silentAfter {
		return // too young to take anybody for dead
	}
	nodes := w.meta.state.Nodes()
	for i := range nodes {
		n := &nodes[i]
		at, heard := c.heard[n.ID]
		if !heard {
			at = c.heard[""]
		}
		n.Silent = w.now - at
		n.Up, n.Heard = n.Silent < silentAfter, heard
		if w.nodes.of(metadata.Segment{Node: n.ID}).failed {
			n.Health.Failed = "its disk has failed"
		}
	}
	v, err := w.meta.state.Volume("v")
	must(err)
	told := steward.Volume{Volume: v, Lacking: c.lacking, Told: v.State == metadata.Open && c.epoch == v.Epoch && w.now-c.told < 2*time.Second}
	c.watch.See(w.now, nodes)
	p := c.watch.Round(w.now, w.meta.state, nodes, []steward.Volume{told}, steward.Rules{RepairAfter: repairAfter, ReduceAfter: reduceAfter})
	c.findings = p.Findings
	c.judge(&p, nodes)
	c.carryOut(&p)
	switch aim := w.meta.state.Within(); {
	case p.Balanced:
		w.meta.must(&pb.Command{Body: &pb.Command_Rebalance{Rebalance: &pb.Rebalance{Former: uint32(aim)}}})
	case aim == 0 && !w.healed && w.rng.IntN(8) == 0: // somebody wants copies spread evenly, again and again
		w.meta.must(&pb.Command{Body: &pb.Command_Rebalance{Rebalance: &pb.Rebalance{Within: 1}}})
	}
}

func (c *caretaker) carryOut(p *steward.Plan) {
	w := c.w
	give := func(back bool, nodes []block.NodeID) {
		for _, id := range nodes {
			if w.trace.keep {
				w.note(nobody, "node %s is given up, or back: %v", id, back)
			}
			w.meta.must(&pb.Command{Body: &pb.Command_GiveUpNodes{GiveUpNodes: &pb.GiveUpNodes{Nodes: []string{string(id)}, Back: back}}})
		}
	}
	give(false, p.GiveUp)
	give(true, p.TakeBack)
	for i := range p.Cancel {
		pg := &p.Cancel[i].PG
		w.meta.decide(int(pg.Index), &pb.Command{Body: &pb.Command_CancelChange{CancelChange: &pb.CancelChange{Group: w.meta.changeRef(*pg), Own: true}}})
	}
	for i := range p.Reduce {
		r := &p.Reduce[i]
		w.meta.decide(int(r.PG.Index), &pb.Command{Body: &pb.Command_BeginReduce{BeginReduce: &pb.BeginReduce{Group: w.meta.changeRef(r.PG), Zone: string(r.Zone), Own: true}}})
	}
	for i := range p.Restore {
		pg := &p.Restore[i].PG
		w.meta.decide(int(pg.Index), &pb.Command{Body: &pb.Command_BeginRestore{BeginRestore: &pb.BeginRestore{Group: w.meta.changeRef(*pg), Own: true}}})
	}
	for i := range p.Begin {
		b := &p.Begin[i]
		if w.Count.Cared++; b.Moves {
			w.Count.Moved++
		}
		w.meta.decide(int(b.PG.Index), &pb.Command{Body: &pb.Command_BeginReplace{BeginReplace: &pb.BeginReplace{
			Group: w.meta.changeRef(b.PG), Leaving: b.Leaving[:], Joining: w.meta.newSegment(w.nodes.of(metadata.Segment{Node: b.To})), Own: true, Moves: b.Moves,
		}}})
	}
}

// judge checks what must hold whatever went wrong: no change begins without a write quorum of complete
// copies, nor for a copy that is there (H5, H9); and who is given up did not fall with many (H6).
func (c *caretaker) judge(p *steward.Plan, nodes []metadata.Node) {
	w := c.w
	for i := range p.Begin {
		b := &p.Begin[i]
		l, vote, complete := c.lacking[b.PG.Index], 0, 0
		for k, s := range b.PG.Segments {
			there := l.Copies&(1<<k) == 0
			if !b.PG.Out(k) {
				if vote++; there {
					complete++
				}
			}
			if !there && b.Moves {
				w.oracle.fail(int(b.PG.Index), "a copy moves while the one on node %s is not complete (H5)", s.Node)
			}
			if there && s.ID == b.Leaving && !b.Moves {
				w.oracle.fail(int(b.PG.Index), "a copy on node %s is made anew that is complete (H9)", s.Node)
			}
		}
		if complete < whole.Of(vote).Write {
			w.oracle.fail(int(b.PG.Index), "a copy is replaced while %d are complete (H5)", complete)
		}
	}
	for i := range p.Reduce {
		r := &p.Reduce[i]
		rest, complete := 0, 0
		for k, s := range r.PG.Segments {
			if s.Zone == r.Zone {
				continue
			}
			if rest++; c.lacking[r.PG.Index].Copies&(1<<k) == 0 {
				complete++
			}
		}
		if complete < whole.Of(rest).Write {
			w.oracle.fail(int(r.PG.Index), "zone %s is left out, and only %d other copies are complete (L10)", r.Zone, complete)
		}
	}
	for _, id := range p.GiveUp {
		at := slices.IndexFunc(nodes, func(n metadata.Node) bool { return n.ID == id })
		fell := 0
		for i := range nodes {
			if n := &nodes[i]; !n.Up && n.Segments > n.Departed && (n.Silent-nodes[at].Silent).Abs() <= quickTimes.Together {
				fell++
			}
		}
		if !nodes[at].Up && fell > 2 {
			w.oracle.fail(nobody, "node %s is given up, and %d nodes fell silent with it (H6)", id, fell)
		}
	}
}

// tellCopies is what a gateway tells with a renewal of its lease.
func (g *gateway) tellCopies() map[block.PGIndex]metadata.Lack {
	lacking := map[block.PGIndex]metadata.Lack{}
	for _, x := range g.group {
		if x == nil {
			continue
		}
		l := metadata.Lack{Membership: x.cfg.Membership, Copies: 1<<len(x.cfg.Segments) - 1}
		for m, id := range x.quorum.Segments {
			at := slices.IndexFunc(x.cfg.Segments, func(s metadata.Segment) bool { return s.ID == id })
			if at < 0 || !x.cfg.Segments[at].Hydrated || x.machine.Phase() != pg.Open {
				continue
			}
			if s := x.machine.Member(quorum.Member(m)); s.State == pg.Streaming && !s.Damaged {
				l.Copies &^= 1 << at
			}
		}
		if l.Copies != 0 {
			lacking[block.PGIndex(x.index)] = l
		}
	}
	return lacking
}

// hear notes that, and whom the gateway reaches of those that are not heard (H7).
func (c *caretaker) hear(g *gateway, lacking map[block.PGIndex]metadata.Lack) {
	w := c.w
	c.told, c.epoch, c.lacking = w.now, g.epoch, lacking
	var said metadata.Reached
	for _, id := range c.watch.AskGateway(metadata.GatewayID(fmt.Sprintf("g%d", g.no))) {
		if g.conns[w.nodes.of(metadata.Segment{Node: id}).no].up {
			said.Reached = append(said.Reached, id)
		} else {
			said.Missed = append(said.Missed, id)
		}
	}
	c.watch.HearGateway(w.now, metadata.GatewayID(fmt.Sprintf("g%d", g.no)), said)
}

// uncared says which copy on a disk that is gone has not been made anew, in a world that was healed.
// Where many fell together a person has to say so, and add nodes where a zone has none that is free.
func (c *caretaker) uncared() string {
	w := c.w
	for i := range w.faults.Groups {
		cfg, _ := w.meta.config(i)
		for _, s := range cfg.Segments {
			if n := w.nodes.of(s); n.gone && w.nodes.free(cfg, n.zone) != nil && !slices.ContainsFunc(c.findings, func(r metadata.Repair) bool { return r.Node == n.name && r.In == 0 && r.Why != "" }) {
				w.oracle.group = i
				return fmt.Sprintf("nobody has made the copy on node %s anew: %+v; group %d is at membership epoch %d, and its gateway tells %v", n.name, c.findings, i, cfg.Membership, c.lacking)
			}
		}
	}
	return ""
}
