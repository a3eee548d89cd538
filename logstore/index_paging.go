package logstore

import (
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/internal/blockmap"
)

// pager keeps the index leaves in memory within a budget (docs/internals/log-store.md, "Paging").
// Whichever goroutine loads a leaf also evicts others. The pager's own goroutine does so when writes
// make the index grow, and reloads the evicted leaves that have changed, so that the blocks they
// replaced stop counting as live. It runs from Open to Close.
type pager struct {
	store *Store
	wake  signal
	saved signal // a checkpoint has ended
	parts leafFiles
	// segments returns the store's segments or, during Open, those that are being recovered.
	segments func() []*Segment
	// budget is the bytes that leaves and journals may take.
	budget atomic.Int64
	// short is set once the leaves have exceeded the budget.
	short atomic.Bool
	// failing is set while some segment may have leaves that cannot be read.
	failing atomic.Bool

	sweep struct {
		sync.Mutex
		left []*Segment // the segments that the current pass of eviction has not finished
	}
}

const (
	// The leaves get what the rest of the index leaves of pagedPercent of Config.IndexLimit, which is
	// below the level at which a disk stops receiving copies. They get at least minPagedPercent.
	pagedPercent    = 65
	minPagedPercent = 10
	// A checkpoint is taken early if memory is short, and 1/unsavedShare of the budget is unsaved.
	unsavedShare = 4
	// Unsaved leaves and journals may exceed the budget by 1/overdraftShare of it, or by minOverdraft.
	overdraftShare = 16
	minOverdraft   = 256 * block.KiB
	// Eviction frees 1/evictShare of the budget more than it must, so that few loads have to evict.
	evictShare = 64
	// pagerRest is the pause between two rounds of the pager, in which changes to a leaf accumulate.
	pagerRest = 10 * time.Millisecond
	// prefetchLeaves is the number of leaves that background work reads at the same time.
	prefetchLeaves = 32
	// allBlocks is the length of the largest segment.
	allBlocks = block.Count(format.MaxBlocks)
)

// leafPool is the blockmap.Pool of all indexes. Without it, each miss would leave 6 KiB of garbage.
var leafPool sync.Pool

func (p *pager) init(s *Store) {
	p.store, p.parts.store, p.segments = s, s, s.Segments
	p.wake, p.saved = newSignal(), newSignal()
	p.updateBudget()
}

// limited reports whether the store has a limit on the memory of its indexes.
func (p *pager) limited() bool { return p.store.cfg.IndexCache > 0 || p.store.cfg.IndexLimit > 0 }

// used returns the bytes of leaves and journals in memory.
func (p *pager) used() int64 {
	return p.store.liveCounts.cached.Load() + p.store.liveCounts.unsaved.Load()
}

func (p *pager) updateBudget() int64 {
	cfg, budget := &p.store.cfg, int64(math.MaxInt64)
	if cfg.IndexLimit > 0 {
		_, memory := p.store.IndexMemory()
		percent := int64(cfg.IndexLimit / 100)
		budget = max(percent*pagedPercent-(int64(memory)-p.used()), percent*minPagedPercent)
	}
	if cfg.IndexCache > 0 {
		budget = min(budget, int64(min(cfg.IndexCache, math.MaxInt64)))
	}
	p.budget.Store(budget)
	return budget
}

// overdrawn reports whether the memory that only a checkpoint can free is well above the budget.
func (p *pager) overdrawn() bool {
	budget := p.budget.Load()
	return p.store.liveCounts.unsaved.Load()-budget > max(budget/overdraftShare, int64(p.store.cfg.minOverdraft))
}

// throttle delays a batch while the budget is overdrawn, so that clients cannot change leaves faster
// than checkpoints save them. The delay is limited, because a checkpoint may be impossible until
// the log has taken a trim or a repair.
func (p *pager) throttle() {
	if !p.overdrawn() {
		return
	}
	s := p.store
	s.ckpt.hurry()
	for until := s.cfg.Clock.Now().Add(maxThrottleDelay); p.overdrawn(); {
		if left := until.Sub(s.cfg.Clock.Now()); left <= 0 || !p.saved.wait(s.cfg.Clock, left, s.stop) {
			return
		}
	}
}

// weighLocked reports the memory of the segment's index after a change, and wakes the pager if it
// has work.
func (g *Segment) weighLocked() {
	x, p := &g.mu.index, &g.store.pager
	x.Weigh()
	g.mu.accounts.weighLeaves(x.Settled.Cached(), x.Settled.Unsaved())
	g.mu.accounts.weighCheckpoint(g.checkpointSizeLocked())
	x.Settled.Journal = p.short.Load()
	if !x.Settled.Exact() || p.used() > p.budget.Load() {
		p.wake.notify()
	}
}

func (p *pager) run(stop <-chan struct{}) {
	if !p.limited() {
		return
	}
	for cold := p.store.Segments(); len(cold) > 0 && p.warm(cold[0], stop); cold = cold[1:] {
		select {
		case <-p.wake:
			p.step()
		default:
		}
	}
	p.wake.serve(stop, func() {
		p.step()
		sleep(p.store.cfg.Clock, pagerRest, stop)
	})
}

func (p *pager) step() {
	p.updateBudget()
	p.trim()
	if err := p.countAll(); err != nil {
		p.store.hot.warnTransient(err)
		p.wake.notify()
	}
}

// warm loads the leaves of a segment after Open, while a quarter of the budget is free. It reports
// whether there is room for more.
func (p *pager) warm(g *Segment, stop <-chan struct{}) (more bool) {
	for leaves := range slices.Chunk(g.missingLeaves(0, allBlocks), prefetchLeaves) {
		if stopped(stop) || p.short.Load() || p.used() > p.budget.Load()-p.budget.Load()/unsavedShare {
			return false
		}
		_ = g.reloadAll(leaves) // a read will try again
	}
	return true
}

// trim evicts leaves if they exceed the budget. It spares those that were read since it last passed
// them (the CLOCK algorithm). The caller must hold no segment's lock.
func (p *pager) trim() {
	if p.used() <= p.budget.Load() {
		return
	}
	p.sweep.Lock()
	defer p.sweep.Unlock()
	s, budget := p.store, p.updateBudget()
	if p.used() <= budget {
		return
	}
	if !p.short.Swap(true) {
		s.cfg.Logger.Info("the index does not fit in its cache; parts of it will be read from the disk. To avoid that, raise --index-cache or the memory limit",
			"dir", s.dir, "cache", block.ByteCount(budget).String())
	}
	if s.liveCounts.unsaved.Load() > budget/unsavedShare {
		s.ckpt.hurry()
	}
	target := budget - budget/evictShare
	// The rest of this pass and the next may only clear the bits of the used leaves.
	for passes := 0; p.used() > target && s.liveCounts.cached.Load() > 0; {
		if len(p.sweep.left) == 0 {
			if p.sweep.left, passes = p.segments(), passes+1; passes > 2 || len(p.sweep.left) == 0 {
				return
			}
		}
		if !p.sweep.left[0].evict(block.ByteCount(max(1, p.used()-target))) {
			p.sweep.left = p.sweep.left[1:]
		}
	}
}

// evict frees want bytes of leaves. It returns false if it has reached the last leaf instead.
func (g *Segment) evict(want block.ByteCount) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	defer g.weighLocked()
	t := &g.mu.index.Settled
	if more := t.End()/64 + 1 - len(g.mu.used); more > 0 {
		g.mu.used = append(g.mu.used, make([]atomic.Uint64, more)...)
	}
	return t.Evict(want, func(no int) bool {
		bit := uint64(1) << (no % 64)
		return g.mu.used[no/64].And(^bit)&bit != 0
	})
}

// markUsedLocked protects the leaves of a block range from the next pass of eviction.
func (g *Segment) markUsedLocked(first block.Index, n block.Count) {
	end := min(uint64(first)+uint64(n), uint64(len(g.mu.used))*64*leafBlocks)
	for no := uint64(first / leafBlocks); no*leafBlocks < end; no++ {
		if word, bit := &g.mu.used[no/64], uint64(1)<<(no%64); word.Load()&bit == 0 {
			word.Or(bit)
		}
	}
}

// withLeaves calls fn under the segment's lock, with the leaves of a block range in memory. fn must
// not modify the index. Error kinds: any from fn and readLeaf.
func (g *Segment) withLeaves(first block.Index, n block.Count, how leafRead, fn func() error) error {
	g.mu.RLock()
	if !g.mu.index.Settled.Has(first, n) {
		g.mu.RUnlock()
		return g.loadLeaves(first, n, how, fn)
	}
	defer g.mu.RUnlock()
	g.markUsedLocked(first, n) // not on a miss: a leaf that is read only once should leave first
	return fn()
}

// missingLeaves returns the evicted leaves of a block range.
func (g *Segment) missingLeaves(first block.Index, n block.Count) []blockmap.Stored {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.mu.index.Settled.Missing(first, n)
}

// loadLeaves is like withLeaves, but holds the lock exclusively, so fn may modify the index. It keeps
// the leaves that it has read until it calls fn, so it finishes however small the cache is.
func (g *Segment) loadLeaves(first block.Index, n block.Count, how leafRead, fn func() error) (err error) {
	type readLeaf struct {
		blockmap.Stored
		leafBuffer
	}
	var held []readLeaf
	defer func() {
		for _, h := range held {
			h.release()
		}
		g.store.pager.trim()
	}()
	try := func() (todo []blockmap.Stored, err error) {
		g.mu.Lock()
		defer g.mu.Unlock()
		defer g.weighLocked()
		for _, h := range held {
			g.mu.index.Settled.Reload(h.Stored, h.leaf)
		}
		if todo = g.mu.index.Settled.Missing(first, n); len(todo) > 0 {
			return todo, nil
		}
		return nil, fn()
	}
	for todo := g.missingLeaves(first, n); ; {
		for _, l := range todo {
			buf, err := g.readLeaf(l, how)
			if err == nil {
				held = append(held, readLeaf{l, buf})
			} else if g.needs(l) {
				return err
			}
		}
		if todo, err = try(); len(todo) == 0 {
			return err
		}
	}
}

func (g *Segment) needs(l blockmap.Stored) bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.mu.index.Settled.Needs(l)
}

// readLeaf reads one of the segment's saved leaves. If the leaf is damaged, it has it rebuilt.
// Error kinds: Corrupt (isLeafError is true), Unavailable (transient), Closed; errNotCached.
func (g *Segment) readLeaf(l blockmap.Stored, how leafRead) (leafBuffer, error) {
	buf, err := g.store.pager.parts.read(l.At, how)
	if err == nil && how != fromDisk {
		g.store.stats.leafReads.Add(1)
	}
	if err == nil || errors.Is(err, errNotCached) || errors.Is(err, errLeafFileClosed) || isTransient(err) {
		return buf, err
	}
	g.noteUnreadable(l, err)
	return buf, block.Wrap(block.Corrupt, leafError{err}, "the index of blocks %d to %d cannot be read; read another copy",
		l.No*leafBlocks, (l.No+1)*leafBlocks-1)
}

// reload brings a leaf back into memory from p, unless the index no longer needs it.
func (g *Segment) reload(l blockmap.Stored, p []byte) {
	g.mu.Lock()
	g.mu.index.Settled.Reload(l, p)
	g.weighLocked()
	g.mu.Unlock()
	g.store.pager.trim()
}

// reloadAll reloads the given leaves, several at a time, and skips those that cannot be read. It
// returns only transient errors.
func (g *Segment) reloadAll(all []blockmap.Stored) error {
	for l := range g.store.pager.parts.prefetching(all) {
		buf, err := g.readLeaf(l, mayWait)
		if err == nil {
			g.reload(l, buf.leaf)
			buf.release()
		}
		if isTransient(err) || stopped(g.store.stop) {
			return onlyTransient(err)
		}
	}
	return nil
}

// countChanges reloads the evicted leaves that have changed, so that the blocks that they no longer
// point to stop counting as live. It returns only transient errors.
func (g *Segment) countChanges() error {
	g.mu.RLock()
	leaves := slices.DeleteFunc(g.mu.index.Settled.Uncounted(), func(l blockmap.Stored) bool {
		_, failed := g.mu.unreadable[l.No]
		return failed
	})
	g.mu.RUnlock()
	return g.reloadAll(leaves)
}

// countAll calls countChanges for all segments.
func (p *pager) countAll() error {
	if !p.limited() {
		return nil
	}
	for _, g := range p.store.Segments() {
		if err := g.countChanges(); err != nil {
			return err
		}
	}
	return nil
}

// eachSettled calls fn for each settled data block, one leaf at a time from the leaf of block from,
// as long as wanted returns true. Both run under the segment's lock. Error kinds: any from readLeaf.
func (g *Segment) eachSettled(from block.Index, wanted func() bool, fn func(block.Index, blockmap.Location, block.Sum)) error {
	t := &g.mu.index.Settled
	for no := int(from / leafBlocks); ; no++ {
		g.mu.RLock()
		more := no < t.End() && wanted()
		g.mu.RUnlock()
		if !more {
			return nil
		}
		err := g.withLeaves(block.Index(no*leafBlocks), 1, mayWait, func() error {
			t.EachIn(no, fn)
			return nil
		})
		if err != nil {
			return err
		}
	}
}

// IndexInMemory reports whether the index of a block range is in memory, so that Map would not wait
// for the disk.
func (g *Segment) IndexInMemory(first block.Index, n block.Count) bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.mu.index.Settled.Has(first, n)
}

// damageOf describes a saved leaf that cannot be read.
func damageOf(at blockmap.Saved) Damage {
	return Damage{Kind: DamageLeaf, File: ckpt.LeavesName(ckpt.Generation(at.Part)), Offset: block.ByteCount(at.At) * ckpt.LeafSize, Length: ckpt.LeafSize}
}
