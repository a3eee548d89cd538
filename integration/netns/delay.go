package netns

import (
	"container/heap"
	"time"

	"golang.org/x/sys/unix"
)

// delayedPacket is a queued packet.
type delayedPacket struct {
	due      time.Time
	order    int // breaks ties between parcels that are due at the same time
	held     bool
	from, to *Host
	packet   []byte
}

// queue holds the packets to deliver later: those that are due at a time, and those that a fault
// holds back. Invariant: bytes is the total size of both, and at most maxHeld.
type queue struct {
	timed packetHeap
	held  []delayedPacket
	order int
	bytes int
}

// push queues p, and reports whether there was room for it.
func (q *queue) push(p delayedPacket) bool {
	if q.bytes+len(p.packet) > int(maxHeld) {
		return false
	}
	q.bytes += len(p.packet)
	q.order++
	p.order = q.order
	if p.held {
		q.held = append(q.held, p)
	} else {
		heap.Push(&q.timed, p)
	}
	return true
}

// release moves the held packets for which holds returns false to the timed queue.
func (q *queue) release(holds func(delayedPacket) bool) {
	kept := q.held[:0]
	for _, p := range q.held {
		if holds(p) {
			kept = append(kept, p)
		} else {
			heap.Push(&q.timed, p)
		}
	}
	clear(q.held[len(kept):])
	q.held = kept
}

// pop removes and returns the first packet that is due. If none is due, next is when one will be,
// or zero if none is scheduled.
func (q *queue) pop(now time.Time) (p delayedPacket, ok bool, next time.Time) {
	if len(q.timed) == 0 {
		return p, false, next
	}
	if q.timed[0].due.After(now) {
		return p, false, q.timed[0].due
	}
	p = heap.Pop(&q.timed).(delayedPacket)
	q.bytes -= len(p.packet)
	return p, true, next
}

// deliver delivers delayed packets until the network is closed.
func (n *Network) deliver() {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		n.mu.Lock()
		n.mu.late.release(func(p delayedPacket) bool { return n.mu.links[p.from.index][p.to.index].rule.Hold })
		p, ok, next := n.mu.late.pop(time.Now())
		n.mu.Unlock()
		if ok {
			p.to.receive(p.packet)
			continue
		}
		wait := time.Hour
		if !next.IsZero() {
			wait = time.Until(next)
		}
		if wait < time.Millisecond {
			// In an idle process, Go's timers would round this up to a millisecond.
			_ = unix.Nanosleep(new(unix.NsecToTimespec(max(0, wait.Nanoseconds()))), nil) // if it is interrupted, the loop waits again
			continue
		}
		timer.Reset(wait)
		select {
		case <-n.closing:
			return
		case <-n.wake:
		case <-timer.C:
		}
	}
}

// packetHeap is a min-heap, ordered by due time.
type packetHeap []delayedPacket

func (h packetHeap) Len() int { return len(h) }
func (h packetHeap) Less(i, j int) bool {
	if h[i].due.Equal(h[j].due) {
		return h[i].order < h[j].order
	}
	return h[i].due.Before(h[j].due)
}
func (h packetHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *packetHeap) Push(x any)   { *h = append(*h, x.(delayedPacket)) }
func (h *packetHeap) Pop() any {
	old := *h
	p := old[len(old)-1]
	old[len(old)-1] = delayedPacket{}
	*h = old[:len(old)-1]
	return p
}
