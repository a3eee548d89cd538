package steward

import (
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// A disk whose flushes take far longer than those of its zone gets no new copies (H27).

const (
	// slowTimes is how many times as long they take at least.
	slowTimes = 10
	// quickFlush is what no disk has to be quicker than.
	quickFlush = 2 * time.Millisecond
)

// compareFlushes notes whose disk is slow.
func (w *Watch) compareFlushes(now time.Duration, nodes []metadata.Node) {
	for i := range nodes {
		m := w.of(nodes[i].ID)
		switch {
		case !drags(&nodes[i], nodes):
			m.drags = never
		case m.drags == never:
			m.drags = now
		case now-m.drags >= w.times().Patience:
			m.slowUntil = now + w.times().Falls
		}
	}
}

// drags reports whether flushes take far longer on a node now than on others of its zone.
func drags(n *metadata.Node, nodes []metadata.Node) bool {
	if flushes(n) < slowTimes*quickFlush {
		return false
	}
	var others []time.Duration
	for i := range nodes {
		if o := &nodes[i]; o.Zone == n.Zone && o.ID != n.ID && flushes(o) > 0 {
			others = append(others, flushes(o))
		}
	}
	if len(others) == 0 {
		return false
	}
	slices.Sort(others)
	return flushes(n) >= slowTimes*others[len(others)/2]
}

// flushes is how long they take on a node, or 0: it does not tell, or has more to write than others,
// for it takes over copies. Copies that only lag are no excuse: those of a slow disk do.
func flushes(n *metadata.Node) time.Duration {
	if !n.Usable() || n.Health.Pulls.Left > 0 {
		return 0
	}
	return n.Health.Flush
}

// Slow are the nodes with slow disks.
func (w *Watch) Slow(now time.Duration) map[block.NodeID]bool {
	slow := make(map[block.NodeID]bool)
	for id, m := range w.nodes {
		if m.slowUntil > now {
			slow[id] = true
		}
	}
	return slow
}
