package torture

import (
	"context"
	"slices"
	"strings"
)

// Self-repair is on in every run, and gives a node up after seconds. Its other times stay those of real clusters:
// the leader spares nodes that fell together for ten minutes (H6), and distrusts one that flaps for an hour (H9).
// Under torture that is soon all nodes. A new leader knows nothing of that, so the run replaces the leader.

// newLeader kills the metadata leader and starts it again. It does nothing while no member leads.
func (w *World) newLeader(ctx context.Context) error {
	r, _ := w.status(ctx)
	for i, d := range w.Cluster.Metadata {
		if d.Name() == r.Leader {
			d.Kill()
			return w.start(ctx, daemon{"metadata", i})
		}
	}
	return nil
}

// spared reports whether the leader leaves the copies of a node alone for what it remembers of former faults.
func (r report) spared(node string) bool {
	return slices.ContainsFunc(r.Problems, func(p problem) bool {
		return p.Subject == "node "+node && (strings.Contains(p.Do, "one cause") || strings.Contains(p.Do, "can take copies now"))
	})
}

// leaveToSteward counts the groups that still have a copy on a lost node. It asks for no change.
func (b *breaker) leaveToSteward(ctx context.Context, lost string) (left int, err error) {
	ctx, cancel := context.WithTimeout(ctx, lookMax)
	defer cancel()
	all, err := b.world.placedGroups(ctx)
	for _, g := range all {
		if here, _ := g.on(lost); here {
			left++
		}
	}
	if err != nil || left == 0 || !b.isMended() {
		return left, err
	}
	r, err := b.world.status(ctx)
	if err == nil && r.spared(lost) {
		b.say("the leader spares node %s: another one takes over", lost)
		err = b.world.newLeader(ctx)
	}
	return left, err
}
