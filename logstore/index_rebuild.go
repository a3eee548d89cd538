package logstore

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/index"
)

// rebuild reconstructs the indexes from the logs alone, when the cleaner has freed files and there
// is no usable checkpoint. The cleaner has moved blocks out of log order, so rebuild orders them by
// LSN, in two passes. Damage aborts it (docs/internals/log-store.md, "Rebuilding the index").
type rebuild struct {
	store     *Store
	hot, cold []foundFile
	// damaged is set once damage is found, and damage is the first instance.
	damaged bool
	damage  Damage
	holes   bool // the first pass missed files, which may merely have been freed
	freed   freedFiles
	dropped map[format.SegIndex]bool
	segs    map[format.SegIndex]*rebuiltSegment
	top     format.SegIndex // highest segment number seen

	end, coldEnd logEnd
}

// rebuiltSegment is a segment that is being rebuilt. Its index is filled in after both passes.
type rebuiltSegment struct {
	g           *Segment
	floor, head block.LSN
	opens       []index.Opening // ascending; after the first pass, only the valid ones up to the floor
	settled     index.Drafts
	size        index.DraftsSize // of settled, as estimated by the first pass
	above       map[block.LSN]*partialRecord
	// hydrated is set if the segment ever copied blocks from peers, so its log cannot rebuild it.
	hydrated bool
}

// tryRebuild rebuilds the indexes from the logs, without a checkpoint. done is false if the caller
// must replay the log in order instead: either the cleaner has freed no file, or the log is
// damaged. holes reports that parts of the log are missing. Error kind: Unavailable.
func (o opener) tryRebuild(hot, cold []foundFile, r *replay) (done, holes bool, err error) {
	if len(cold) == 0 && chained(hot, 0) {
		return false, false, nil // no file is missing
	}
	b, err := o.firstPass(hot, cold)
	if err != nil {
		return false, false, err
	}
	if len(b.freed.files) == 0 {
		b.abandon(r)
		return false, b.holes, nil // blocks may have moved, but no file was freed
	}
	b.evaluate()
	if err := b.buildIndexes(r); err != nil {
		return false, false, err
	}
	if b.damaged {
		b.abandon(r)
		o.store.cfg.Logger.Error("cannot rebuild the index from a damaged log; records after the damage must be fetched from peers",
			"dir", o.store.dir, "damage", b.damage.String())
		return false, true, nil
	}
	for _, p := range b.parts() {
		if err := r.file(p.file, p.bad); err != nil {
			return false, false, err
		}
	}
	b.handOver(r)
	o.store.cfg.Logger.Warn("rebuilt the index from the log, without a checkpoint", "dir", o.store.dir, "segments", len(r.segs), "files", len(b.parts()))
	return true, false, nil
}

// firstPass reads the logs once, to find each segment's configuration and the freed files. A file
// may end with a torn batch that an earlier recovery rejected but did not erase. If the next file
// was freed, only a later SEAL record gives the true end. The pass has accepted the torn batch by
// the time it sees that record, so it starts over.
func (o opener) firstPass(hot, cold []foundFile) (*rebuild, error) {
	ends := map[format.FileSeq]format.PageNo{}
	for {
		b := &rebuild{
			store: o.store, hot: hot, cold: cold, freed: newFreed(), dropped: map[format.SegIndex]bool{}, segs: map[format.SegIndex]*rebuiltSegment{},
		}
		maps.Copy(b.freed.ends, ends)
		if err := b.walk(firstPassVisitor{b}); err != nil {
			return nil, err
		}
		if len(b.freed.ends) == len(ends) || !b.overran() {
			return b, nil
		}
		ends = b.freed.ends
	}
}

func (b *rebuild) parts() []foundFile { return slices.Concat(b.hot, b.cold) }

// overran reports whether the rebuild read past a file's true end, as given by a later record.
func (b *rebuild) overran() bool {
	return slices.ContainsFunc(b.parts(), func(p foundFile) bool {
		end, ok := b.freed.ends[p.seq]
		return ok && p.file != nil && format.PageNo(p.file.end.Load()) > end
	})
}

// walk visits the hot log, and then the cold log.
func (b *rebuild) walk(v visitor) error {
	w := opener{b.store}.walker(b.hot, ckpt.Position{}, v, b.freed.ends)
	w.freed, w.newest = b.freed.files, b.store.hot.newest.file
	if err := w.walk(); err != nil {
		return err
	}
	c := opener{b.store}.walker(b.cold, ckpt.Position{}, v, b.freed.ends)
	c.freed = b.freed.files
	err := c.walk()
	b.end, b.coldEnd = w.end, c.end
	return err
}

func (b *rebuild) noteDamage(d Damage) {
	if !b.damaged {
		b.damaged, b.damage = true, d
	}
}

// evaluate runs between the rebuild's two passes over the log. It checks for missing files,
// discards deleted segments, and prepares the other segments for the second pass.
func (b *rebuild) evaluate() {
	if b.coldEnd.batch < b.freed.cold {
		b.noteDamage(coldLost(b.coldEnd.seq))
	}
	if n := b.freed.missing(b.parts()); n != 0 {
		b.noteDamage(Damage{Kind: DamageFile, File: fmt.Sprintf("%d log files up to %s", n, format.LogName(b.freed.top))})
	}
	byID := make(map[block.SegmentID]*rebuiltSegment, len(b.segs))
	for _, seg := range slices.Sorted(maps.Keys(b.segs)) {
		m := b.segs[seg]
		switch old := byID[m.g.id]; {
		case b.dropped[seg] || m.g.id.IsZero(): // only dropped segments lose their CONFIG
			delete(b.segs, seg)
			continue
		case old != nil: // old was dropped before this one was created
			delete(b.segs, old.g.idx)
		}
		byID[m.g.id] = m
		m.settleOpens()
		if m.hydrated {
			b.reset(m)
		}
	}
}

// reset empties a segment that once copied blocks from peers, and marks it as damaged, so that it
// is copied again in full. Once the cleaner has moved a copied block, the log no longer shows its
// LSN, so the rebuild cannot tell which records are newer than the block.
func (b *rebuild) reset(m *rebuiltSegment) {
	b.store.cfg.Logger.Error("a segment that was copied from peers cannot be rebuilt from the log; it starts empty and will be copied again", "segment", m.g.id)
	b.store.emptied = append(b.store.emptied, m.g.id)
	m.g.mu.health = damageState{declared: true}
	m.g.mu.index.Spoil()
	m.floor, m.opens, m.head = 0, nil, 0
}

// settleOpens keeps only the gateway takeovers (EPOCH_OPEN records) that are final: those at or
// below the oldest readable LSN that no later takeover has discarded.
func (m *rebuiltSegment) settleOpens() {
	slices.SortFunc(m.opens, func(a, b index.Opening) int { return cmp.Compare(b.LSN, a.LSN) })
	var kept []index.Opening
	for _, o := range m.opens {
		below := len(kept) == 0 || o.LSN <= kept[len(kept)-1].Prev
		if o.LSN <= m.floor && below {
			kept = append(kept, o)
		}
	}
	slices.Reverse(kept)
	m.opens = kept
}

// abandon undoes the index rebuild, so that r can replay the log in order. It passes r the end
// positions that it found for the log files.
func (b *rebuild) abandon(r *replay) {
	for _, p := range b.parts() {
		if p.file != nil {
			opener{b.store}.resetFile(p.file)
		}
	}
	for _, g := range r.segs {
		g.releaseIndex()
	}
	clear(r.segs)
	clear(r.byID)
	r.freed.ends = b.freed.ends
}

// handOver passes what the rebuild has learned about the log to r.
func (b *rebuild) handOver(r *replay) {
	r.top, r.freed, r.end, r.coldEnd = b.top, b.freed, b.end, b.coldEnd
	for f := range b.freed.files {
		b.store.allocator.noteFileSeq(f)
	}
}

// freedFiles collects what the log says about the files that the cleaner has freed.
type freedFiles struct {
	files map[format.FileSeq]bool
	// ends holds the last page of each log file whose successor was freed. Normally the successor's
	// header records that page.
	ends map[format.FileSeq]format.PageNo
	cold format.BatchSeq // the batch that the cold log must reach
	// As of the cleaner's last freeing of a log file: top is the highest file number, and remain is
	// how many files existed.
	top    format.FileSeq
	remain int
}

func newFreed() freedFiles {
	return freedFiles{files: map[format.FileSeq]bool{}, ends: map[format.FileSeq]format.PageNo{}}
}

func (f *freedFiles) add(d *format.Descriptor) {
	f.files[format.FileSeq(d.Block)] = true
	f.cold = max(f.cold, format.BatchSeq(d.LSN))
	f.top, f.remain = format.FileSeq(d.Prev), int(d.Count)
}

// missing returns how many log files are absent from parts although the cleaner did not free them.
func (f *freedFiles) missing(parts []foundFile) int {
	n := f.remain
	for _, p := range parts {
		if p.seq <= f.top && !f.files[p.seq] {
			n--
		}
	}
	return n
}

func coldLost(last format.FileSeq) Damage {
	return Damage{Kind: DamageFile, File: "the cold log file after " + format.LogName(last)}
}

// Rebuilt is the result of Rebuild.
type Rebuilt struct {
	Segments   int             `json:"segments"`
	Files      int             `json:"files"`
	Blocks     int             `json:"blocks"` // data blocks that the index points to
	Live       block.ByteCount `json:"live_bytes"`
	Damage     []Damage        `json:"damage"`
	Damaged    []string        `json:"damaged_segments"` // already damaged; to be repaired from peers
	Emptied    []string        `json:"emptied_segments"` // once copied from peers, so the log cannot restore them
	Generation uint32          `json:"checkpoint"`       // of the checkpoint that was written
	Took       time.Duration   `json:"took_ns"`
}

// Rebuild rebuilds the index of the log in dir from the log alone, ignoring any checkpoints, and
// writes a new checkpoint. No daemon may have the log open.
//
// It changes nothing if the log is damaged, because existing checkpoints may then hold information
// that the log has lost. Unless cfg.EmptyCopies is set, it also changes nothing if a segment that
// was once copied from peers would end up empty. Error kinds: any from Open, Corrupt (the log is
// damaged), Held (segments would be emptied).
func Rebuild(fsys vfs.FS, dir string, disk block.DiskID, cfg Config) (sum Rebuilt, err error) {
	if there, err := Present(fsys, dir); err != nil || !there {
		return sum, block.Wrap(block.NotFound, err, "there is no log in %s", dir)
	}
	cfg.fromLog, cfg.ReadOnly = true, true
	sum, err = rebuildOnce(fsys, dir, disk, cfg)
	if err != nil {
		return sum, err
	}
	if len(sum.Damage) > 0 {
		return sum, block.Errorf(block.Corrupt, "the log in %s is damaged in %d places (the first: %v); its checkpoints were not changed; "+
			"start the daemon, which repairs what it can from its peers",
			dir, len(sum.Damage), sum.Damage[0])
	}
	if len(sum.Emptied) > 0 && !cfg.EmptyCopies {
		return sum, block.Errorf(block.Held, "%d copies in %s were once copied from their peers, and would be EMPTY in an index rebuilt from the log alone; "+
			"nothing was changed; start the daemon, whose checkpoints still have them",
			len(sum.Emptied), dir)
	}
	cfg.ReadOnly = false
	return rebuildOnce(fsys, dir, disk, cfg)
}

// rebuildOnce opens the log without its checkpoints, and writes one unless cfg.ReadOnly is set.
func rebuildOnce(fsys vfs.FS, dir string, disk block.DiskID, cfg Config) (sum Rebuilt, err error) {
	cfg.manual = true
	ticks := cmp.Or(cfg.Clock, clock.Real())
	start := ticks.Now()
	s, err := Open(fsys, dir, disk, cfg)
	if err != nil {
		return sum, err
	}
	defer func() {
		if cerr := s.Close(); err == nil {
			err = cerr
		}
	}()
	sum = opener{s}.rebuildSummary()
	if !cfg.ReadOnly {
		err = s.ckpt.takeNow()
		sum.Generation = uint32(s.ckpt.durable())
	}
	sum.Took = ticks.Now().Sub(start)
	return sum, err
}

func (o opener) rebuildSummary() (sum Rebuilt) {
	sum.Files = len(o.store.files.Load().all)
	sum.Blocks = int(o.store.liveCounts.total.Load())
	sum.Live = block.ByteCount(sum.Blocks) * block.Size
	for _, g := range o.store.Segments() {
		sum.Segments++
		if g.State().Damaged {
			sum.Damaged = append(sum.Damaged, g.ID().String())
		}
	}
	sum.Emptied = sliceutil.Map(o.store.emptied, block.SegmentID.String)
	sum.Damage = slices.DeleteFunc(o.store.Damage(), func(d Damage) bool {
		return d.Kind == DamageHeader || d.Kind == DamageCheckpoint // harmless: the other header copy is intact, and no checkpoint was used
	})
	return sum
}

// firstPassVisitor is the visitor for the first pass of a rebuild. It relies on the order of the
// hot log to find each segment's latest configuration and floor (oldest readable LSN).
type firstPassVisitor struct{ *rebuild }

func (o firstPassVisitor) file(f *logFile, _ int) error {
	opener{o.store}.resetFile(f)
	return nil
}

// damage only notes that parts of the log are missing. The rebuild's second pass reports them, once
// it is known which files the cleaner freed on purpose.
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
		m.size.Add(block.Index(d.Block), block.Count(d.Count))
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

// resetFile forgets what a scan of the log has learned about f, so that f can be scanned again.
func (o opener) resetFile(f *logFile) {
	f.end.Store(format.HeaderCopies)
	o.store.spans.forget(f.header.Seq)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.gaps = nil
}
