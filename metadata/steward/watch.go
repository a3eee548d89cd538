package steward

import (
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/metadata"
)

const (
	// flapping is how often a node may be in trouble within Times.Falls before it flaps.
	flapping = 3
	// askedMost bounds the nodes that witnesses are asked about. Where more are silent all of them are asked
	// about some, for so long, and then about the next.
	askedMost = 64
	askedFor  = 2 * time.Second
)

// Watch is what a leader remembers of nodes: since when each is in trouble, how often it was,
// and who reaches it. It begins empty with each term of leading, so all times begin anew: a
// service that keeps changing its leader must not move data.
type Watch struct {
	// Times are StandardTimes if they are zero.
	Times Times
	// Pause lets commands go on during a round, which may change what is agreed; nil: nobody waits. Meanwhile others may
	// call Hear and Ask.
	Pause func()
	began time.Duration // when it saw nodes first
	saw   time.Duration // and last
	nodes map[block.NodeID]*memory
	// silent are those in trouble, by id.
	silent []block.NodeID
}

// Times are the spans by which a Watch judges. Simulated worlds have shorter ones.
type Times struct {
	Together time.Duration // within which troubles have one cause (H6)
	Fresh    time.Duration // for which a witness's word counts: it is asked about twice a second
	Falls    time.Duration // within which troubles are counted and added up (H9)
	Patience time.Duration // for which a change waits for a target that is in trouble (H13), and disks may be slow (H27)
	Back     time.Duration // for which a zone has to be there again (H28)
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
	reached time.Duration // when somebody reached it last, though the leader does not hear it
	missed  time.Duration // when somebody said last that it does not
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
		m = &memory{since: never, kept: never, reached: never, missed: never, drags: never, slowUntil: never}
		w.nodes[id] = m
	}
	return m
}

// inTrouble reports whether a node has to be done without: it is silent, or its disk has failed.
func inTrouble(n *metadata.Node) bool { return !n.Up || n.Health.Failed != "" }

// See notes how the nodes are now. A leader that is too young to have heard all of them must not
// call it.
func (w *Watch) See(now time.Duration, nodes []metadata.Node) {
	if w.nodes == nil {
		w.began = now
	}
	known := make(map[block.NodeID]bool, len(nodes))
	for i := range nodes {
		n := &nodes[i]
		known[n.ID] = true
		m := w.of(n.ID)
		switch is := inTrouble(n); {
		case is && !m.trouble:
			m.trouble, m.since = true, now
			if !n.Up {
				m.since = now - n.Silent
			}
		case !is && m.trouble:
			if !m.planned { // else it is no sign of a common cause, nor of flapping (H8)
				m.before = append(m.before, spell{m.since, now})
			}
			m.trouble, m.since, m.reached, m.missed = false, now, never, never
		}
		m.planned = n.Maintenance > 0
		m.before = slices.DeleteFunc(m.before, func(s spell) bool { return s.to < now-w.times().Falls })
	}
	w.compareFlushes(now, nodes)
	w.saw, w.silent = now, nil
	for id, m := range w.nodes {
		if !known[id] {
			delete(w.nodes, id)
		} else if m.trouble {
			w.silent = append(w.silent, id)
		}
	}
	slices.Sort(w.silent)
}

// Keep notes that a person wants a node to keep its copies. If it is in trouble its time begins anew.
func (w *Watch) Keep(now time.Duration, id block.NodeID) {
	if m := w.nodes[id]; m != nil {
		m.kept = now
	}
}

// Ask are nodes that the leader does not hear: witnesses are to say whether they reach them (H7).
func (w *Watch) Ask() []block.NodeID {
	if len(w.silent) == 0 {
		return nil
	}
	from := int(w.saw/askedFor) % w.parts() * askedMost
	return slices.Clone(w.silent[from:min(len(w.silent), from+askedMost)])
}

// parts are how many times witnesses are asked until that was about all.
func (w *Watch) parts() int { return max(1, (len(w.silent)+askedMost-1)/askedMost) }

// fresh is for how long a witness's word counts.
func (w *Watch) fresh() time.Duration { return w.times().Fresh * time.Duration(w.parts()) }

// Hear notes what a witness says of nodes that it was asked about.
func (w *Watch) Hear(now time.Duration, said metadata.Reached) {
	for _, id := range said.Reached {
		if m := w.nodes[id]; m != nil {
			m.reached = now
		}
	}
	for _, id := range said.Missed {
		if m := w.nodes[id]; m != nil {
			m.missed = now
			if mutant.On(mutant.OneWitness) {
				m.reached = never
			}
		}
	}
}

// staysBack reports whether a node has been without trouble for as long as a zone has to be (H28).
func (w *Watch) staysBack(now time.Duration, id block.NodeID) bool {
	m := w.of(id)
	return !m.trouble && now-max(m.since, w.began) >= w.times().Back
}

// flaps reports whether a node was in trouble again and again within the last hour.
func (m *memory) flaps() bool {
	n := len(m.before)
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
