package logstore

import (
	"maps"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/index"
)

// firstPassVisitor is the visitor for the first pass of a rebuild. It relies on the order of the
// hot log to find each segment's latest configuration and floor (oldest readable LSN).
type firstPassVisitor struct{ *rebuild }

// file discards what an earlier pass found in f.
func (o firstPassVisitor) file(f *logFile, _ int) error {
	opener{o.store}.resetFile(f)
	return nil
}

// damage only notes that parts of the log are missing. The second pass reports them, because only
// then is it known which files were freed on purpose.
func (o firstPassVisitor) damage(Damage) error {
	o.holes = true
	return nil
}

func (o firstPassVisitor) batch(f *logFile, fr *format.Frame, rd *frameReader) error {
	for _, rec := range fr.Each() {
		o.store.spans.note(f.header.Seq, rec.Desc)
		switch d := rec.Desc; d.Type {
		case format.TypeSyncMark:
		case format.TypeFree:
			o.freed.add(d)
		case format.TypeSeal:
			o.freed.ends[format.FileSeq(d.Block)] = format.PageNo(d.Count)
		case format.TypeDrop:
			o.top = max(o.top, d.Seg)
			o.dropped[d.Seg] = true
		default:
			if err := o.record(replayed{rec, f, rd}); err != nil {
				return err
			}
		}
	}
	f.noteBatch(&fr.BatchHeader)
	return nil
}

func (b *rebuild) segment(seg format.SegIndex) *rebuiltSegment {
	m := b.segs[seg]
	if m == nil {
		m = &rebuiltSegment{g: newSegment(b.store, block.SegmentID{}, seg), above: map[block.LSN]*partialRecord{}}
		b.segs[seg], b.top = m, max(b.top, seg)
	}
	return m
}

func (o firstPassVisitor) record(rec replayed) error {
	d, m := rec.Desc, o.segment(rec.Desc.Seg)
	switch d.Type {
	case format.TypePromise:
		m.promise(d)
	case format.TypeStatus:
		m.promise(d)
		m.g.mu.health.status(d.Flags, d.Prev, m.head)
		m.floor, m.head = d.LSN, max(m.head, d.Prev)
	case format.TypeConfig:
		return o.config(m, rec)
	case format.TypeEpochOpen:
		m.opens = append(m.opens, index.Opening{Prev: d.Prev, LSN: d.LSN})
		m.head = max(m.head, d.LSN)
	case format.TypeCopy, format.TypeHydrate:
		m.hydrated = true
	default:
		if d.Type == format.TypeReloc && d.Prev == d.LSN {
			m.hydrated = true
		}
		m.head = max(m.head, d.LSN)
		if uint64(d.Block)+uint64(d.Count) > format.MaxBlocks {
			o.noteDamage(Damage{Kind: DamageBatch, File: rec.file.name, Offset: rec.At.Bytes()})
		}
	}
	return nil
}

func (m *rebuiltSegment) promise(d *format.Descriptor) {
	m.g.mu.promised = max(m.g.mu.promised, block.VolumeEpoch(d.Block))
}

func (o firstPassVisitor) config(m *rebuiltSegment, rec replayed) error {
	p, good, err := rec.rd.config(rec.At, rec.Sums)
	if err != nil {
		return err
	}
	id, config, ok := format.DecodeConfig(p)
	if !good || !ok {
		o.noteDamage(Damage{Kind: DamagePayload, File: rec.file.name, Offset: rec.At.Bytes(), Length: format.PageNo(len(rec.Sums)).Bytes()})
		return nil
	}
	m.promise(rec.Desc)
	m.g.id, m.g.mu.config = id, config
	return nil
}

// resetFile discards what a walk has found in f.
func (o opener) resetFile(f *logFile) {
	f.end.Store(format.HeaderCopies)
	o.store.spans.forget(f.header.Seq)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.gaps = nil
}

// secondPassVisitor is the visitor for the second pass of a rebuild, which collects the records.
type secondPassVisitor struct{ *rebuild }

func (v secondPassVisitor) file(*logFile, int) error { return nil }

func (v secondPassVisitor) damage(d Damage) error {
	v.noteDamage(d)
	return nil
}

func (v secondPassVisitor) batch(f *logFile, fr *format.Frame, _ *frameReader) error {
	if v.freed.files[f.header.Seq] || v.damaged {
		return nil // a freed file's live records are elsewhere
	}
	for _, rec := range fr.Each() {
		m := v.segs[rec.Desc.Seg]
		if m == nil || m.hydrated || !rec.Desc.Type.IsChange() && rec.Desc.Type != format.TypeReloc {
			continue
		}
		loc := rec.Desc.At(f.header.Seq, rec.At)
		if rec.Desc.LSN > m.floor {
			m.addRecent(rec.Desc, rec.Sums, loc)
		} else if !index.Annulled(m.opens, rec.Desc.LSN) {
			m.addSettled(rec.Desc, rec.Sums, loc)
		}
	}
	return nil
}

// addSettled adds a record at or below the floor (the oldest readable LSN). Only the newest such
// version of each block is kept.
func (m *rebuiltSegment) addSettled(d *format.Descriptor, sums []block.Sum, loc format.Location) {
	first := block.Index(d.Block)
	switch d.Type {
	case format.TypeWrite, format.TypeReloc:
		for i, sum := range sums {
			m.settled.Data(first+block.Index(i), d.LSN, loc.Plus(i), sum, d.Source.Plus(i))
		}
	case format.TypeZero:
		m.settled.Wipe(first, block.Count(d.Count), format.LocZero, d.LSN)
	case format.TypeTrim:
		m.settled.Wipe(first, block.Count(d.Count), format.LocTrim, d.LSN)
	}
}

// partialRecord is what a rebuild has found of a record above the floor (the oldest readable LSN):
// the whole record, or individual blocks of a WRITE that was moved.
type partialRecord struct {
	prev   block.LSN
	whole  bool
	v      index.Version
	blocks map[block.Index]index.Found // used unless whole is set
}

// addRecent adds a record above the floor (the oldest readable LSN).
func (m *rebuiltSegment) addRecent(d *format.Descriptor, sums []block.Sum, loc format.Location) {
	if d.Prev >= d.LSN {
		return // a repaired block; its original record is still in the log
	}
	f := m.above[d.LSN]
	switch {
	case f == nil:
		f = &partialRecord{prev: d.Prev, blocks: map[block.Index]index.Found{}}
		m.above[d.LSN] = f
	case f.prev != d.Prev:
		return // two records have the same LSN; the first one wins
	}
	switch {
	case d.Type == format.TypeReloc:
		f.relocate(d, sums, loc)
	case !f.whole:
		f.whole, f.blocks, f.v = true, nil, index.VersionOf(d, sums, loc)
	}
}

// relocate applies a move by the cleaner (a RELOC record) to the record's blocks.
func (f *partialRecord) relocate(d *format.Descriptor, sums []block.Sum, to format.Location) {
	for i, sum := range sums {
		b, from := block.Index(d.Block)+block.Index(i), d.Source.Plus(i)
		if f.whole {
			f.v.Move(int(b)-int(f.v.Block), from, to.Plus(i))
			continue
		}
		if was, ok := f.blocks[b]; !ok || was.At == from {
			f.blocks[b] = index.Found{At: to.Plus(i), Sum: sum}
		}
	}
}

// version returns the assembled record, or false if part of it is missing.
func (f *partialRecord) version() (v index.Version, ok bool) {
	if f.whole {
		return f.v, true
	}
	blocks := slices.Sorted(maps.Keys(f.blocks))
	n := len(blocks)
	if n == 0 || n > int(block.MaxRecordBlocks) || int(blocks[n-1]-blocks[0]) != n-1 {
		return v, false
	}
	v = index.Version{Type: format.TypeWrite, Block: blocks[0], Count: block.Count(n)}
	for _, b := range blocks {
		v.Places, v.Sums = append(v.Places, f.blocks[b].At), append(v.Sums, f.blocks[b].Sum)
	}
	v.Loc, v.Sum = v.Places[0], v.Sums[0]
	if n == 1 {
		v.Sums = nil
	}
	v.Tidy()
	return v, true
}

func (b *rebuild) buildIndexes() {
	for _, m := range b.segs {
		if !b.damaged && !m.build() {
			b.noteDamage(Damage{Kind: DamageOrphan, File: "the log", Segment: m.g.id})
		}
	}
}

// build builds the segment's index. It returns false if part of a record is missing.
func (m *rebuiltSegment) build() bool {
	x := &m.g.mu.index
	m.settled.Settle(&x.Settled, m.floor)
	x.Opens = m.opens
	x.Chain.Restore(index.Contents{Floor: m.floor, Head: max(m.head, m.floor)}, x)
	for _, l := range slices.Sorted(maps.Keys(m.above)) {
		v, ok := m.above[l].version()
		if !ok {
			return false
		}
		x.Add(index.Entry{LSN: l, Prev: m.above[l].prev, Value: v})
	}
	m.above = nil
	return true
}
