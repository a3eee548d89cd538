package volume

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/volume/rmw"
	"github.com/sextantdisk/sextant/wire"
)

// edit changes a part of one block: read, modify, write (B1). When it reads, and
// who waits for it, is decided by package rmw.
type edit struct {
	rmw.Item
	g     *group
	op    *writeOp
	at    int    // first byte within the block
	with  []byte // what is put there; nil: zeroes
	n     int
	buf   *slab.Buffer // holds with
	image *slab.Buffer
	late  bool       // it had to wait before it could be read
	was   []wire.Run // what the block held

	committed block.LSN // the group's commit point when the edit arrived
}

// newEdit makes an edit of n bytes from at on, within a block.
func (g *group) newEdit(o *writeOp, b block.Index, at, n int, with []byte, buf *slab.Buffer) *edit {
	e := &edit{g: g, op: o, at: at, with: with, n: n, buf: buf}
	e.Item = rmw.Item{Block: b, Count: 1, Owner: e}
	return e
}

// editTime is more than an edit takes whose block can be read at once.
const editTime = 10 * time.Millisecond

// queued is a change that waits for an edit that it overlaps, or for its group to be
// open.
type queued struct {
	rmw.Item
	op     *writeOp
	change change
}

// waitLocked has a change wait.
func (g *group) waitLocked(o *writeOp, c change) {
	if c.buf != nil {
		c.buf.Retain()
	}
	q := &queued{op: o, change: c}
	q.Item = rmw.Item{Block: c.block, Count: c.count, Began: g.v.now(), Owner: q}
	g.mu.rmw.Wait(&q.Item)
}

// end tells who has waited, and gives the memory back.
func (q *queued) end(b *outbox, err error) {
	q.op.pieceDone(b, err)
	if q.change.buf != nil {
		q.change.buf.Release()
	}
}

// edit begins an edit, or queues it behind others of its block.
func (g *group) edit(b *outbox, e *edit) {
	g.mu.Lock()
	defer g.mu.Unlock()
	e.Began = g.v.now()
	if g.mu.gone {
		e.end(b, g.v.ended())
		return
	}
	e.committed = g.mu.machine.Committed()
	if g.mu.rmw.Overlaps(e.Block, 1) {
		e.late = true
		g.mu.rmw.Wait(&e.Item)
		return
	}
	g.startEditLocked(b, e)
}

func (g *group) startEditLocked(b *outbox, e *edit) {
	g.startChangerLocked(b, &e.Item)
	e.late = e.late || e.image == nil
}

// changer is an item of package rmw that reads before it makes its records.
type changer interface {
	read() *readOp // begins nothing yet
	// goOnLocked makes the records, or ends the changer with the error of its read.
	goOnLocked(b *outbox, err error)
	end(b *outbox, err error)
}

// startChangerLocked begins one that overlaps nobody.
func (g *group) startChangerLocked(b *outbox, i *rmw.Item) {
	if g.mu.stranded.hopeless(g.v.hold(), g.roster.Load()) {
		endWaiting(b, i, g.heldLocked())
		return
	}
	g.mu.rmw.Start(i)
	if g.mu.machine.Phase() == pg.Idle {
		g.stepLocked(b, pg.Input{Kind: pg.Start})
	}
	g.advanceEditsLocked()
}

// advanceEditsLocked lets those read whose time has come.
func (g *group) advanceEditsLocked() {
	m := g.mu.machine
	if m.Phase() != pg.Open {
		return
	}
	for _, i := range g.mu.rmw.Ready(nil, m.Tail(), m.Committed()) {
		r := i.Owner.(changer).read()
		// Not from here: this may be in the middle of a step.
		g.v.later(func(b *outbox) { r.begin(b) })
	}
}

// wasRead has a changer go on, and then who waits for it. It may be called with the group's lock, if the read has failed
// at once; so it does that later.
func (g *group) wasRead(i *rmw.Item, err error) {
	g.v.later(func(b *outbox) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.mu.gone {
			return // abandonLocked has ended it
		}
		g.mu.rmw.Done(i)
		i.Owner.(changer).goOnLocked(b, err)
		g.runQueueLocked(b)
		g.stepLocked(b, pg.Input{Kind: pg.Collect})
	})
}

// read is called with the group's lock held.
func (e *edit) read() *readOp {
	e.image = slab.Get(block.Size)
	r := &readOp{g: e.g, owner: e, block: e.Block, count: 1, dst: e.image.Bytes(), began: e.Began}
	if e.g.mu.machine.Committed() > e.committed {
		r.began = e.g.v.now() // waiting behind records that commit does not use up the hold time (L2)
	}
	r.runs = func(runs []wire.Run) { e.was = append(e.was[:0], runs...) }
	if o := e.g.v.lower(); o != nil {
		o.complete(r)
	}
	return r
}

func (e *edit) pieceDone(_ *outbox, err error) { e.g.wasRead(&e.Item, err) }

// goOnLocked has the block's image: modify and write.
func (e *edit) goOnLocked(b *outbox, err error) {
	g := e.g
	if err == nil && (e.late || g.v.now()-e.Began > editTime) && hungUp(e.op.waiter) {
		err = errHungUp
	}
	if err != nil {
		e.end(b, err)
		return
	}
	image := e.image.Bytes()
	if e.with == nil {
		clear(image[e.at : e.at+e.n])
	} else {
		copy(image[e.at:], e.with)
	}
	g.recordLocked(b, e.op, change{
		typ: wire.RecordWrite, block: e.Block, count: 1, data: image, seals: g.v.sealing.seal(g.index, e.Block, image), // one block: that is short
		buf: e.image, asked: true, over: g.fitsLocked(e.was, 1),
	})
	e.release()
}

// runQueueLocked issues what waited, in its order, as far as it no longer
// overlaps, once the group is open.
func (g *group) runQueueLocked(b *outbox) {
	if g.mu.machine.Phase() != pg.Open {
		return
	}
	for i := g.mu.rmw.Next(); i != nil; i = g.mu.rmw.Next() {
		switch w := i.Owner.(type) {
		case *edit:
			g.startEditLocked(b, w)
		case changer:
			g.startChangerLocked(b, i)
		case *queued:
			g.lateLocked(b, w.op, w.change)
			if w.change.buf != nil {
				w.change.buf.Release()
			}
		}
	}
}

// failHeldEditsLocked fails the edits that have waited for the hold time, and
// what has waited behind them (B5).
func (g *group) failHeldEditsLocked(b *outbox) {
	if g.mu.rmw.Len() == 0 || g.mu.machine.Committing() {
		return // they wait behind records that commit, which is no failure (L2)
	}
	if !g.v.heldOut(0) {
		return // the gateway has not run for that long
	}
	held := g.mu.rmw.Expire(nil, g.v.now()-g.v.hold())
	for _, i := range held {
		endWaiting(b, i, g.heldLocked())
	}
	if len(held) > 0 {
		g.runQueueLocked(b)
		g.stepLocked(b, pg.Input{Kind: pg.Collect})
	}
}

// endWaiting tells whoever an item is of.
func endWaiting(b *outbox, i *rmw.Item, err error) {
	i.Owner.(interface{ end(b *outbox, err error) }).end(b, err)
}

// end tells the op and gives the memory back.
func (e *edit) end(b *outbox, err error) {
	e.op.pieceDone(b, err)
	e.release()
}

func (e *edit) release() {
	if e.image != nil {
		e.image.Release()
		e.image = nil
	}
	if e.buf != nil {
		e.buf.Release()
		e.buf = nil
	}
}
