package logstore

import (
	"maps"
	"slices"
	"sync"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/logstore/format"
)

// A log file is suspect from the time that live damage is found in it, until a rescan of the whole
// file finds none or the file is freed (rule S4). The lists of damaged blocks are capped, and only
// queue work for repairs. This set is complete: it has at most one entry for each file.

// suspectSet is the set of suspect log files. Its lock is taken after all others.
type suspectSet struct {
	mu    sync.Mutex
	files map[format.FileSeq]suspect
	// sorted is the last result of Suspects. It is valid while table is the store's file table, and
	// table is reset when a file enters or leaves the set.
	sorted []uint32
	table  *fileTable
}

type suspect struct {
	clean   bool // a rescan has begun, and no damage was found since
	scanned bool // a rescan has ended, so the damage that the next one finds is already logged
}

// add records that f has live damage.
func (x *suspectSet) add(f format.FileSeq) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.files == nil {
		x.files = make(map[format.FileSeq]suspect)
	}
	v, ok := x.files[f]
	if !ok {
		x.table = nil
	}
	x.files[f] = suspect{scanned: v.scanned}
}

// step is called before each step of a rescan of f. It reports whether f was rescanned before.
func (x *suspectSet) step(f format.FileSeq, first bool) (scanned bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	v, ok := x.files[f]
	if ok && first {
		x.files[f] = suspect{clean: true, scanned: v.scanned}
	}
	return v.scanned
}

// end is called after the last step of a rescan of f, and removes f if it is clean.
func (x *suspectSet) end(f format.FileSeq) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if v, ok := x.files[f]; v.clean || mutant.On(mutant.RescanClearsDamage) {
		delete(x.files, f)
		x.table = nil
	} else if ok {
		x.files[f] = suspect{scanned: true}
	}
}

// Suspects returns the numbers of the log files that may have live damage, in ascending order. The
// caller must store them, and pass them to AddSuspects after the next Open. It must not modify the
// result, which calls share until the set or the log's files change.
func (s *Store) Suspects() []uint32 {
	x := &s.suspects
	x.mu.Lock()
	defer x.mu.Unlock()
	if t := s.files.Load(); t != x.table {
		maps.DeleteFunc(x.files, func(f format.FileSeq, _ suspect) bool { return t.find(f) == nil })
		x.sorted, x.table = nil, t
		for f := range x.files {
			x.sorted = append(x.sorted, uint32(f))
		}
		slices.Sort(x.sorted)
	}
	return slices.Clip(x.sorted)
}

// AddSuspects makes the given log files suspect. It ignores those that do not exist: Open has
// already found the blocks that were lost with them.
func (s *Store) AddSuspects(files []uint32) {
	for _, f := range files {
		s.suspects.add(format.FileSeq(f))
	}
}

// SuspectAll makes every log file suspect. It replaces AddSuspects if the stored list is lost.
func (s *Store) SuspectAll() {
	for _, f := range s.files.Load().all {
		s.suspects.add(f.header.Seq)
	}
}

// Rescan is like Scrub, but reads only the suspect files, and clears those without live damage. at
// must be zero or the result of the previous call, and calls must not overlap. Error kinds: any from
// Scrub.
func (s *Store) Rescan(at ScrubAt, limit block.ByteCount) (Scrubbed, error) {
	files := s.Suspects()
	i, found := slices.BinarySearch(files, at.File)
	if i == len(files) {
		return Scrubbed{Done: true}, nil
	}
	f := format.FileSeq(files[i])
	if !found {
		at = ScrubAt{File: uint32(f)}
	}
	out, err := s.scrubLog(at, at.File, limit, s.suspects.step(f, at.Page == 0))
	if err != nil || !out.Done {
		return out, err
	}
	if slices.ContainsFunc(s.Segments(), func(g *Segment) bool { return g.hasBadBlocksIn(f) }) {
		s.suspects.add(f) // a sector that fails only at times, for example
	}
	s.suspects.end(f)
	out.Next, out.Done = ScrubAt{File: uint32(f) + 1}, i == len(files)-1
	return out, nil
}

// sealBroken starts the next file of the log that f is the newest file of, so that the cleaner can
// empty f. That wastes the rest of f until it is freed, so it uses no reserved space.
func (c *cleaner) sealBroken(f *logFile) {
	if f.header.Seq == c.cold.last {
		_ = c.cold.rollOver(classClient) // the next step retries, unless the store has failed
	} else if !f.sealed.Load() {
		c.store.hot.sealIfIdle(f)
	}
}

// sealIfIdle rolls over from f, unless a batch is being written. A log that is never idle soon fills
// the file anyway.
func (w *hotLog) sealIfIdle(f *logFile) {
	s := w.store
	s.mu.Lock()
	if s.mu.leading || s.mu.failed != nil {
		s.mu.Unlock()
		return
	}
	s.mu.leading = true
	s.mu.Unlock()
	if w.head.file == f {
		if err := w.rollOver(classClient); isFatal(err) {
			s.fail(err)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.leading = false
	w.promoteLocked()
}
