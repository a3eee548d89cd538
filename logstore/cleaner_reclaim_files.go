package logstore

import (
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/index"
)

// copyTombstones copies a file's tombstones (records without data, such as TRIMs) to the cleaner's
// output log, in case the index must be rebuilt without a checkpoint. One above the segment's floor
// (oldest readable LSN) is needed because the next record links to it. One below is needed while
// other files hold older records, which would bring wiped data back (trap T20). A HYDRATE is kept
// forever; see rebuild.reset.
func (c *cleaner) copyTombstones(v *survey, f *logFile) error {
	settled := make(map[*Segment]settledPart, len(v.segments))
	for g := range v.segments {
		settled[g] = settledPartOf(g)
	}
	oldest := make(map[*Segment]block.LSN) // read after the floors; see Segment.isBelowFloor
	for i := range v.tombstones {
		m := &v.tombstones[i]
		p := settled[m.seg]
		needed := m.d.LSN > p.floor || m.d.Type == format.TypeHydrate
		if !needed {
			if _, known := oldest[m.seg]; !known {
				oldest[m.seg] = c.oldestElsewhere(m.seg, f)
			}
			needed = oldest[m.seg] < m.d.LSN && !v.covered(i, p)
		}
		if m.seg.dropped.Load() || !needed {
			continue
		}
		if err := c.cold.add(item{seg: m.seg, d: m.d}); err != nil {
			return err
		}
	}
	v.tombstones = nil
	if !c.cold.needsSyncMark {
		return nil
	}
	return c.cold.writeSyncMark()
}

// settledPart is the part of a segment's history that can no longer change: everything up to its
// floor, the oldest readable LSN.
type settledPart struct {
	floor block.LSN
	opens []index.Opening
}

func settledPartOf(g *Segment) settledPart {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return settledPart{g.mu.index.Chain.Floor(), g.mu.index.Opens}
}

// has reports whether the record at l is at or below the floor, and no EPOCH_OPEN has annulled it.
func (p settledPart) has(l block.LSN) bool { return l <= p.floor && !index.Annulled(p.opens, l) }

// covered reports whether a later ZERO or TRIM wipes every block that v.tombstones[i] wipes. That
// is true for most of those that an earlier cleaning has copied.
func (v *survey) covered(i int, p settledPart) bool {
	m := &v.tombstones[i]
	if !m.d.Wipes() {
		return false
	}
	for k := i + 1; k < len(v.tombstones) && k <= i+coveredLookahead; k++ {
		n := &v.tombstones[k]
		if n.seg == m.seg && n.d.Wipes() && n.d.LSN >= m.d.LSN && p.has(n.d.LSN) &&
			n.d.Block <= m.d.Block && n.d.Block+n.d.Count >= m.d.Block+m.d.Count {
			return true
		}
	}
	return false
}

// coveredLookahead limits the number of later tombstones that covered examines.
const coveredLookahead = 256

// oldestElsewhere returns g's lowest LSN that is in, or on its way to, a file other than f.
func (c *cleaner) oldestElsewhere(g *Segment, f *logFile) block.LSN {
	coming := block.LSN(g.inFlight.Load()) // read first: once it is cleared, the record is in a file
	there, _ := c.store.spans.oldestElsewhere(f.header.Seq, g.idx)
	return min(coming, there)
}

// free logs again what the emptied files held that still matters (see relog), logs a FREE record
// for each, and removes them from the store. It returns false if they must wait, because a segment
// was dropped in the meantime or there is no room.
//
// The checkpoint may still point into these files, but a later record moves or replaces each such
// block: those records were durable before the index reflected them, and the STATUS record logged
// here puts the oldest readable LSN at or above all discarded versions.
func (c *cleaner) free() bool {
	if len(c.emptied) == 0 {
		return true
	}
	s := c.store
	t := &Ticket{store: s, housekeeping: true}
	for _, e := range c.emptied {
		t.steps = append(t.steps, s.cleaner.relog(e)...)
	}
	done := s.throttle.suspend()
	err := s.enqueue(t).Wait()
	done()
	if err != nil {
		return false
	}
	for _, e := range c.emptied {
		c.retire(e.file)
	}
	clear(c.emptied)
	c.emptied = c.emptied[:0]
	return true
}

// relog returns the records that must be logged before a file is freed:
//
//   - the floor and promise of each segment with records in it, and the configurations that it
//     holds
//   - its DROPs, while other files have records of the dropped segment
//   - a SEAL for its predecessor, and the SEALs that it holds for other files
//   - its FREEs of files that another file names as its predecessor, and its own FREE
func (c *cleaner) relog(e emptiedFile) (steps []step) {
	for g := range e.survey.segments {
		if g.dropped.Load() {
			continue
		}
		steps = append(steps, step{seg: g, internal: &internalRecord{d: format.Descriptor{Seg: g.idx, Type: format.TypeStatus}}})
		if e.survey.configs[g] {
			steps = append(steps, step{seg: g, internal: &internalRecord{d: format.Descriptor{Seg: g.idx, Type: format.TypeConfig}, relog: true}})
		}
	}
	files := c.store.files.Load()
	for _, seg := range e.survey.drops {
		if _, mentioned := c.store.spans.oldestElsewhere(e.file.header.Seq, seg); mentioned {
			steps = append(steps, step{internal: &internalRecord{d: format.Descriptor{Seg: seg, Type: format.TypeDrop}}})
		}
	}
	h := &e.file.header
	seals := append(slices.Clip(e.survey.seals), format.Descriptor{Type: format.TypeSeal, Block: uint32(h.PrevSeq), Count: uint32(h.PrevValid)})
	for _, d := range seals {
		if of := format.FileSeq(d.Block); of != h.Seq && files.find(of) != nil {
			steps = append(steps, step{internal: &internalRecord{d: d}})
		}
	}
	for _, n := range append(e.survey.frees, h.Seq) {
		if n == h.Seq || n == c.cold.last || files.names(n) {
			steps = append(steps, step{internal: &internalRecord{d: format.Descriptor{Type: format.TypeFree, Block: uint32(n)}}})
		}
	}
	return steps
}

// freeRecord returns a FREE for log file n, as of this batch. So that a later loss can be detected,
// the record states what must exist from now on: the last batch of the cold log, which holds the
// moved blocks, and the number of remaining files. The record is built while the cleaner waits for
// this batch, so neither log can roll over in the meantime.
func (w *hotLog) freeRecord(n format.FileSeq) format.Descriptor {
	files := w.store.files.Load()
	w.freeing = slices.DeleteFunc(w.freeing, func(f format.FileSeq) bool { return files.find(f) == nil })
	going := append(slices.Clone(w.freeing), n)
	for i := range w.batch.items {
		if d := &w.batch.items[i].d; d.Type == format.TypeFree {
			going = append(going, format.FileSeq(d.Block))
		}
	}
	slices.Sort(going)
	d := format.Descriptor{Type: format.TypeFree, Block: uint32(n), LSN: block.LSN(w.store.cleaner.cold.next - 1), Prev: block.LSN(files.newest())}
	d.Count = uint32(len(files.all))
	for _, f := range slices.Compact(going) {
		if files.find(f) != nil {
			d.Count--
		}
	}
	return d
}

func (w *hotLog) noteFreed(n format.FileSeq) {
	if w.store.files.Load().find(n) != nil && !slices.Contains(w.freeing, n) {
		w.freeing = append(w.freeing, n)
	}
}

// retire removes a file from the store. The file becomes a spare when its last reader has finished.
func (c *cleaner) retire(f *logFile) {
	s := c.store
	left := func() {
		c.mu.Lock()
		c.mu.retired = append(c.mu.retired, f)
		c.mu.Unlock()
		c.wake.notify()
	}
	f.onRelease.Store(&left)
	c.mu.Lock()
	c.mu.returning++
	c.mu.Unlock()
	s.removeFile(f)
	s.scans.forget(f)
	s.stats.cleaned.Add(uint64(f.header.Pages.Bytes()))
	if err := f.unpin(); err != nil {
		s.cfg.Logger.Warn("cannot close a freed log file", "file", f.name, "err", err)
	}
}

// recycleRetired turns freed files that have no more readers into spares.
func (c *cleaner) recycleRetired() {
	c.mu.Lock()
	left := c.mu.retired
	c.mu.retired = nil
	c.mu.Unlock()
	if len(left) == 0 {
		return
	}
	if err := c.store.allocator.recycle(left...); err != nil {
		c.store.fail(err)
		return
	}
	c.mu.Lock()
	c.mu.returning -= len(left)
	c.mu.Unlock()
	c.store.stats.recycled.Add(uint64(len(left)))
	c.stuck.Store(false)
	c.store.allocator.refreshLimit()
	c.refresh()
}
