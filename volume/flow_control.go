package volume

import (
	"sync"
	"sync/atomic"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/flow"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/volume/quorum"
)

// waitList queues the segments (group members) that have records to send while their shared connection
// is full (L1). They then take turns to send. While the connection has room, senders only read the busy
// flag: they take no lock and wake no goroutine.
type waitList struct {
	// busy is set from the first call to add until all queued members have had their turn to send.
	busy atomic.Bool
	wake chan struct{} // signaled when a waiting member may be able to send

	// mu may be taken with a group's lock held, so it is released before each turn.
	mu struct {
		sync.Mutex
		queue flow.Queue[*Volume, *route]
	}
}

func (w *waitList) add(r *route) {
	w.mu.Lock()
	w.mu.queue.Add(r.group.v, r)
	w.busy.Store(true)
	w.mu.Unlock()
	w.signal()
}

// signal wakes serveTurns if any member is waiting. It never blocks.
func (w *waitList) signal() {
	if w.busy.Load() {
		signal(w.wake)
	}
}

func (w *waitList) next(queued block.ByteCount) (r *route, allowance block.ByteCount, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	r, allowance, ok = w.mu.queue.Next(queued)
	w.busy.Store(ok || w.mu.queue.Len() > 0)
	return r, allowance, ok
}

func (w *waitList) charge(sent block.ByteCount) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.queue.Charge(sent)
}

// serveTurns lets the members on the connection's wait list send in turn, until stop is closed.
// Members that are still waiting then are reset by the pg.Down input that follows.
func (l *link) serveTurns(o *recordConn, stop <-chan struct{}) {
	var b outbox
	for {
		select {
		case <-stop:
			return
		case <-o.waiting.wake:
		}
		// A failed connection discards its data and so never looks full. The loop still ends, because
		// each member stops at its limit of unacknowledged bytes (pg.SendWindow).
		for {
			r, allowance, ok := o.waiting.next(o.QueuedBytes())
			if !ok {
				break
			}
			o.waiting.charge(r.group.turn(&b, l, r.member, allowance))
		}
		b.run()
	}
}

// turn lets member m send up to allowance bytes over l, and returns how many it sent.
func (g *group) turn(b *outbox, l *link, m quorum.Member, allowance block.ByteCount) block.ByteCount {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.usesLinkLocked(l, m) {
		return 0
	}
	fx := g.mu.machine.Step(g.v.now(), pg.Input{Kind: pg.Turn, Member: m, Bytes: allowance})
	sent := fx.Sent
	g.applyEffects(b, fx)
	return sent
}

// awaitTurnsLocked queues members for a turn to send on their connections, which are full. It skips a
// member whose connection has closed (a pg.Down input will reset it) or that has left the group.
func (g *group) awaitTurnsLocked(members quorum.Votes) {
	for m, l := range g.membership.Load().links {
		if !members.Has(quorum.Member(m)) {
			continue
		}
		if o, r := l.out.Load(), l.route(g.mu.tags[m]); o != nil && r != nil {
			o.waiting.add(r)
		}
	}
}

// groupLinks implements pg.Links for a group.
type groupLinks group

// conn returns the record connection to member m, or nil.
func (g *groupLinks) conn(m quorum.Member) *recordConn {
	if l := g.membership.Load().links[m]; l != nil {
		return l.out.Load()
	}
	return nil
}

func (g *groupLinks) Room(m quorum.Member) block.ByteCount {
	o := g.conn(m)
	if o == nil {
		return 0
	}
	return flow.Room(o.QueuedBytes(), o.waiting.busy.Load())
}

func (g *groupLinks) Stalled(m quorum.Member) bool {
	o := g.conn(m)
	return o != nil && o.deadline.stalled()
}
