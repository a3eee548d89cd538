package steward

import (
	"maps"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// flapping is how often a node may be in trouble within Times.Falls before it flaps.
const flapping = 3

// Watch is what a leader remembers of nodes: since when each is in trouble, how often it was,
// and who reaches it. It begins empty with each term of leading, so all times begin anew: a
// service that keeps changing its leader must not move data.
type Watch struct {
	// Times are StandardTimes if they are zero.
	Times Times
	// Pause lets commands go on during a round, which may change what is agreed; nil: nobody waits. Meanwhile others may
	// report and ask about nodes (reach.go).
	Pause func()
	// Usage is optional. Without it no copy is rebuilt in place.
	Usage Usage
	began time.Duration // when it saw nodes first
	saw   time.Duration // and last
	nodes map[block.NodeID]*memory
	// suspects are the nodes that every witness is asked about, by id. due are others that need a routine greeting.
	suspects, due []block.NodeID
	gateways      map[metadata.GatewayID]misses
	// changes is the progress of the steward's own changes; cancelled is when a group's attempt to take a zone back
	// was last cancelled.
	changes   map[groupID]progress
	cancelled map[groupID]time.Duration
}

// Times are the spans by which a Watch judges. Simulated worlds have shorter ones.
type Times struct {
	Together time.Duration // within which troubles have one cause (H6)
	Fresh    time.Duration // for which a witness's word counts: it is asked about twice a second
	Falls    time.Duration // within which troubles are counted and added up (H9)
	Patience time.Duration // for which a change may make no progress (H13), and disks may be slow (H27)
	Back     time.Duration // after which a cancelled attempt to take a zone back is repeated (L10)
}

// StandardTimes are those of real clusters.
var StandardTimes = Times{Together: 10 * time.Minute, Fresh: 10 * time.Second, Falls: time.Hour, Patience: 10 * time.Minute, Back: 5 * time.Minute}

func (w *Watch) times() Times {
	if w.Times == (Times{}) {
		return StandardTimes
	}
	return w.Times
}

func (w *Watch) pause() {
	if w.Pause != nil {
		w.Pause()
	}
}

// memory is what is remembered of one node.
type memory struct {
	trouble bool
	planned bool          // it was in maintenance when it was seen last
	since   time.Duration // the trouble, or the last one's end
	kept    time.Duration // when a person has said last that it keeps its copies
	before  []spell       // troubles of the last hour that are over
	// up, boot and zone are as See saw them last.
	up   bool
	boot block.Boot
	zone block.Zone
	reach
	stalled time.Duration // when a change that copied to it was last cancelled for lack of progress
	// rebuilt are the groups whose copies were rebuilt in place lately, the last one at rebuiltAt. They are not
	// rebuilt again, even if the disk refills: donors give out trimmed blocks until their floors pass the TRIM.
	rebuilt   []groupID
	rebuiltAt time.Duration
	// drags is since when its flushes take too long; until slowUntil its disk counts as slow (H27).
	drags, slowUntil time.Duration
}

type spell struct{ from, to time.Duration }

// never is before any moment.
const never = -time.Duration(1 << 62)

func (w *Watch) of(id block.NodeID) *memory {
	m := w.nodes[id]
	if m == nil {
		if w.nodes == nil {
			w.nodes = make(map[block.NodeID]*memory)
		}
		m = &memory{since: never, kept: never, reach: untried, stalled: never, drags: never, slowUntil: never}
		w.nodes[id] = m
	}
	return m
}

// See notes how the nodes are now, and sets Unreachable in them. A node is in trouble while it is not usable (L6).
// A leader that is too young to have heard all of them must not call it.
func (w *Watch) See(now time.Duration, nodes []metadata.Node) {
	if w.nodes == nil {
		w.began = now
	}
	known := make(map[block.NodeID]bool, len(nodes))
	for i := range nodes {
		n := &nodes[i]
		known[n.ID] = true
		m := w.of(n.ID)
		w.seeReach(now, n, m)
		switch is := !n.Usable(); {
		case is && !m.trouble:
			m.trouble, m.since = true, now
			if !n.Up {
				m.since = now - n.Silent
			}
		case !is && m.trouble:
			if !m.planned { // else it is no sign of a common cause, nor of flapping (H8)
				m.before = append(m.before, spell{m.since, now})
			}
			m.trouble, m.since = false, now
		}
		m.planned = n.Maintenance > 0
		if now-m.rebuiltAt >= w.times().Patience {
			m.rebuilt = nil
		}
		m.before = slices.DeleteFunc(m.before, func(s spell) bool { return s.to < now-w.times().Falls })
	}
	w.compareFlushes(now, nodes)
	maps.DeleteFunc(w.nodes, func(id block.NodeID, _ *memory) bool { return !known[id] })
	w.saw = now
	w.listQuestions(now, nodes)
}

// Keep records that an operator has activated a node. If it is in trouble its time starts again, and its earlier
// restarts and stalls no longer count against it.
func (w *Watch) Keep(now time.Duration, id block.NodeID) {
	if m := w.nodes[id]; m != nil {
		m.kept, m.stalled = now, never
	}
}

// usableFor is how long this leader has seen a node without trouble.
func (w *Watch) usableFor(now time.Duration, id block.NodeID) time.Duration {
	if m := w.of(id); !m.trouble {
		return now - max(m.since, w.began)
	}
	return 0
}

// flaps reports whether a node was in trouble again and again within the last hour.
func (m *memory) flaps() bool {
	n := 0
	for _, s := range m.before {
		if s.from > m.kept {
			n++
		}
	}
	if m.trouble {
		n++
	}
	return n >= flapping
}

// lasting is for how long a node is in trouble; of one that flaps, how long in all within the
// last hour.
func (m *memory) lasting(now, falls time.Duration) (sum time.Duration) {
	if m.trouble {
		sum = now - m.since
	}
	if !m.flaps() {
		return sum
	}
	for _, s := range m.before {
		sum += s.to - max(s.from, now-falls)
	}
	return sum
}
