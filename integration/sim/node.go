package sim

import (
	"fmt"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/segmentd/segment"
	"github.com/sextantdisk/sextant/wire"
)

// node is a segment daemon with its disk, on which all its segments share one
// log.
type node struct {
	w    *World
	no   int
	name block.NodeID
	zone int
	slow bool
	// address counts how often it has moved.
	address int
	// writer is the highest epoch of a message that it has accepted since its last heartbeat (L13).
	writer block.VolumeEpoch
	// placed is the disk that the metadata service knows this node by, disk
	// what it has: when that is lost the node comes back with another one.
	placed, disk block.DiskID

	life        uint32 // counts crashes: what was under way before is void
	down        bool
	failed      bool // its disk has reported an error: it answers nothing (S3)
	asleepUntil time.Duration
	stallUntil  time.Duration
	hushUntil   time.Duration // the metadata service does not hear it before
	full        int           // 1: it says that it is full; 2: it takes no data
	gone        bool
	accepted    segment.Connection // the last one

	identity
	admission admission
	archive   archive
	forgotten forgotten
	older     bool // its disk went back, and will be doubted at the next start

	replicas []*replica
	log      log
}

func newNode(w *World, no int) *node {
	disk := block.DiskID{15: byte(no + 1)}
	n := &node{w: w, no: no, name: block.NodeID(fmt.Sprintf("n%d", no)), zone: zoneOf(no), placed: disk, disk: disk, identity: identity{boot: 1, length: 1}}
	n.log.n, n.admission.n, n.archive.n, n.forgotten.n = n, n, n, n
	return n
}

// zoneOf gives two of the first six nodes to each zone, and the others in turn.
func zoneOf(no int) int {
	if no < members {
		return no / 2
	}
	return no % zones
}

// awake reports whether the process runs; if not, the event comes when it does.
func (n *node) awake(e *event) bool {
	if n.asleepUntil > n.w.now && !n.down {
		n.w.postpone(n.asleepUntil, *e)
		return false
	}
	return true
}

func (n *node) replica(id block.SegmentID) *replica {
	for _, r := range n.replicas {
		if r.id == id {
			return r
		}
	}
	return nil
}

// receive takes a gateway's message, as segmentd does.
func (n *node) receive(m *message) {
	c := m.conn
	if m.sort == msgMend {
		n.mend(m)
		return
	}
	if n.failed {
		n.refuse(m, &wire.Refuse{Kind: block.Unavailable, Message: "the disk has failed"})
		return
	}
	r := n.replica(m.id.Segment)
	if m.sort == msgJoin && (r == nil || r.core == nil) {
		n.bear(m)
		return
	}
	if r == nil || r.core == nil {
		n.refuse(m, &wire.Refuse{Kind: block.NotFound, Message: "not here"})
		return
	}
	before := r.core.Promised()
	switch m.sort {
	case msgJoin, msgPing:
		r.bare(m)
	case msgWrite:
		r.write(m)
	case msgCatchUp:
		r.catchUp(m)
	case msgRead:
		r.read(m)
	}
	if now := r.core.Promised(); now < before {
		n.w.oracle.fail(r.group, "node %d: the promise went back from %d to %d (I2), by a message of gateway %d", n.no, before, now, c.g.epoch)
	}
}

// refuse answers with a refusal.
func (n *node) refuse(m *message, refusal *wire.Refuse) {
	if n.w.trace.keep {
		n.w.note(m.group, "node %d refuses gateway %d: %s", n.no, m.conn.g.epoch, refusal.Message)
	}
	sort := msgAck
	if m.sort == msgRead {
		sort = msgData
	}
	a := n.w.newMessage(sort)
	a.group, a.id, a.refuse, a.slot, a.gen = m.group, m.id, refusal, m.slot, m.gen
	m.conn.reply(m.life, a)
}

// fromPeer takes a message of another node.
func (n *node) fromPeer(m *message) {
	switch m.sort {
	case msgAsk:
		n.give(m)
	case msgAnswer:
		m.source.answer(m)
	}
}

// after has the process, in a life, do something later: when it runs.
func (n *node) after(life uint32, d time.Duration, do func()) {
	n.w.after(d, func() {
		switch {
		case n.life != life || n.down:
		case n.asleepUntil > n.w.now:
			n.after(life, n.asleepUntil-n.w.now, do)
		default:
			do()
		}
	})
}

// crash ends the process: what was not flushed is lost, but for a part of what
// was on its way to the disk.
func (n *node) crash(downFor time.Duration) {
	if n.down || n.gone {
		return
	}
	w := n.w
	n.life++
	n.down = true
	n.log.tear()
	n.asleepUntil = 0
	n.cutAll()
	life := n.life
	w.after(downFor, func() {
		if n.life == life && !n.gone {
			n.restart()
		}
	})
}

// cutAll ends the node's connections; nothing more of them arrives.
func (n *node) cutAll() {
	for _, g := range n.w.gateways.all {
		if c := g.conns[n.no]; !g.dead {
			c.cut()
			c.lateUntil = 0
		}
	}
}

// restart makes the daemon again from its disk.
func (n *node) restart() {
	if n.w.faults.Beat != 0 {
		n.admission.begin()
		return
	}
	n.serve()
}

// serve is what a daemon does when it has registered.
func (n *node) serve() {
	n.down, n.failed, n.older = false, false, false
	n.obeySoon()
	for _, r := range n.replicas {
		r.load()
	}
	n.forgotten.count()
	if n.w.trace.keep {
		n.w.note(nobody, "node %d is back", n.no)
	}
}
