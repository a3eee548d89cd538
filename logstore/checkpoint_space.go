package logstore

import (
	"errors"
	"io/fs"
	"math"
	"slices"
	"sync/atomic"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
)

// The cleaner frees only files that a checkpoint covers, so a log that leaves no room for the next
// checkpoint can never shrink again. This file keeps that room, and regains it on a disk that has
// lost it (docs/internals/log-store.md, "Room for checkpoints").

// checkpointSpace tracks the disk space of checkpoints.
type checkpointSpace struct {
	stored  atomic.Uint64 // bytes of finished checkpoints and spills
	older   atomic.Uint64 // the part of stored that is leaf files which the next checkpoint will not use
	running atomic.Uint64 // bytes that the checkpoint in progress has taken
	lacking atomic.Uint64 // bytes that the last checkpoint lacked; 0 if it succeeded

	// checkpointer.taking guards the fields below.

	// misses counts the consecutive checkpoints that seemed to fit, but ran out of space.
	misses int
	// keepOther is a checkpoint that must not become the only one, because it or its log is damaged.
	keepOther ckpt.Generation
}

// Upper bounds of what a checkpoint stores besides leaves, slots and spans, in bytes.
const (
	stateOfStore   = 4 * format.PageSize // each of its four files ends in a partly used page
	stateOfFile    = 20
	stateOfSegment = 160
	stateOfRecord  = 34 // above the floor
	stateOfBlock   = 12 // of such a record
	stateOfOpening = 16
	stateOfCount   = 8
)

// checkpointSizeLocked returns the bytes of the segment's leaves in a full checkpoint, and an
// estimate of the rest of its state.
func (g *Segment) checkpointSizeLocked() (leaves, state block.ByteCount) {
	x := &g.mu.index
	records := len(x.Chain.Path()) + x.Chain.Pending() + x.Chain.Annulled()
	n := stateOfSegment + len(g.mu.config) + x.Settled.End()*ckpt.SlotSize + len(x.Settled.Files())*stateOfCount +
		records*stateOfRecord + x.Recent.Data()*stateOfBlock + len(x.Opens)*stateOfOpening
	return block.ByteCount(x.Settled.Leaves()) * ckpt.LeafSize, block.ByteCount(n)
}

// stateSize estimates the bytes that every checkpoint writes, however few leaves have changed.
func (c *checkpointer) stateSize() block.ByteCount {
	s := c.store
	return block.ByteCount(s.liveCounts.state.Load()) +
		block.ByteCount(stateOfStore+len(s.files.Load().all)*stateOfFile+s.spans.pairs()*ckpt.SpanSize)
}

// fullSize estimates the bytes of a checkpoint that writes all leaves: 17 GB for 5.6 TB of dense data.
func (c *checkpointer) fullSize() block.ByteCount {
	return block.ByteCount(c.store.liveCounts.leaves.Load()) + c.stateSize()
}

// nextSize estimates the bytes of a checkpoint that begins now, and rewrites the given parts.
func (c *checkpointer) nextSize(rewrite map[ckpt.Generation]bool) block.ByteCount {
	leaves := 0
	for _, g := range c.store.Segments() {
		g.mu.RLock()
		leaves += g.mu.index.Settled.Dirty()
		g.mu.RUnlock()
	}
	for part := range rewrite {
		leaves += c.parts[slices.IndexFunc(c.parts, func(p livePart) bool { return p.Generation == part })].live
	}
	return min(ckpt.LeavesSize(leaves)+c.stateSize(), c.fullSize())
}

// headroom returns the free space that clients must leave in the file system.
func (c *checkpointer) headroom() block.ByteCount {
	return headroomFor(c.fullSize(), loaded(&c.space.stored), loaded(&c.space.running))
}

// headroomFor allows for four full checkpoints: two are kept while the next is written, and the older
// often needs a few leaves from the part before it. If the stored ones take even more, the next must
// still fit.
func headroomFor(full, stored, running block.ByteCount) block.ByteCount {
	return minus(max(full, minus(4*full, stored)), running)
}

func minus(a, b block.ByteCount) block.ByteCount { return a - min(a, b) }

// measure updates the space of finished checkpoints. None may be in progress. It omits the small
// files whose length no manifest records, which errs toward more headroom.
func (c *checkpointer) measure() {
	seen := make(map[ckpt.Generation]bool)
	add := func(parts []ckpt.Part) (n block.ByteCount) {
		for _, p := range parts {
			if !seen[p.Generation] {
				seen[p.Generation] = true
				n += ckpt.LeavesSize(p.Leaves)
			}
		}
		return n
	}
	stored := add(filesOf(c.parts))
	var older block.ByteCount
	for _, m := range c.manifests {
		if m != nil {
			stored += m.StateLength
			older += add(m.Parts)
		}
	}
	c.space.running.Store(0)
	c.space.stored.Store(uint64(stored + older))
	c.space.older.Store(uint64(older))
	c.store.allocator.refreshLimit()
}

// errNoRoom means that a checkpoint was not begun, because it would not fit.
var errNoRoom = errors.New("the file system has too little free space")

// maxMisses is how often checkpoints may run out of space before the file system's report of its
// free space is disbelieved. That report knows nothing of a user's quota, for example.
const maxMisses = 2

// makeRoom makes sure that checkpoint g fits, and returns the parts that it should rewrite. It gives
// up spare log files first, then the rewrites, and then the older checkpoint. Error kinds: NoSpace,
// Unavailable; errStopped.
func (c *checkpointer) makeRoom(g ckpt.Generation) (rewrite map[ckpt.Generation]bool, err error) {
	a := c.store.allocator
	if c.space.misses < maxMisses {
		if rewrite = partsToRewrite(c.parts); a.yield(c.nextSize(rewrite)) {
			return rewrite, nil
		}
		if size := c.nextSize(nil); a.yield(size) || c.mayAllocate(g, size) {
			return nil, nil
		}
	}
	if err := c.dropOlder(); err != nil {
		return nil, err
	}
	if size := c.nextSize(nil); !a.yield(size) && !c.mayAllocate(g, size) {
		return nil, block.Wrap(block.NoSpace, errNoRoom, "a checkpoint of %d bytes does not fit in %s", size, c.store.dir)
	}
	return nil, nil
}

// mayAllocate reports whether the file system grants more than it reports as free, as ext4 does to
// root. The attempt may fill the disk for a moment, so it is not repeated while checkpoints fail.
func (c *checkpointer) mayAllocate(g ckpt.Generation, size block.ByteCount) bool {
	if c.space.lacking.Load() > 0 {
		return false
	}
	defer c.discard(g)
	return c.store.allocator.withFile(ckpt.LeavesName(g), vfs.Create, func(w vfs.File) error { return w.Allocate(size) }) == nil
}

// dropOlder deletes the checkpoint that the next one would replace, if the current one is intact.
// The manifest goes first, and durably, so that no crash leaves one without its files. Error kinds:
// NoSpace, Unavailable; errStopped.
func (c *checkpointer) dropOlder() error {
	s, current, name := c.store, c.manifests[1-c.slot], ckpt.ManifestName(c.slot)
	if current == nil || current.Generation != c.durable() || current.Generation == c.space.keepOther {
		return nil
	}
	if _, err := s.fs.Stat(s.file(name)); !errors.Is(err, fs.ErrNotExist) {
		switch err := (opener{s}).verify(1-c.slot, current.Generation); {
		case errors.Is(err, errStopped):
			return err
		case vfs.Classify(err) == vfs.Scarce:
			return diskError(err, "verifying the checkpoint in", s.dir)
		case err != nil:
			c.space.keepOther = current.Generation
			s.cfg.Logger.Error("the newest checkpoint is damaged, so the older one cannot be deleted to make room", "dir", s.dir, "err", err)
			return nil
		}
		s.cfg.Logger.Warn("deleting the older checkpoint to make room for a new one", "dir", s.dir)
		if err := c.remove(name); err != nil {
			return err
		}
	}
	if err := c.syncDir(); err != nil {
		return err
	}
	c.manifests[c.slot] = nil
	return c.releaseUnreferenced()
}

// releaseUnreferenced calls removeUnreferenced, and accounts for the space that it frees.
func (c *checkpointer) releaseUnreferenced() error {
	return c.store.allocator.pauseRefresh(func() error {
		defer c.measure()
		return c.removeUnreferenced()
	})
}

// noteNoSpace records how much space a checkpoint lacked when it failed with err. That includes the
// space reserve, without which the cleaner could not use the checkpoint.
func (c *checkpointer) noteNoSpace(err error) {
	s := c.store
	s.allocator.reduceWaiver(math.MaxInt) // the checkpoint needs all that the cleaner can still free
	lacking := c.nextSize(nil) + block.ByteCount(s.allocator.room().reserve)*s.cfg.FileSize
	if free, spare, known := s.allocator.unused(); known && errors.Is(err, errNoRoom) {
		lacking = minus(lacking, free+spare)
	}
	lacking = max(lacking, 1).RoundUp(block.MiB)
	if c.space.lacking.Swap(uint64(lacking)) == 0 {
		s.cfg.Logger.Error("no space for a checkpoint; until one is written, a restart takes longer and garbage collection waits",
			"needs", lacking.String(), "err", err)
	}
}

// starved reports whether the file system, not Config.Capacity, denies the cleaner a log file.
func (r fileRoom) starved() bool { return r.headroom > 0 && !r.allows(classCleaner) }

// relieve requests a checkpoint if the last one took the cleaner's files. The new one is small, and
// replaces the older checkpoint, whose leaves are then deleted.
func (c *checkpointer) relieve(r fileRoom) {
	if r.starved() && loaded(&c.space.older) >= c.store.cfg.FileSize {
		c.hurry()
	}
}

// spaceNeeded returns Space.Needed.
func (s *Store) spaceNeeded(r fileRoom) block.ByteCount {
	n := loaded(&s.ckpt.space.lacking)
	if n == 0 && r.starved() && (r.free == 0 || s.cleaner.stuck.Load()) {
		n = (block.ByteCount(max(0, r.reserve-r.free)) * s.cfg.FileSize).RoundUp(block.MiB)
	}
	return n
}
