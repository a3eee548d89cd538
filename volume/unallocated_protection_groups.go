package volume

import (
	"slices"
	"sync"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume/pg"
)

// A group that was never written has no segments, and reads as zeroes (B4). If a gateway is cut off and
// its successor creates and writes such a group, no segment can tell the old gateway. So a gateway
// treats a group as empty only while the metadata service has recently confirmed its epoch, and the
// successor waits for that lease to expire (protocol §2.4, quorum.EmptyWaits).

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

// resume resumes the operations that waited for a lease renewal. Call it after the renewal is recorded.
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
	w.mu.unsure = slices.DeleteFunc(w.mu.unsure, func(u leaseWaiter) bool {
		expired := now-max(u.since, awake) >= waited
		if expired {
			late = append(late, u)
		}
		return expired
	})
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
