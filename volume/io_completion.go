package volume

import (
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
)

// Waiter receives the result of an operation.
type Waiter interface {
	// Done is called exactly once, from any goroutine, possibly before the call that started the
	// operation returns. It must not block.
	Done(err error)
	// Flusher is called before Done. When several operations complete together, each distinct
	// Flusher is flushed once, after all of them.
	Flusher() Flusher
	// HungUp reports whether the client has disconnected. It is called after the operation had to
	// wait, and before it takes effect. It must not block, because locks may be held.
	HungUp() bool
	// Cut reports whether the client's connection was replaced by a newer one, after which none of
	// its changes may take effect (A6). It is called whenever a change gets its LSN, so it must be
	// cheap.
	Cut() bool
}

// Flusher sends the results that its waiters have received. Values must be comparable.
type Flusher interface{ Flush() }

// Extent is a range of bytes with the same allocation state.
type Extent struct {
	Length block.ByteCount
	// Hole means that the extent is not allocated. Zero means that it reads as zeroes.
	Hole, Zero bool
}

// outbox collects what a goroutine must do at the end of its work, outside of locks: waiters to
// notify, links with queued frames to flush, and the waiters' flushers.
type outbox struct {
	links    []*link
	flushers []Flusher
	pending  []notification
}

type notification struct {
	w   Waiter
	err error
}

func (b *outbox) link(l *link) {
	if !slices.Contains(b.links, l) {
		b.links = append(b.links, l)
	}
}

// notify queues a notification for w. run delivers it, so that it never happens under a lock.
func (b *outbox) notify(w Waiter, err error) { b.pending = append(b.pending, notification{w, err}) }

// run notifies the waiters and flushes the links and flushers.
func (b *outbox) run() {
	for len(b.pending) > 0 {
		for i := range b.pending {
			t := b.pending[i]
			b.pending[i] = notification{}
			if f := t.w.Flusher(); !slices.Contains(b.flushers, f) {
				b.flushers = append(b.flushers, f)
			}
			t.w.Done(t.err)
		}
		b.pending = b.pending[:0]
	}
	for i, l := range b.links {
		l.flush()
		b.links[i] = nil
	}
	b.links = b.links[:0]
	for i, f := range b.flushers {
		f.Flush()
		b.flushers[i] = nil
	}
	b.flushers = b.flushers[:0]
}
