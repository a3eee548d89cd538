package logstore

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/ckpt"
)

// checkpointer is the goroutine that writes a checkpoint on request, or when enough has been logged
// since the last one. It runs from Open to Close. Close abandons a checkpoint in progress.
type checkpointer struct {
	store *Store
	wake  signal // check whether a checkpoint is due
	// Checkpoints are paced, to leave the disk to clients. urgent interrupts the current pause, and
	// skipPauses skips all pauses until a checkpoint is durable.
	urgent     signal
	skipPauses atomic.Bool
	// onDurable is called after each checkpoint, on the goroutine that took it.
	onDurable func()
	space     checkpointSpace

	mu struct {
		sync.Mutex
		wanted           bool
		started, durable ckpt.Generation
		ended            ckpt.Generation // the last that has succeeded or failed
		covered          ckpt.Positions  // log positions of the durable checkpoint
		next             chan struct{}   // if not nil, closed when a checkpoint ends
	}

	// taking is held while a checkpoint is taken. It guards the fields below.
	taking    sync.Mutex
	manifests [2]*ckpt.Manifest // as on disk; nil if absent or unknown
	slot      int               // index in manifests to write next
	parts     []livePart        // leaf files of the current checkpoint, ascending
	logged    uint64            // counters.logged at the last checkpoint; may wrap below zero
	swept     bool              // removeLeftovers has succeeded

	// spills lists the leaf files that Open has written, and spillFailed is set if it could not.
	spills      []ckpt.Generation
	spillFailed bool
}

const (
	// A checkpoint is due when the log has grown by costShare times the checkpoint's size, so that
	// checkpoints add little to the bytes written.
	costShare = 24
	// Once the log has grown by longTail bytes, growth of shortShare times the checkpoint's size
	// makes a checkpoint due. That keeps the replay to seconds even if the indexes take GiBs.
	longTail   = 4 * block.GiB
	shortShare = 8
	// ckptPause is the pause between two writes of index leaves, which gives 16 MiB/s. It is
	// shortened if the leaves would take longer than ckptMaxPacing.
	ckptPause     = 24 * time.Millisecond
	ckptMaxPacing = time.Minute
	// maxParts limits the number of leaf files that one checkpoint refers to.
	maxParts = 32
	// After a checkpoint, the checkpointer idles for ckptIdleFactor times the checkpoint's
	// duration, up to ckptMaxIdle, however often another is requested.
	ckptIdleFactor = 20
	ckptMaxIdle    = 5 * time.Second
)

// NoCheckpoints is a value of Config.CheckpointEvery that disables all checkpoints except those
// that cleaning needs.
const NoCheckpoints = ^block.ByteCount(0)

// Checkpoint saves the index at full speed, so that the next Open replays only what is logged after
// the call. Appends continue meanwhile. If ctx ends first, Checkpoint returns its error, even if the
// disk hangs, and the checkpoint goes on until Close. Error kinds: ReadOnly, Closed, Unavailable.
func (s *Store) Checkpoint(ctx context.Context) error {
	if s.cfg.ReadOnly {
		return block.Errorf(block.ReadOnly, "log store %s is open only for reading", s.dir)
	}
	c := &s.ckpt
	if c.current() {
		return nil
	}
	for g := c.request(); ; {
		ended, next := c.progress()
		switch err := s.Failed(); {
		case c.durable() >= g:
			return nil
		case err != nil:
			return err
		case ended >= g:
			return block.Errorf(block.Unavailable, "cannot write a checkpoint in %s", s.dir)
		}
		c.expedite() // once more after an earlier checkpoint, whose end has resumed the pauses
		select {
		case <-next:
		case <-s.stop:
			return errStopped
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// current reports whether Open would have nothing to replay.
func (c *checkpointer) current() bool {
	c.store.mu.Lock()
	applied := c.store.mu.applied
	c.store.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	return applied.Hot.Batch == c.mu.covered.Hot.Batch && applied.Cold.Batch == c.mu.covered.Cold.Batch
}

// progress returns the last checkpoint that has succeeded or failed, and a channel that is closed
// when the next one has.
func (c *checkpointer) progress() (ended ckpt.Generation, next <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.next == nil {
		c.mu.next = make(chan struct{})
	}
	return c.mu.ended, c.mu.next
}

// request asks for a checkpoint of everything applied so far, and returns its generation without
// waiting. The checkpoint exists once durable returns that generation or a higher one. A checkpoint
// that fails for lack of space is retried.
func (c *checkpointer) request() ckpt.Generation {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.wanted = true
	c.wake.notify()
	return c.mu.started + 1
}

// hurry makes sure that a checkpoint is in progress or about to start, without pauses. It is used
// when memory is short. Unlike request, it asks for no further checkpoint if one is in progress,
// because that one may free enough.
func (c *checkpointer) hurry() {
	c.mu.Lock()
	c.mu.wanted = c.mu.wanted || c.mu.started == c.mu.ended
	c.mu.Unlock()
	c.wake.notify()
	c.expedite()
}

// covers reports whether the current checkpoint includes all of f, so that no replay reads f.
func (c *checkpointer) covers(f *logFile) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.covered.Behind(&f.header)
}

// takeNow takes a checkpoint on the caller's goroutine, without pacing. Error kinds: any from take.
func (c *checkpointer) takeNow() error {
	c.expedite()
	return c.take(c.store.stop)
}

// suspend waits for the checkpoint in progress, and prevents others until resume is called.
func (c *checkpointer) suspend() (resume func()) {
	c.expedite()
	c.taking.Lock()
	return c.taking.Unlock
}

// expedite ends the pause between checkpoints, and skips the pauses within the current or next
// checkpoint. It is used when writes are waiting for files that only a checkpoint can free.
func (c *checkpointer) expedite() {
	c.skipPauses.Store(true)
	c.urgent.notify()
}

func pauseBetweenWrites(leaves int) time.Duration {
	return min(ckptPause, ckptMaxPacing/time.Duration(1+leaves/ckpt.LeavesPerWrite))
}

func (c *checkpointer) pause(d time.Duration, stop <-chan struct{}) bool {
	if c.skipPauses.Load() {
		return !stopped(stop)
	}
	return c.urgent.wait(c.store.cfg.Clock, d, stop)
}

// durable returns the generation of the current checkpoint, or 0 if there is none.
func (c *checkpointer) durable() ckpt.Generation {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.durable
}

func (c *checkpointer) begin() ckpt.Generation {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.started++
	c.mu.wanted = false
	return c.mu.started
}

// finish records that no checkpoint is in progress, and lets the pager use its result.
func (c *checkpointer) finish() {
	c.mu.Lock()
	c.mu.ended = c.mu.started
	if c.mu.next != nil {
		close(c.mu.next)
		c.mu.next = nil
	}
	c.mu.Unlock()
	c.store.pager.wake.notify()
	c.store.pager.saved.notify()
}

// end records that the checkpoint m is durable.
func (c *checkpointer) end(m *ckpt.Manifest) {
	c.mu.Lock()
	c.mu.durable, c.mu.covered = m.Generation, m.At
	c.mu.Unlock()
	c.skipPauses.Store(false)
	c.space.misses = 0
	if c.space.lacking.Swap(0) > 0 {
		c.store.cfg.Logger.Info("checkpoints have enough space again", "dir", c.store.dir)
	}
	if c.onDurable != nil {
		c.onDurable()
	}
}

func (c *checkpointer) wanted() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.wanted
}

func (c *checkpointer) retryLater() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.wanted = true
}

func (c *checkpointer) run(stop <-chan struct{}) {
	c.wake.serve(stop, func() {
		for (c.wanted() || c.due()) && !stopped(stop) {
			if !c.attempt(stop) {
				break
			}
		}
	})
}

// attempt takes a checkpoint. It returns false if no more should be taken, because the store has
// failed or is closing. If the disk is full, it schedules a retry and pauses.
func (c *checkpointer) attempt(stop <-chan struct{}) bool {
	if c.store.Failed() != nil {
		return false
	}
	was := c.store.cfg.Clock.Now()
	err := c.try(stop)
	switch {
	case err == nil:
		rest := min(ckptIdleFactor*c.store.cfg.Clock.Now().Sub(was), ckptMaxIdle)
		return rest == 0 || c.urgent.wait(c.store.cfg.Clock, rest, stop)
	case errors.Is(err, errStopped):
		return false
	case isLeafError(err): // already reported; the cleaner rebuilds the leaf
		c.retryLater()
		return sleep(c.store.cfg.Clock, fillRetry, stop)
	case !isFatal(err):
		c.retryLater()
		return sleep(c.store.cfg.Clock, fillRetry, stop)
	}
	c.store.fail(err)
	return false
}

// try is take, but also counts and reports a failure. If the space runs out unexpectedly, it tries
// once more without one of the spares.
func (c *checkpointer) try(stop <-chan struct{}) error {
	err := c.take(stop)
	if block.KindOf(err) == block.NoSpace && !errors.Is(err, errNoRoom) && c.store.allocator.removeSpare() {
		err = c.take(stop)
	}
	switch {
	case err == nil || errors.Is(err, errStopped):
		return err
	case block.KindOf(err) == block.NoSpace:
		c.noteNoSpace(err)
	case isTransient(err):
		c.store.hot.warnTransient(err)
	}
	c.store.stats.failedCheckpoints.Add(1)
	return err
}

// due reports whether enough has been logged since the last checkpoint.
func (c *checkpointer) due() bool {
	s := c.store
	if s.cfg.CheckpointEvery == NoCheckpoints {
		return false
	}
	c.taking.Lock()
	logged := block.ByteCount(s.stats.logged() - c.logged)
	c.taking.Unlock()
	least := s.cfg.CheckpointEvery
	if least == 0 {
		limit, _ := s.allocator.limit()
		least = checkpointEvery(s.cfg.FileSize, limit)
	}
	return checkpointDue(logged, least, s.ckpt.cost())
}

// checkpointEvery returns the minimum amount to log between two checkpoints, for a store of limit
// bytes. A small store needs them more often, as a log file can be freed only after a checkpoint.
func checkpointEvery(file, limit block.ByteCount) block.ByteCount {
	return max(file, min(limit/32, 256*block.MiB))
}

// checkpointDue reports whether a checkpoint is worth its size (cost), given the bytes logged since
// the last one, which a restart would have to replay.
func checkpointDue(logged, least, cost block.ByteCount) bool {
	return logged >= least && (logged >= costShare*cost || logged >= max(longTail, shortShare*cost))
}

// cost estimates the bytes that a checkpoint would write now.
func (c *checkpointer) cost() (n block.ByteCount) {
	for _, g := range c.store.Segments() {
		g.mu.RLock()
		b := &g.mu.index.Settled
		n += block.ByteCount(b.Dirty()*ckpt.LeafSize + b.End()*ckpt.SlotSize)
		g.mu.RUnlock()
	}
	return n + block.ByteCount(c.store.spans.pairs()*ckpt.SpanSize)
}

// livePart is a checkpoint leaf file (a part), with the number of its index leaves that the current
// checkpoint uses.
type livePart struct {
	ckpt.Part
	live int
}

// liveParts counts the index leaves that segs use in each leaf file, and returns the files that are
// in use.
func liveParts(parts []livePart, segs []*ckpt.Segment) []livePart {
	live := make(map[ckpt.Generation]int, len(parts))
	for _, s := range segs {
		for i := range s.Leaves {
			live[ckpt.Generation(s.Leaves[i].Saved.Part)]++
		}
	}
	used := make([]livePart, 0, len(parts))
	for _, p := range parts {
		if n := live[p.Generation]; n > 0 {
			used = append(used, livePart{p.Part, n})
		}
	}
	return used
}

// partsToRewrite returns the checkpoint files whose index leaves the next checkpoint must write
// again, so that the remaining files are few and at least half live. A file is rewritten only once
// more of it is obsolete than live, which bounds the extra writes.
func partsToRewrite(parts []livePart) map[ckpt.Generation]bool {
	rewrite := make(map[ckpt.Generation]bool)
	var keep []livePart
	for _, p := range parts {
		if 2*p.live < p.Leaves {
			rewrite[p.Generation] = true
		} else {
			keep = append(keep, p)
		}
	}
	slices.SortFunc(keep, func(a, b livePart) int { return cmp.Compare(b.live, a.live) })
	for _, p := range keep[min(len(keep), maxParts-1):] {
		rewrite[p.Generation] = true
	}
	return rewrite
}
