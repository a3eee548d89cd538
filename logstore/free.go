package logstore

import (
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/index"
)

// Not taken for freeing files: moves as a part of a checkpoint, which would then hold payload; a list of
// freed files there, which nothing would read: after a replay the leaves tell what is in use.

// saveMarks copies a file's ZEROs, TRIMs, EPOCH_OPENs, HYDRATEs and COPYs of
// zeroes to the cold log, for who makes an index from the log alone. Above the
// floor they are links of the chain; below it they count where other files still
// hold older records of their segments, which else would bring back what was wiped
// (trap T20). That a segment was hydrated is told for ever: rebuild.reset.
func (c *cleaner) saveMarks(v *survey, f *logFile) error {
	settled := make(map[*Segment]settledPart, len(v.news))
	for g := range v.news {
		settled[g] = settledPartOf(g)
	}
	oldest := make(map[*Segment]block.LSN) // looked up after the floors: see Segment.late
	for i := range v.marks {
		m := &v.marks[i]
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
		if err := c.cold.addCold(item{seg: m.seg, d: m.d}); err != nil {
			return err
		}
	}
	v.marks = nil
	if !c.cold.unproven {
		return nil
	}
	return c.cold.markCold()
}

// settledPart is what of a segment can change no more.
type settledPart struct {
	floor block.LSN
	opens []index.Opening
}

func settledPartOf(g *Segment) settledPart {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return settledPart{g.mu.index.Chain.Floor(), g.mu.index.Opens}
}

// has tells whether a record is settled, and was not annulled.
func (p settledPart) has(l block.LSN) bool { return l <= p.floor && !index.Annulled(p.opens, l) }

// covered tells whether one of the marks behind wipes all that this one does:
// of those that cleaning has saved before, most are.
func (v *survey) covered(i int, p settledPart) bool {
	m := &v.marks[i]
	if !m.d.Wipes() {
		return false
	}
	for k := i + 1; k < len(v.marks) && k <= i+coveredLook; k++ {
		n := &v.marks[k]
		if n.seg == m.seg && n.d.Wipes() && n.d.LSN >= m.d.LSN && p.has(n.d.LSN) &&
			n.d.Block <= m.d.Block && n.d.Block+n.d.Count >= m.d.Block+m.d.Count {
			return true
		}
	}
	return false
}

// coveredLook bounds the marks that one is compared with.
const coveredLook = 256

// oldestElsewhere is the lowest LSN that other files than f have of a segment, or
// are about to get.
func (c *cleaner) oldestElsewhere(g *Segment, f *logFile) block.LSN {
	coming := block.LSN(g.inFlight.Load()) // first: then it is in a file
	there, _ := c.store.spans.elsewhere(f.header.Seq, g.idx)
	return min(coming, there)
}

// free lets go of the files that are empty: it logs again what else they held,
// and that they are gone, and takes them out. False if some must wait: a
// segment was dropped meanwhile, or there is no room.
//
// No replay misses them. It begins with a checkpoint that lies behind them, so
// it does not read them; and whatever that checkpoint still finds in them, a
// record behind its position moves or replaces: RELOCs and changes were durable
// before the index followed them, and the STATUS here tells a floor at or above
// all versions that were forgotten.
func (c *cleaner) free() bool {
	if len(c.emptied) == 0 {
		return true
	}
	s := c.store
	t := &Ticket{store: s, upkeep: true}
	for _, e := range c.emptied {
		t.steps = append(t.steps, s.cleaner.relog(e)...)
	}
	done := s.brakes.hurry()
	err := s.enqueue(t).Wait()
	done()
	if err != nil {
		return false
	}
	for _, e := range c.emptied {
		c.letGo(e.file)
	}
	clear(c.emptied)
	c.emptied = c.emptied[:0]
	return true
}

// relog is what must be in the log before a file goes: configurations, floors
// and promises of segments that it speaks of, DROPs while other files speak of
// the segment, where the file before it ended, SEALs of other files, FREEs of
// files that another one names as the one before it, and its own.
func (c *cleaner) relog(e emptied) (steps []step) {
	for g := range e.survey.news {
		if g.dropped.Load() {
			continue
		}
		steps = append(steps, step{seg: g, own: &ownRecord{d: format.Descriptor{Seg: g.idx, Type: format.TypeStatus}}})
		if e.survey.configs[g] {
			steps = append(steps, step{seg: g, own: &ownRecord{d: format.Descriptor{Seg: g.idx, Type: format.TypeConfig}, again: true}})
		}
	}
	files := c.store.files.Load()
	for _, seg := range e.survey.drops {
		if _, speaks := c.store.spans.elsewhere(e.file.header.Seq, seg); speaks {
			steps = append(steps, step{own: &ownRecord{d: format.Descriptor{Seg: seg, Type: format.TypeDrop}}})
		}
	}
	h := &e.file.header
	seals := append(slices.Clip(e.survey.seals), format.Descriptor{Type: format.TypeSeal, Block: uint32(h.PrevSeq), Count: uint32(h.PrevValid)})
	for _, d := range seals {
		if of := format.FileSeq(d.Block); of != h.Seq && files.find(of) != nil {
			steps = append(steps, step{own: &ownRecord{d: d}})
		}
	}
	for _, n := range append(e.survey.frees, h.Seq) {
		if n == h.Seq || n == c.cold.last || files.names(n) {
			steps = append(steps, step{own: &ownRecord{d: format.Descriptor{Type: format.TypeFree, Block: uint32(n)}}})
		}
	}
	return steps
}

// freeRecord is a FREE of log file n, as of this batch. It tells what must be
// there from now on, so that what is lost later leaves a trace: how far the cold
// log has come, which has what was moved, and how many files remain. The leader
// makes it, and the cleaner waits for it: so neither head goes over to a next file
// meanwhile.
func (w *hotLog) freeRecord(n format.FileSeq) format.Descriptor {
	files := w.store.files.Load()
	w.going = slices.DeleteFunc(w.going, func(f format.FileSeq) bool { return files.find(f) == nil })
	going := append(slices.Clone(w.going), n)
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

// freedNow notes that a FREE of log file n is durable.
func (w *hotLog) freedNow(n format.FileSeq) {
	if w.store.files.Load().find(n) != nil && !slices.Contains(w.going, n) {
		w.going = append(w.going, n)
	}
}

// letGo takes a file out of the store. It becomes a spare when the last reader
// has left it.
func (c *cleaner) letGo(f *logFile) {
	s := c.store
	left := func() {
		c.mu.Lock()
		c.mu.left = append(c.mu.left, f)
		c.mu.Unlock()
		c.wake.ring()
	}
	f.left.Store(&left)
	c.mu.Lock()
	c.mu.returning++
	c.mu.Unlock()
	s.removeFile(f)
	s.scans.forget(f)
	s.stats.cleaned.Add(uint64(f.header.Pages.Bytes()))
	if err := f.unpin(); err != nil {
		s.cfg.Logger.Warn("a cleaned log file could not be closed", "file", f.name, "err", err)
	}
}

// recycleLeft makes spares of the files that the last reader has left.
func (c *cleaner) recycleLeft() {
	c.mu.Lock()
	left := c.mu.left
	c.mu.left = nil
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
	c.store.allocator.measure()
	c.refresh()
}
