package sim

import (
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/volume/quorum"
)

// plan has a sort of chaos come at random times, with its mean.
func (w *World) plan(k chaos) {
	p := w.faults.Chaos[k]
	if p.every == 0 {
		return
	}
	w.after(w.upTo(2*p.every), func() {
		if w.healed {
			return
		}
		w.Count.Chaos++
		w.wreak(k, w.now+w.upTo(p.lasts))
		w.plan(k)
	})
}

// wreak lets one thing go wrong, until a time if it lasts.
func (w *World) wreak(k chaos, until time.Duration) {
	n := w.nodes[w.rng.IntN(len(w.nodes))]
	g := w.gateways.all[len(w.gateways.all)-1-w.rng.IntN(min(maxGateways, len(w.gateways.all)))]
	c := g.conns[n.no]
	if w.trace.keep && k != takeOver {
		w.note(nobody, "chaos: %s, gateway %d, node %d, until %v", chaosNames[k], g.epoch, n.no, until)
	}
	switch k {
	case takeOver:
		w.gateways.takeover()
	case breakConn:
		c.cut()
	case holdConn:
		if w.rng.IntN(2) == 0 {
			c.heldOut = max(c.heldOut, until)
		} else {
			c.heldBack = max(c.heldBack, until)
		}
	case partition:
		g.part(w.rng.IntN(1<<len(w.nodes)), until)
	case cutZone:
		w.cutZone(w.rng.IntN(zones), until)
	case crashNode:
		n.crash(until - w.now)
	case crashZone:
		for _, other := range w.nodes {
			if other.zone == n.zone {
				other.crash(until - w.now)
			}
		}
	case crashAll:
		for _, other := range w.nodes {
			other.crash(w.upTo(until - w.now))
		}
	case freezeNode:
		n.asleepUntil = max(n.asleepUntil, until)
	case freezeGateway:
		g.asleepUntil = max(g.asleepUntil, until)
	case stallDisk:
		n.stallUntil = max(n.stallUntil, until)
	case failDisk:
		n.fail(until)
	case fillDisk:
		n.fill(until)
	case damageLog:
		w.damageLog(n, until)
	case loseDisk:
		n.loseDisk()
	case metaAway:
		w.meta.away = max(w.meta.away, until)
		w.meta.newLeader()
		w.care.forget(w.now)
	case replaceCopy:
		w.replaceCopy()
	case reduceGroup:
		w.reduceGroup()
	case split:
		w.gateways.split(until + quorum.LeaseTerm)
	case cleanLog:
		w.nodes.clean(pick[*node](w.rng, nil, n))
	case rotBlock:
		w.rotBlock(n)
	case killDonor:
		if d := w.nodes.donor(w.rng); d != nil {
			d.crash(until - w.now)
		}
	case goBack, goBackLive, lostLog, cloneNode:
		n.archive.bringBack(k, until)
	case metaBack:
		w.meta.goBack(until)
	case twinGateway:
		w.gateways.copyNewest(until)
	case hushNode, hushMany:
		w.hush(n, k == hushMany, until)
	case giveUpCopies:
		w.giveUpCopies(until)
	}
}

// part keeps a gateway and some nodes apart.
func (g *gateway) part(nodes int, until time.Duration) {
	for i, c := range g.conns {
		if nodes&(1<<i) != 0 {
			c.apartUntil = max(c.apartUntil, until)
			c.cut()
		}
	}
}

func (w *World) cutZone(z int, until time.Duration) {
	w.cut[z] = max(w.cut[z], until)
	for _, g := range w.gateways.all {
		for _, c := range g.conns {
			if !w.near(g.zone, c.n.zone) {
				c.cut()
			}
		}
	}
}

// fail ends the log of a node's disk: what it has acknowledged is there, but it
// answers nothing before it was started anew.
func (n *node) fail(until time.Duration) {
	if n.down || n.gone {
		return
	}
	n.failed = true
	n.cutAll()
	life := n.life
	n.w.after(until-n.w.now, func() {
		if n.life == life {
			n.crash(0)
		}
	})
}

// fill makes a disk full: at first it says so, later it takes no data.
func (n *node) fill(until time.Duration) {
	n.full = 1
	n.w.after((until-n.w.now)/2, func() { n.full = min(2, 2*n.full) })
	n.w.after(until-n.w.now, func() { n.full = 0 })
}

// halfWay reports whether a segment of the node takes leaves over: nobody can have
// anything of it meanwhile.
func (n *node) halfWay() bool {
	return slices.ContainsFunc(n.replicas, func(r *replica) bool { return r.core != nil && r.hydration.On })
}

// hurt reports whether a segment of the node does not count for data, or has lost
// a block.
func (n *node) hurt() bool {
	if n.older || len(n.forgotten.still()) > 0 || n.w.faults.Beat != 0 && (n.suspected() || n.w.meta.expects(n)) {
		return true
	}
	for _, r := range n.replicas {
		if r.disk.damaged || r.decays() {
			return true
		}
	}
	return false
}

// mayHurt reports whether a node may be hurt, or once more: all groups bear it. About one that is
// hurt they were asked before, but not if a segment was born in doubt there, as the successor of
// one that was given up: that hurts the node by itself.
func (n *node) mayHurt() bool {
	born := slices.ContainsFunc(n.replicas, func(r *replica) bool { return r.disk.meta.Doubtful })
	return n.hurt() && !born || n.w.bears(n)
}

// owes reports whether a segment of the node has lost a record that others may have to
// fetch, should they be damaged.
func (n *node) owes() bool { return slices.ContainsFunc(n.replicas, (*replica).owes) }

// damageLog damages a node, or one that was hydrated.
func (w *World) damageLog(n *node, until time.Duration) {
	if h := w.nodes.hydrated(w.rng); h != nil && w.rng.IntN(2) == 0 {
		n = h
	}
	n.damage(until)
}

// damage crashes a node; it finds a part of its log lost.
func (n *node) damage(until time.Duration) {
	if n.down || n.gone || !n.mayHurt() {
		return
	}
	n.crash(until - n.w.now)
	for _, r := range n.replicas {
		r.lose()
	}
}

// loseDisk takes a node's disk away for good. Nothing may come back empty under
// its name (R28); so it is gone.
func (n *node) loseDisk() {
	if n.down || n.gone || !n.w.bears(n) {
		return
	}
	n.destroy()
}

// destroy is loseDisk, whether or not the groups can bear it.
func (n *node) destroy() {
	n.crash(0)
	n.disk = block.DiskID{14: 1, 15: byte(n.no + 1)}
	for _, r := range n.replicas {
		r.dropped = true
	}
	n.replicas = nil
	if !mutant.On(mutant.RejoinEmpty) {
		n.gone = true
	}
}
