package steward

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/metadata"
)

// Which nodes are given up, and taken back.

const (
	// fewMachines may fall silent together without having one cause, or one in so many.
	fewMachines = 2
	oneIn       = 20
)

// Why nothing is done about a node.
const (
	byHand       = "copies are not made anew without a person: the setting repair-after is off"
	repairPaused = "that is paused; to go on: sextant cluster pause repair --end"
	movesPaused  = "that is paused; to go on: sextant cluster pause moves --end"
)

// machine is what fails as one; a node that tells none is one of its own.
type machine struct {
	zone block.Zone
	name string
	node block.NodeID
}

func machineOf(n *metadata.Node) machine {
	if n.Machine != "" {
		return machine{zone: n.Zone, name: n.Machine}
	}
	return machine{zone: n.Zone, node: n.ID}
}

// judgeNodes gives up nodes that are lost, and takes those back that are there again.
func (r *round) judgeNodes() {
	for i := range r.nodes {
		r.w.pause()
		n := &r.nodes[i]
		m := r.w.of(n.ID)
		switch {
		case r.plan.Orders() >= ordersMost:
			return // the next round goes on
		case n.GivenUp && !m.trouble:
			if !m.flaps() { // who keeps coming and going is not believed (H9)
				r.plan.TakeBack = append(r.plan.TakeBack, n.ID)
			}
		case n.GivenUp, !m.trouble, n.Maintenance > 0, n.Copies() == 0:
		default:
			why, left := r.spares(n, m)
			if why == "" && left == 0 {
				r.plan.GiveUp = append(r.plan.GiveUp, n.ID)
				continue
			}
			r.plan.Findings = append(r.plan.Findings, metadata.Repair{Node: n.ID, Copies: n.Copies(), Why: why, In: left, Kept: true})
		}
	}
}

// spares says why a node in trouble is not given up, or how long that will take still.
func (r *round) spares(n *metadata.Node, m *memory) (why string, left time.Duration) {
	if why = r.oneCause(n, m); why != "" {
		return why, 0
	}
	switch {
	case r.rules.RepairAfter == 0:
		return byHand, 0
	case r.rules.RepairPaused:
		return repairPaused, 0
	case !n.Up && m.reached > r.now-r.w.fresh():
		return "others reach it, or did moments ago, so it may have lost only its route to the metadata service", 0
	}
	if left = r.rules.RepairAfter - min(m.lasting(r.now, r.w.times().Falls), r.now-m.kept); left > 0 {
		return "", left
	}
	if !n.Up && m.missed <= r.now-r.w.fresh() {
		return "nobody has said that it cannot be reached", 0
	}
	return "", 0
}

// forEver is for how long a node counts that is in trouble still.
const forEver = 1<<63 - 1

// fellWith tells for how long two nodes count as in trouble together: 0 if they do not. It counts for a while after the one
// is back: machines need their time after a power failure, and the last of them is not lost for that.
func (r *round) fellWith(with, m *memory) (left time.Duration) {
	near := r.w.times().Together
	if with.trouble && (with.since-m.since).Abs() <= near {
		return forEver
	}
	for _, s := range with.before {
		if (s.from - m.since).Abs() <= near {
			left = max(left, s.to+near-r.now)
		}
	}
	return left
}

// oneCause says so if a node is in trouble together with so many others that one cause is likely: a
// network, power, a limit (H6).
func (r *round) oneCause(n *metadata.Node, m *memory) string {
	if mutant.On(mutant.ManyGivenUp) {
		return ""
	}
	all, fell := make(map[machine]bool), make(map[machine]time.Duration)
	zone := time.Duration(forEver) // for how long all nodes of the zone count
	for i := range r.nodes {
		o := &r.nodes[i]
		left := r.fellWith(r.w.of(o.ID), m)
		if all[machineOf(o)] = true; left > 0 && o.Maintenance == 0 && o.Copies() > 0 {
			fell[machineOf(o)] = max(fell[machineOf(o)], left)
		}
		if o.Zone == n.Zone {
			zone = min(zone, left)
		}
	}
	bears := max(fewMachines, len(all)/oneIn) // so many may fail together without having one cause
	switch {
	case zone > 0:
		return fmt.Sprintf("all nodes of zone %s got into trouble together, which looks like one cause (network, power)%s", n.Zone, until(zone))
	case len(fell) <= bears:
		return ""
	}
	few := slices.Sorted(maps.Values(fell))[len(fell)-bears-1] // then no more are left than that
	return fmt.Sprintf("%d of %d machines got into trouble together, which looks like one cause (network, power, a limit)%s", len(fell), len(all), until(few))
}

// until says when a node is given up all the same, if that is known: others are back.
func until(left time.Duration) string {
	if left == forEver {
		return ""
	}
	return fmt.Sprintf("; some are back: unless more fail that begins in %v", left.Round(time.Second))
}
