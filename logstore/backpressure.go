package logstore

import (
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
)

const (
	// waitFree is the polling interval while waiting for a free log file.
	waitFree = 2 * time.Millisecond
	// maxWaitFree limits how long records with payload wait for a free file after the cleaner last
	// made progress. maxWaitAll limits the total wait, and is shorter than the senders' timeout.
	maxWaitFree = 5 * time.Second
	maxWaitAll  = 20 * time.Second
)

// commit builds a batch and makes it durable. If only the disk's space reserve is left, it leaves
// out the requests that carry data, which wait for the cleaner and fail if it cannot make room. The
// others proceed without them (trap T29). Error kinds: the same as for write.
func (w *hotLog) commit() error {
	w.build()
	err := w.write()
	if w.batch.class() != classClient || block.KindOf(err) != block.NoSpace {
		if w.batch.class() == classClient {
			w.spaceWait = spaceWait{}
		}
		return err
	}
	for _, t := range w.batch.tickets {
		t.at = t.from
	}
	if !w.mayWait() {
		w.refusePayloads(err)
	}
	w.batch.reset()
	w.batch.skipPayloads = true
	w.build()
	if len(w.batch.items) == 0 {
		return w.waitForCleaner(err)
	}
	return w.write()
}

func (w *hotLog) mayWait() bool {
	if w.store.cfg.manual || !w.store.cleaner.canFree() || !w.spaceWait.worthWaiting(w.store.cfg.Clock.Now(), w.store.throttle.progressCount.Load()) {
		w.spaceWait = spaceWait{}
		return false
	}
	return true
}

// spaceWait tracks how long records with payload have been waiting for room. It is zero if none
// are.
type spaceWait struct {
	since, lastProgress time.Time // when the wait began, and when the cleaner last freed something
	progressCount       uint64    // the throttle's progress count at that time
}

// worthWaiting reports whether it is worth waiting longer. A busy machine cleans slowly, but its
// disk is not full as long as the cleaner makes progress.
func (w *spaceWait) worthWaiting(now time.Time, wins uint64) bool {
	if w.since.IsZero() {
		w.since, w.lastProgress, w.progressCount = now, now, wins
	}
	if wins != w.progressCount {
		w.lastProgress, w.progressCount = now, wins
	}
	return now.Sub(w.lastProgress) < maxWaitFree && now.Sub(w.since) < maxWaitAll
}

// waitForCleaner gives the cleaner time to work when all queued records are waiting for space. err
// is the error that made them wait.
func (w *hotLog) waitForCleaner(err error) error {
	if w.spaceWait.since.IsZero() {
		return err // the records were refused
	}
	w.store.cleaner.wake.notify()
	sleep(w.store.cfg.Clock, waitFree, w.store.stop)
	if stopped(w.store.stop) {
		w.refusePayloads(err)
	}
	return nil
}

func (w *hotLog) refusePayloads(err error) {
	w.store.mu.Lock()
	defer w.store.mu.Unlock()
	for _, t := range w.backlog {
		if t.bytes > 0 {
			w.finishLocked(t, err)
		}
	}
	w.compactLocked()
}

type waitingSegments map[*Segment]bool

// mustWait reports whether the queued request t must wait for disk space. It must if it carries
// data, or if it would overtake a waiting request of its segment with a promise to refuse older
// gateways (trap T4): once a promise is acknowledged, each earlier write must be durable or never
// become so. Changes and the cleaner's records may overtake, as reads depend only on LSNs (R19).
func (h *waitingSegments) mustWait(t *Ticket) bool {
	wait := t.bytes > 0
	for i := range t.steps {
		st := &t.steps[i]
		wait = wait || (st.internal != nil && !t.housekeeping && (*h)[st.seg])
	}
	if !wait {
		return false
	}
	if *h == nil {
		*h = make(waitingSegments)
	}
	for i := range t.steps {
		if g := t.steps[i].seg; g != nil {
			(*h)[g] = true
		}
	}
	return true
}

// writeThrottle throttles client writes when few files are free. Clients may write as much as the
// cleaner frees, chunk by chunk. That slows all of them a little, instead of stopping some when the
// last file is full.
type writeThrottle struct {
	on atomic.Bool
	// credit is the bytes that the cleaner has freed minus the bytes that clients have written since
	// throttling began. It stays between minCredit and maxCredit.
	credit atomic.Int64
	// halved is set while clients get only half of what the cleaner frees (allocator.waiveShortfall).
	halved atomic.Bool
	// suspended is set while the cleaner logs which files it has emptied. Throttling that write
	// would delay the reuse of those files.
	suspended     atomic.Bool
	progress      signal
	progressCount atomic.Uint64 // how often the cleaner has freed something
}

// cost returns the free space that a batch with the given payload takes from the cleaner. It adds
// the headroom for the leaves that are new since the last call: 24 KiB for a first write to a leaf.
func (w *hotLog) cost(payload block.ByteCount) block.ByteCount {
	was := w.leaves
	if w.leaves = block.ByteCount(w.store.liveCounts.leaves.Load()); w.leaves <= was {
		return payload
	}
	_, headroom := w.store.allocator.limit() // 0 if there is enough space outside Config.Capacity
	return payload + min(headroom, headroomFor(w.leaves-was, 0, 0))
}

const (
	minCredit = -int64(MaxBatch)
	maxCredit = int64(MaxBatch)
	// maxThrottleDelay limits how long one batch is delayed. While files are left, writes continue
	// even if the cleaner frees nothing.
	maxThrottleDelay = 100 * time.Millisecond
)

func (t *writeThrottle) set(on bool) {
	switch was := t.on.Swap(on); {
	case on && !was:
		t.credit.Store(0)
	case was && !on:
		t.progress.notify()
	}
}

func (t *writeThrottle) addCredit(n block.ByteCount) {
	t.progressCount.Add(1)
	if t.halved.Load() {
		n /= 2
	}
	if t.on.Load() && t.credit.Add(int64(n)) > maxCredit {
		t.credit.Store(maxCredit)
	}
	t.progress.notify()
}

func (t *writeThrottle) suspend() (done func()) {
	t.suspended.Store(true)
	t.progress.notify()
	return func() { t.suspended.Store(false) }
}

// admit waits until n more bytes may be written.
func (t *writeThrottle) admit(n block.ByteCount, c clock.Clock, stop <-chan struct{}) {
	if !t.on.Load() {
		return
	}
	if t.credit.Add(-int64(n)) < minCredit {
		t.credit.Store(minCredit)
	}
	until := c.Now().Add(maxThrottleDelay)
	for t.on.Load() && !t.suspended.Load() && t.credit.Load() < 0 {
		left := until.Sub(c.Now())
		if left <= 0 || !t.progress.wait(c, left, stop) {
			return
		}
	}
}
