package volume

import (
	"sync"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume/pg"
)

// This file handles unplaced groups, which have no segments yet. They read as zeroes, and zeroing
// them completes immediately, without contacting any segment (B4). If a gateway is cut off, and its
// successor creates and writes such a group, only the metadata service can tell the old gateway. So
// a gateway treats a group as empty only for a lease period after the service has confirmed its
// epoch (R14, protocol §2.4). The successor acknowledges no write in a group while a gateway that
// does not know the group may still hold such a lease (quorum.EmptyWaits).

// leaseWaiter is an operation that waits for the next lease renewal to confirm that this gateway
// still owns the volume.
type leaseWaiter struct {
	since pg.Time
	f     func(b *outbox, err error)
}

// leaseWaiters holds the operations that wait for a lease renewal to confirm that groups without
// segments are still empty.
type leaseWaiters struct {
	*writerSession
	mu struct {
		sync.Mutex
		unsure []leaseWaiter
	}
}

// whenKnownEmpty calls f once it is certain that no other gateway has written to the groups that
// have no segments here, which is usually immediately. It calls f with an error if the volume shuts
// down or the I/O timeout expires first (B5).
func (v *Volume) whenKnownEmpty(b *outbox, f func(b *outbox, err error)) {
	if v.emptyKnown() {
		f(b, nil)
		return
	}
	v.leaseWaiters.wait(b, f)
}

func (w *leaseWaiters) wait(b *outbox, f func(b *outbox, err error)) {
	w.mu.Lock()
	err := w.ended()
	sure := err == nil && w.emptyKnown() // check again under the lock, or we could miss the wakeup
	if err == nil && !sure {
		w.mu.unsure = append(w.mu.unsure, leaseWaiter{w.now(), f})
	}
	w.mu.Unlock()
	if err != nil || sure {
		f(b, err)
	}
}

// resume resumes the operations that waited for a confirmation. The caller must have recorded the
// confirmation.
func (w *leaseWaiters) resume() {
	if !w.emptyKnown() {
		return // the confirmation expired in transit
	}
	w.mu.Lock()
	waiting := w.mu.unsure
	w.mu.unsure = nil
	w.mu.Unlock()
	var b outbox
	for _, u := range waiting {
		u.f(&b, nil)
	}
	b.run()
}

// fail fails the operations that have waited for at least the given time.
func (w *leaseWaiters) fail(b *outbox, waited pg.Time, err error) {
	now := w.now()
	awake := w.pauses.runningSince(now)
	var late []leaseWaiter
	w.mu.Lock()
	keep := w.mu.unsure[:0]
	for _, u := range w.mu.unsure {
		if now-max(u.since, awake) >= waited {
			late = append(late, u)
			continue
		}
		keep = append(keep, u)
	}
	clear(w.mu.unsure[len(keep):])
	w.mu.unsure = keep
	w.mu.Unlock()
	for _, u := range late {
		u.f(b, err)
	}
}

// failTimedOut fails the operations that have waited for the I/O timeout.
func (w *leaseWaiters) failTimedOut() {
	var b outbox
	w.fail(&b, w.ioTimeout(), block.Errorf(block.Unavailable,
		"volume %s: timed out after %v waiting for the metadata service to confirm that this range was never written", w.info.Name, w.ioTimeout()))
	b.run()
}
