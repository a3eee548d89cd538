package logstore

import (
	"fmt"
	"sync/atomic"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/reclaim"
)

// SpaceLevel says how full a store is. Only live bytes count, because cleaning reclaims dead ones.
// If Config.IndexLimit is set, the same thresholds apply to the memory of the indexes. A higher
// level is fuller.
type SpaceLevel uint8

// The levels of a store.
const (
	// SpaceOK means that there are no restrictions.
	SpaceOK SpaceLevel = iota
	// SpaceNoSegments starts at 75 % live (see PlaceUpTo). New segments are refused, so that the
	// existing ones can grow.
	SpaceNoSegments
	// SpaceWarn starts at 80 % live. Cleaning now costs more than the writes that it makes room
	// for, and the operator should be warned.
	SpaceWarn
	// SpaceFull starts at 90 % live data. Upper layers should now refuse new client writes. The log
	// itself still accepts records while it has free files beyond the reserve: a write that already
	// has an LSN must be stored, because a later trim that would free space takes effect only once all
	// records before it are present.
	SpaceFull
)

var spaceLevelNames = [...]string{"ok", "no-new-segments", "warn", "full"}

func (l SpaceLevel) String() string {
	if int(l) < len(spaceLevelNames) {
		return spaceLevelNames[l]
	}
	return fmt.Sprintf("level-%d", uint8(l))
}

// spaceLimits holds the percentage of live bytes at which each level starts.
type spaceLimits [SpaceFull + 1]block.ByteCount

// limitsOf returns the fill levels, in percent, at which each SpaceLevel starts. segments is the
// configured level at which new segments are refused, or 0 if unset. It is clamped to between 75 %
// and SpaceWarn. The lower bound exists because the cluster may have assigned segments to this disk
// before the setting was lowered.
func limitsOf(segments uint32) spaceLimits {
	l := spaceLimits{SpaceNoSegments: 75, SpaceWarn: 80, SpaceFull: reclaim.FullPercent}
	l[SpaceNoSegments] = min(max(block.ByteCount(segments), l[SpaceNoSegments]), l[SpaceWarn])
	return l
}

// PlaceUpTo sets the percentage of live bytes up to which the store accepts new segments.
func (s *Store) PlaceUpTo(percent int) { s.placeUpTo.Store(uint32(max(0, min(percent, 100)))) }

// spaceSlack is the hysteresis, in percent. The live bytes must fall this far below a limit before
// the store leaves that level, so that the level does not flap.
const spaceSlack = 1

// criticalPercent is how far beyond SpaceFull a store becomes critical: at 92 % live. The cleaner skips
// files above 95 % live, so that leaves 3 % for overwrites and for records that already have an LSN.
const criticalPercent = 2

// Space breaks down a store's capacity. Live, Dead, Reserved and Free add up to Capacity, unless
// files from an earlier, larger capacity exceed it.
type Space struct {
	// Capacity is the space that log files may use: the setting, or less if the file system has
	// less after leaving room for checkpoints.
	Capacity block.ByteCount
	// Needed is the further space that the file system must provide before checkpoints and cleaning
	// can continue. It is 0 while they work.
	Needed block.ByteCount
	// Live is the size of the blocks that can still be read.
	Live block.ByteCount
	// Dead is the size of what was written and is no longer needed, including headers.
	Dead block.ByteCount
	// Reserved is kept for the cleaner and for records without payload, such as trims. It is the last
	// few free log files, plus the file that the cleaner is moving blocks into.
	Reserved block.ByteCount
	// Free is the space that can be written before the cleaner has to reclaim any.
	Free block.ByteCount
	// Room reports whether another whole log file is available for records with payload. A nonzero
	// Free does not imply that, because Free includes the unused ends of files.
	Room  bool
	Level SpaceLevel
	// Critical is set if a full store has grown by another criticalPercent.
	Critical bool
	// PlaceUpTo is the percentage of live bytes up to which new segments are accepted.
	PlaceUpTo int
	// IndexLimit is the memory limit for the block indexes (Config.IndexLimit). Crowded is set if the
	// store counts as this full (Level) because of index memory, not disk space.
	IndexLimit block.ByteCount
	Crowded    bool
}

// bytes returns the amount of live data at which a store reaches fullness level l.
func (s *spaceLimits) bytes(l SpaceLevel, usable, file block.ByteCount) block.ByteCount {
	if l == SpaceFull {
		return reclaim.FullAt(usable, file)
	}
	return usable * s[l] / 100
}

// levelOf returns how full the store is. It needs the previous level for hysteresis.
func (s *Space) levelOf(was SpaceLevel, file block.ByteCount, limits spaceLimits) SpaceLevel {
	usable := s.Capacity - min(s.Capacity, s.Reserved)
	for l := SpaceFull; l > SpaceOK; l-- {
		limit := limits.bytes(l, usable, file)
		if l <= was {
			limit -= min(limit, usable*spaceSlack/100)
		}
		if usable == 0 || s.Live >= limit {
			return l
		}
	}
	return SpaceOK
}

// critical reports whether the store or its index is critical. It needs the previous result for hysteresis.
func (s *Space) critical(was bool, file, index block.ByteCount) bool {
	usable, beyond := s.Capacity-min(s.Capacity, s.Reserved), block.ByteCount(criticalPercent)
	if was {
		beyond -= spaceSlack
	}
	return s.Live >= reclaim.FullAt(usable, file)+usable*beyond/100 ||
		s.IndexLimit > 0 && index >= s.IndexLimit/100*(reclaim.FullPercent+beyond)
}

// applyIndexLimit raises s.Level if the block indexes are closer to their memory limit than the
// disk is to being full. The pager keeps them below every level, unless the part that it cannot
// evict is too large.
func (s *Space) applyIndexLimit(was SpaceLevel, index, limit block.ByteCount, limits spaceLimits) {
	s.IndexLimit = limit
	for l := SpaceFull; limit > 0 && l > s.Level; l-- {
		percent := limits[l]
		if l <= was {
			percent -= spaceSlack
		}
		if index >= limit/100*percent {
			s.Level, s.Crowded = l, true
		}
	}
}

// writerClass is the kind of record that needs a new log file. It decides who may use the reserve.
type writerClass uint8

const (
	classClient  writerClass = iota // records with payload
	classCleaner                    // blocks moved by the cleaner
	classControl                    // records without payload, and configurations
)

func reserveOf(files int) int { return min(reclaim.ReserveFiles, files/reclaim.ReserveShare) }

// mayTake reports whether a writer of class c may take a log file, given the number of free files
// and the size of the reserve. Clients may not touch the reserve. The cleaner must leave a quarter
// of the reserve for control records, without which a full disk could be neither fenced nor
// trimmed.
func (c writerClass) mayTake(free, reserve int) bool {
	switch c {
	case classClient:
		return free > reserve
	case classCleaner:
		return free > (reserve+3)/4
	}
	return free > 0
}

// fileRoom counts the free log files, including spares and the prepared file.
type fileRoom struct {
	free     int
	reserve  int // the size of the space reserve
	headroom int // further files whose space is kept for checkpoints
	waived   int // the part of headroom that clients need not wait for; see allocator.waiveShortfall
}

// withheld returns the number of files that the cleaner must keep free.
func (r fileRoom) withheld() int { return r.reserve + r.headroom }

// allows reports whether a writer of class c may take a log file. Only clients must leave the
// headroom: a disk that lacks it needs the cleaner and trims to regain it.
func (r fileRoom) allows(c writerClass) bool {
	if c == classClient {
		return c.mayTake(r.free, r.withheld()-r.waived)
	}
	return c.mayTake(r.free, r.reserve)
}

type spaceInputs struct {
	capacity block.ByteCount
	headroom block.ByteCount // the part of capacity that is kept for checkpoints
	fileSize block.ByteCount
	written  block.ByteCount // total of all log files, up to the last batch of each
	live     block.ByteCount
	limits   spaceLimits
}

func (in spaceInputs) space(was SpaceLevel) Space {
	s := Space{Capacity: in.capacity, Live: in.live, Dead: in.written - min(in.written, in.live), PlaceUpTo: int(in.limits[SpaceNoSegments])}
	if n := reserveOf(int(in.capacity / in.fileSize)); n > 0 {
		s.Reserved = block.ByteCount(n+1) * in.fileSize // one more for the open cold file
	}
	s.Capacity -= min(in.headroom, minus(in.capacity, in.fileSize)) // a capacity of 0 would mean unknown
	used := s.Live + s.Dead + s.Reserved
	s.Free = s.Capacity - min(s.Capacity, used)
	s.Level = s.levelOf(was, in.fileSize, in.limits)
	return s
}

// FileSize returns the length of new log files.
func (s *Store) FileSize() block.ByteCount { return s.cfg.FileSize }

// Space returns how the store's capacity is used, and how full it is. It takes a few microseconds,
// or more with many files.
func (s *Store) Space() Space {
	f := spaceInputs{fileSize: s.cfg.FileSize, live: block.ByteCount(s.liveCounts.total.Load()) * block.Size, limits: limitsOf(s.placeUpTo.Load())}
	for _, file := range s.files.Load().all {
		f.written += format.PageNo(file.end.Load()).Bytes()
	}
	f.capacity, f.headroom = s.allocator.limit()
	was := SpaceLevel(s.level.Load())
	sp := f.space(was)
	room := s.allocator.room()
	sp.Room, sp.Needed = room.allows(classClient), s.spaceNeeded(room)
	_, memory := s.IndexMemory()
	sp.applyIndexLimit(was, memory, s.cfg.IndexLimit, f.limits)
	s.level.Store(uint32(sp.Level))
	sp.Critical = sp.critical(s.critical.Load(), f.fileSize, memory)
	s.critical.Store(sp.Critical)
	return sp
}

// liveCounts counts the live blocks of each log file. Those are the block versions that are current
// at their segment's floor (the oldest readable LSN), and the blocks of all later records, even
// ones that reads cannot see. No index points to any other block, so a file with a count of zero is
// needed only by reads in progress.
//
// Invariant: logFile.live is the number of references that all indexes hold to the file's blocks,
// or more until the pager has reloaded the evicted leaves that have changed. A
// visible version counts once, although both its record and its block's version list have its
// location. Counts change under the lock of the index that holds the references.
type liveCounts struct {
	files *atomic.Pointer[fileTable]
	total atomic.Int64 // live blocks in all files
	// memory is the total size of the indexes in bytes, as each reported it at its last change.
	memory atomic.Int64
	// cached and unsaved are the parts of memory that eviction and a checkpoint would free.
	cached, unsaved atomic.Int64
	// leaves and state are the bytes that the indexes would take in a full checkpoint.
	leaves, state atomic.Int64
}

// indexAccounts updates the per-file counts of live blocks for one segment's index, whose lock
// guards it. It caches the last file, because adjacent blocks are usually in the same one.
type indexAccounts struct {
	counts *liveCounts
	last   *logFile
	// These are the index's shares of the fields of liveCounts.
	memory, cached, unsaved, leaves, state block.ByteCount
}

// Add counts n blocks at l, or subtracts them if n is negative. If the file does not exist, it
// counts nothing and returns false. The file may have been lost to damage, or it may have been
// cleaned and the replay has not yet reached the block's new location.
func (a *indexAccounts) Add(l format.Location, n int) bool {
	if !l.HasData() || a.counts == nil {
		return true
	}
	if a.last == nil || a.last.header.Seq != l.File {
		f := a.counts.files.Load().find(l.File)
		if f == nil {
			return false
		}
		a.last = f
	}
	a.last.live.Add(int64(n))
	a.counts.total.Add(int64(n))
	return true
}

func (a *indexAccounts) Weigh(now block.ByteCount) {
	if a.counts != nil {
		setShare(&a.counts.memory, &a.memory, now)
	}
}

func (a *indexAccounts) weighLeaves(cached, unsaved block.ByteCount) {
	if a.counts != nil {
		setShare(&a.counts.cached, &a.cached, cached)
		setShare(&a.counts.unsaved, &a.unsaved, unsaved)
	}
}

func (a *indexAccounts) weighCheckpoint(leaves, state block.ByteCount) {
	if a.counts != nil {
		setShare(&a.counts.leaves, &a.leaves, leaves)
		setShare(&a.counts.state, &a.state, state)
	}
}

// setShare changes one share of a total.
func setShare(total *atomic.Int64, share *block.ByteCount, now block.ByteCount) {
	if now != *share {
		total.Add(int64(now) - int64(*share))
		*share = now
	}
}

// recount recomputes each log file's count of live blocks from the indexes, which must not be in
// use. It returns the missing files that the indexes still point into. freed is the set of files
// that were freed since the checkpoint; a leaf that cannot be read still counts its blocks in them.
func (o opener) recount(freed map[format.FileSeq]bool) (gone map[format.FileSeq]bool) {
	gone = make(map[format.FileSeq]bool)
	for _, f := range o.store.files.Load().all {
		f.live.Store(0)
	}
	c := &o.store.liveCounts
	for _, n := range []*atomic.Int64{&c.total, &c.memory, &c.cached, &c.unsaved, &c.leaves, &c.state} {
		n.Store(0)
	}
	for _, g := range o.store.mu.segments {
		a := &g.mu.accounts
		*a = indexAccounts{counts: c}
		g.weighLocked()
		g.mu.index.Counts(func(l format.Location, n int) {
			if !a.Add(l, n) && (g.mu.index.Settled.Exact() || !freed[l.File]) {
				gone[l.File] = true
			}
		})
	}
	return gone
}
