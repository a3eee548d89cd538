package logstore

import (
	"cmp"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/index"
	"github.com/sextantdisk/sextant/logstore/places"
)

// A batch whose header cannot be read tells nobody any more what it holds. As
// long as the store is open, or a checkpoint lies behind it, the indexes know
// all of it that counts. So the cleaner empties its file before others, moves its
// blocks by what the indexes say, and logs again what the batch may have held
// beside them. One thing it cannot know: which older records a TRIM in there
// hides from who makes an index from the log alone. A HYDRATE tells that one to
// begin the segment anew (see rebuild.reset).
//
// Not taken: keeping the file, which costs 256 MiB for a bad page; a TRIM of all that is not
// allocated, which is most of a thin volume.

// salvageOne empties a file of which a scrub has found such a batch; false if
// there is none that can be emptied now.
func (c *cleaner) salvageOne(stop <-chan struct{}) bool {
	s := c.store
	for _, f := range s.files.Load().all {
		if !f.sealed.Load() || c.waits(f) || f.live.Load() == f.stuck.Load() || !f.isBroken() || c.awaitsMending(f) {
			continue
		}
		if s.cleaner.freeable(f) {
			return c.empty(f, stop)
		}
		if !s.ckpt.covers(f) {
			s.ckpt.request()
		}
	}
	return false
}

// awaitsMending reports whether a file has nothing but what peers are to mend: as long
// as they are at it there is no use in looking again.
func (c *cleaner) awaitsMending(f *logFile) bool {
	return f.stuck.Load() > 0 && slices.ContainsFunc(c.store.Segments(), func(g *Segment) bool { return decay{g}.waitsIn(f.header.Seq) })
}

func (rt decay) waitsIn(f format.FileSeq) bool {
	rt.seg.mu.RLock()
	defer rt.seg.mu.RUnlock()
	for b, l := range rt.seg.mu.bad {
		if l.File == f && rt.seg.mu.index.Newest(b).At == l {
			return true
		}
	}
	return false
}

func (f *logFile) isBroken() bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return len(f.mu.broken) > 0
}

// salvage adds to a survey of f what may have been in the parts of it that
// cannot be decoded.
func (sv surveyor) salvage(v *survey, f *logFile, lost []ckpt.Gap) {
	if len(lost) == 0 {
		return
	}
	for _, g := range sv.store.Segments() {
		v.moves = decay{g}.rescue(v.moves, f, lost)
	}
	slices.SortStableFunc(v.moves, func(a, b move) int { return cmp.Compare(a.at, b.at) })
	for _, of := range sv.store.spans.speakers(f.header.Seq) {
		if g := sv.store.byIndex(of.Segment); g != nil {
			v.news[g], v.configs[g] = true, true
			v.marks = append(v.marks, item{seg: g, d: format.Descriptor{Seg: of.Segment, Type: format.TypeHydrate}})
		}
	}
	for _, seg := range sv.store.spans.segments() {
		if sv.store.byIndex(seg) == nil && !slices.Contains(v.drops, seg) {
			v.drops = append(v.drops, seg)
		}
	}
	files := sv.store.files.Load()
	for _, o := range files.all {
		h := &o.header
		if h.PrevSeq != 0 && files.find(h.PrevSeq) == nil && !slices.Contains(v.frees, h.PrevSeq) {
			v.frees = append(v.frees, h.PrevSeq)
		}
		if o.sealed.Load() && !files.names(h.Seq) {
			v.seals = append(v.seals, format.Descriptor{Type: format.TypeSeal, Block: uint32(h.Seq), Count: o.end.Load()})
		}
	}
}

// rescue appends moves of the blocks of g that lie in the lost parts of f. Which
// record a settled one is of is not known: it gets the highest LSN that it can have (L8).
// Encrypted blocks have lost their seals there: they are damaged, and peers mend them.
func (rt decay) rescue(moves []move, f *logFile, lost []ckpt.Gap) []move {
	bad := make(map[block.Index]format.Location)
	defer func() {
		rt.seg.mu.Lock()
		defer rt.seg.mu.Unlock()
		for b, l := range bad {
			rt.noteBadLocked(b, l)
		}
	}()
	rt.seg.mu.RLock()
	defer rt.seg.mu.RUnlock()
	x := &rt.seg.mu.index
	add := func(b block.Index, l format.Location, sum block.Sum, lsn, prev block.LSN) {
		at := format.PageNo(l.Page)
		if !l.HasData() || l.File != f.header.Seq || !slices.ContainsFunc(lost, func(p ckpt.Gap) bool { return p.From <= at && at < p.To }) {
			return
		}
		if l.Flags == format.LocEncrypted {
			if x.Newest(b).At == l {
				bad[b] = l
			}
			return
		}
		moves = append(moves, move{
			seg: rt.seg, at: at, count: 1, sums: []block.Sum{sum},
			d: format.Descriptor{Seg: rt.seg.idx, Type: format.TypeReloc, LSN: lsn, Prev: prev, Block: uint32(b), Count: 1, Source: l},
		})
	}
	newest := x.Hydration.Newest(x.Chain.Floor())
	x.Settled.Each(func(b block.Index, p places.Place, sum block.Sum) { add(b, format.Unpacked(p), sum, newest, newest) })
	record := func(e index.Entry) {
		for i := range e.Value.Data() {
			l, sum := e.Value.At(i)
			add(e.Value.Block+block.Index(i), l, sum, e.LSN, e.Prev)
		}
	}
	for _, e := range x.Chain.Path() {
		record(e)
	}
	x.Chain.OffPath(record)
	return moves
}
