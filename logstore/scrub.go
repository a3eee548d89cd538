package logstore

import (
	"errors"
	"math"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
)

// ScrubAt is the position of a scrub: a log file and a page, and a segment and a leaf of its index.
// The zero value is the start.
type ScrubAt struct {
	File uint32 `json:"file"`
	Page uint32 `json:"page"`
	// Segment is the segment's number in the store, or allSegments when the last one is done.
	Segment uint32 `json:"segment,omitempty"`
	Leaf    uint32 `json:"leaf,omitempty"`
}

const (
	allSegments = math.MaxUint32
	// leafShare is how many times faster a scrub reads the log than the index. The log is about 340
	// times as large, so the index is normally done first.
	leafShare = 64
)

// Scrubbed is the result of one step of a scrub.
type Scrubbed struct {
	Next  ScrubAt
	Bytes block.ByteCount // bytes of the log that were read
	// Found is the number of damaged batch headers, live blocks and index leaves that were found.
	// Segment.Bad then lists the blocks.
	Found int
	// Done is set when nothing is left to scrub up to the last file.
	Done bool
}

// ScrubEnd returns the number of the newest file, which is the last file of a pass that starts now.
func (s *Store) ScrubEnd() uint32 { return uint32(s.files.Load().newest()) }

// ScrubLeft returns the bytes left to scrub from position at through the log file numbered last.
func (s *Store) ScrubLeft(at ScrubAt, last uint32) (n block.ByteCount) {
	for _, f := range s.files.Load().all {
		from, end := format.PageNo(0), format.PageNo(f.end.Load())
		switch seq := uint32(f.header.Seq); {
		case seq < at.File || seq > last:
			continue
		case seq == at.File:
			from = min(format.PageNo(at.Page), end)
		}
		n += (end - from).Bytes()
	}
	return n
}

// Scrub reads the log from at on, bypassing the page cache, and verifies every checksum (rule S1).
// It stops at the end of a file, or after about limit bytes. Damage to live data is recorded as a
// read would record it, and damage to dead data is ignored. Each call also verifies some of the
// checkpoint's index leaves. The caller must pace the calls. Error kinds: Closed, Unavailable (out
// of descriptors or memory; retry the same step).
func (s *Store) Scrub(at ScrubAt, last uint32, limit block.ByteCount) (Scrubbed, error) {
	out, err := s.scrubLog(at, last, limit, false)
	if err != nil {
		return Scrubbed{}, err
	}
	if !out.Done {
		limit /= leafShare
	}
	out.Next.Segment, out.Next.Leaf = at.Segment, at.Leaf
	if err := s.scrubLeaves(&out, max(1, int(limit/ckpt.LeafSize))); err != nil {
		return Scrubbed{}, err
	}
	out.Done = out.Done && out.Next.Segment == allSegments
	return out, nil
}

// scrubLeaves verifies the next n saved leaves, and advances out.Next. It returns only transient
// errors.
func (s *Store) scrubLeaves(out *Scrubbed, n int) error {
	at := &out.Next
	if at.Segment == allSegments {
		return nil
	}
	for _, g := range s.Segments() {
		if uint32(g.idx) < at.Segment {
			continue
		}
		if uint32(g.idx) > at.Segment {
			at.Segment, at.Leaf = uint32(g.idx), 0
		}
		g.mu.RLock()
		leaves := g.mu.index.Settled.SavedFrom(int(at.Leaf), n)
		g.mu.RUnlock()
		for _, l := range leaves {
			buf, err := s.pager.parts.read(l.At, fromDisk)
			switch {
			case err == nil:
				buf.release()
			case isTransient(err):
				return err
			case g.noteUnreadable(l, err):
				out.Found++
			}
			at.Leaf = uint32(l.No + 1)
		}
		if n -= len(leaves); n == 0 {
			return nil
		}
	}
	at.Segment, at.Leaf = allSegments, 0
	return nil
}

// scrubLog scrubs one step of the log. If quiet is set, damaged blocks are not logged or counted.
func (s *Store) scrubLog(at ScrubAt, last uint32, limit block.ByteCount, quiet bool) (Scrubbed, error) {
	files := s.files.Load().all
	i, _ := slices.BinarySearchFunc(files, at.File, func(f *logFile, seq uint32) int { return int(f.header.Seq) - int(seq) })
	if i == len(files) || uint32(files[i].header.Seq) > last {
		return Scrubbed{Next: at, Done: true}, nil
	}
	f, from := files[i], uint32(format.HeaderCopies)
	if uint32(f.header.Seq) == at.File {
		from = max(from, min(at.Page, f.end.Load()))
	}
	if !f.pin() {
		return Scrubbed{}, block.Errorf(block.Closed, "log file %s is gone", f.name)
	}
	defer func() { _ = f.unpin() }() // at most closes a read-only file
	t := scrub{s: s, f: f, at: format.PageNo(from), end: format.PageNo(f.end.Load()), quiet: quiet}
	if err := t.run(limit); err != nil {
		return Scrubbed{}, err
	}
	seq := uint32(f.header.Seq)
	out := Scrubbed{Next: ScrubAt{File: seq, Page: uint32(t.at)}, Bytes: (t.at - format.PageNo(from)).Bytes(), Found: t.found}
	if t.at >= t.end {
		out.Next = ScrubAt{File: seq + 1}
		out.Done = seq >= last
	}
	return out, nil
}

// scrub is the state of one call to Store.Scrub, which stays within one file.
type scrub struct {
	s       *Store
	f       *logFile
	at, end format.PageNo
	found   int
	quiet   bool
}

// run scrubs up to about limit bytes. It returns only transient errors.
func (t *scrub) run(limit block.ByteCount) error {
	rd := newFrameReader(t.f, t.f.source(bigWindow*format.PageSize, true), t.end)
	defer rd.close()
	for from := t.at; t.at < t.end && (t.at-from).Bytes() < limit; {
		st, err := rd.decode(t.at)
		if err != nil { // the bad sector may be outside the header: retry with a small window
			rd.long = true
			st, err = rd.decode(t.at)
		}
		if err == nil && st == format.FrameGood {
			if end := rd.frame.End(); (end - from).Bytes() >= limit {
				rd.size = end // the next step would read again what is read ahead of this batch
			}
			err = t.batch(rd)
			rd.size = t.end
			if err == nil {
				continue
			}
		}
		if isTransient(err) {
			return err
		}
		if gap := t.f.gapAt(t.at); gap > t.at { // already found by Open
			t.at = gap
			continue
		}
		if err := t.skipBrokenBatch(rd); err != nil {
			return err
		}
	}
	return nil
}

// skipBrokenBatch records and skips a batch with a damaged header. It returns only transient
// errors.
func (t *scrub) skipBrokenBatch(rd *frameReader) error {
	d := Damage{Kind: DamageBatch, File: t.f.name, Offset: t.at.Bytes()}
	next, ok, err := rd.findNext(t.at, 0)
	if isTransient(err) {
		return err
	}
	if err != nil || !ok {
		next = t.end
	}
	d.Length = (next - t.at).Bytes()
	t.s.suspects.add(t.f.header.Seq)
	if t.s.noteBrokenHeader(t.f, t.at) {
		t.s.reportDamage(d)
	}
	t.s.cleaner.wake.notify()
	t.found++
	t.at = next
	return nil
}

// batch verifies the payload of the batch in rd.frame. It returns only transient errors.
func (t *scrub) batch(rd *frameReader) error {
	fr := &rd.frame
	at := fr.Page + format.PageNo(fr.HeaderPages)
	var bad []int // indexes of payload pages
	rd.long = false
	next := 0
	err := rd.payload(at, int(fr.PayloadPages), func(p []byte, i int) bool {
		if next = i + 1; block.Checksum(p) != fr.Sums[i] {
			bad = append(bad, i)
		}
		return true
	})
	if isTransient(err) {
		return err
	}
	if err != nil { // a nearby sector is unreadable: check each remaining page separately
		for i := next; i < int(fr.PayloadPages); i++ {
			bad = append(bad, i)
		}
	}
	for _, i := range bad {
		if err := t.checkIfLive(fr, at+format.PageNo(i)); err != nil {
			return err
		}
	}
	t.at = fr.End()
	return nil
}

// checkIfLive checks whether a payload page of a batch is live. If so, it rereads the page and
// records any damage. It returns only transient errors.
func (t *scrub) checkIfLive(fr *format.Frame, page format.PageNo) error {
	for _, r := range fr.Each() {
		d := r.Desc
		if page >= r.At+format.PageNo(len(r.Sums)) {
			continue
		}
		if d.Type != format.TypeWrite && d.Type != format.TypeReloc && d.Type != format.TypeCopy {
			return nil // a configuration, which Open checks
		}
		g := t.s.byIndex(d.Seg)
		b := block.Index(d.Block) + block.Index(page-r.At)
		at := d.At(t.f.header.Seq, r.At).Plus(int(page - r.At))
		if g == nil {
			return nil
		}
		now, err := g.newestVersion(b)
		if isLeafError(err) { // the block may be live
			t.s.suspects.add(at.File)
		}
		if err != nil || now.At != at {
			return onlyTransient(err)
		}
		return t.recheck(g, at, b, r.Sums[page-r.At])
	}
	return nil
}

func (t *scrub) recheck(g *Segment, at format.Location, b block.Index, want block.Sum) error {
	buf := slab.Get(block.Size)
	defer buf.Release()
	if t.quiet {
		got, err := t.f.reread(buf.Bytes(), format.PageNo(at.Page))
		if !isTransient(err) && (err != nil || got != want) {
			g.noteBad(b, at)
			t.found++
		}
		return onlyTransient(err)
	}
	err := g.recheckBlock(t.f, at, b, want, buf.Bytes())
	if errors.Is(err, block.Corrupt) {
		t.found++
	}
	return onlyTransient(err)
}

// noteBrokenHeader records a damaged batch header, and reports whether it is new.
func (s *Store) noteBrokenHeader(f *logFile, at format.PageNo) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if slices.Contains(f.mu.broken, at) || len(f.mu.broken) >= s.cfg.DamageLimit {
		return false
	}
	f.mu.broken = append(f.mu.broken, at)
	return true
}

// BrokenBatches returns the number of damaged batch headers that scrubs have found in files that
// still exist. The cleaner empties those files before any others.
func (s *Store) BrokenBatches() (n int) {
	for _, f := range s.files.Load().all {
		f.mu.RLock()
		n += len(f.mu.broken)
		f.mu.RUnlock()
	}
	return n
}
