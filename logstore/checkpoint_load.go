package logstore

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/index"
	"github.com/sextantdisk/sextant/logstore/internal/blockmap"
)

// restoreNewest loads the newest intact checkpoint, and reports and skips damaged ones. If none is
// usable it returns nil, and the indexes must be rebuilt from the log. left then lists the older
// checkpoints that were skipped because log files after them are gone; they are a last resort for
// restoreFallback. Error kinds: Version, Mismatch, Unavailable.
func (o opener) restoreNewest(parts []foundFile) (r *restored, left []*ckpt.Manifest, err error) {
	found, bad, err := o.readManifests()
	if err != nil || o.store.cfg.fromLog {
		o.store.ckpt.selectSlot(found)
		return nil, nil, err
	}
	for i, m := range found {
		if (i > 0 || bad > 0) && !tailIntact(parts, m.At) {
			left = append(left, m) // it needs files that were cleaned after a newer checkpoint
			continue
		}
		if r, err = o.restoreFrom(m); r != nil || err != nil {
			return r, nil, err
		}
	}
	return nil, left, nil
}

// restoreFallback loads the newest checkpoint in left, although log files after it are missing.
// That is still better than replaying without a checkpoint, which would lack the same files and
// also the files cleaned before the checkpoint. As always, each segment's chain of records ends at
// the first missing record, and the segments report that they are damaged. Error kind: Unavailable.
func (o opener) restoreFallback(left []*ckpt.Manifest) (*restored, error) {
	for _, m := range left {
		r, err := o.restoreFrom(m)
		if err != nil {
			return nil, err
		}
		if r != nil {
			r.holes = true
			o.store.ckpt.space.keepOther = m.Generation // only the other manifest shows that m is outdated
			return r, nil
		}
	}
	return nil, nil
}

// readManifests returns the valid manifests, newest first, and the number of corrupt ones. Error
// kinds: Version, Mismatch, Unavailable.
func (o opener) readManifests() (found []*ckpt.Manifest, bad int, err error) {
	for slot := range o.store.ckpt.manifests {
		m, err := o.loadManifest(slot)
		switch {
		case block.KindOf(err) == block.Corrupt:
			bad++
			o.store.cfg.Logger.Warn("skipping an unreadable checkpoint manifest; a crash may have interrupted its write",
				"file", ckpt.ManifestName(slot), "err", err)
		case err != nil:
			return nil, bad, err
		case m != nil:
			o.store.ckpt.manifests[slot] = m
			found = append(found, m)
		}
	}
	if bad == len(o.store.ckpt.manifests) {
		o.store.reportDamage(Damage{Kind: DamageCheckpoint, File: ckpt.ManifestName(0)})
	}
	slices.SortFunc(found, func(a, b *ckpt.Manifest) int { return cmp.Compare(b.Generation, a.Generation) })
	return found, bad, nil
}

// restoreFrom loads m and makes it the current checkpoint. It returns nil if the checkpoint is
// damaged. Error kind: Unavailable.
func (o opener) restoreFrom(m *ckpt.Manifest) (*restored, error) {
	r, err := o.load(m)
	if err == nil {
		o.store.ckpt.use(m, r)
		return r, nil
	}
	if block.KindOf(err) != block.Corrupt {
		return nil, err
	}
	o.store.cfg.Logger.Error("skipping a damaged checkpoint; startup will take longer", "generation", uint32(m.Generation), "err", err)
	o.store.reportDamage(Damage{Kind: DamageCheckpoint, File: ckpt.StateName(m.Generation)})
	return nil, nil
}

// tailIntact reports whether no log file is missing after a checkpoint's position in the log.
func tailIntact(parts []foundFile, at ckpt.Positions) bool {
	hot, cold := byKind(parts)
	return chained(hot, at.Hot.File) && chained(cold, at.Cold.File)
}

// chained reports whether no log file is missing, starting at the given file number. Each file's
// header names the previous file.
func chained(parts []foundFile, from format.FileSeq) bool {
	last, seen := from, from == 0
	for _, p := range parts {
		switch {
		case p.seq < from:
		case p.seq == from:
			seen = true
		case p.file == nil || p.file.header.PrevSeq != last:
			return false
		default:
			last = p.seq
		}
	}
	return seen
}

// selectSlot makes the next checkpoint overwrite the older of the manifests in found, which is
// sorted newest first.
func (c *checkpointer) selectSlot(found []*ckpt.Manifest) {
	c.slot = 0
	if len(found) > 0 && c.manifests[0] == found[0] {
		c.slot = 1
	}
}

func (c *checkpointer) use(m *ckpt.Manifest, r *restored) {
	c.selectSlot([]*ckpt.Manifest{m})
	c.mu.durable, c.mu.covered = m.Generation, m.At
	c.store.pager.parts.add(m.Parts)
	live := make(map[ckpt.Generation]int)
	for _, g := range r.segs {
		g.mu.index.Settled.EachSaved(func(at blockmap.Saved) { live[ckpt.Generation(at.Part)]++ })
	}
	for _, p := range m.Parts {
		c.parts = append(c.parts, livePart{p, live[p.Generation]})
	}
}

// initNumbers makes the next checkpoint number and the next log file number higher than any that
// appears in the given file names or in the checkpoint manifests.
func (c *checkpointer) initNumbers(names []string) {
	for _, m := range c.manifests {
		if m != nil {
			c.mu.started = max(c.mu.started, m.Generation)
			c.store.allocator.noteFileSeq(m.Highest())
		}
	}
	for _, name := range names {
		g, _ := generationOf(name)
		c.mu.started = max(c.mu.started, g)
	}
	c.mu.ended = c.mu.started
}

// adopt restores what the checkpoint recorded about log file p. If the checkpoint was taken while
// that file was being written, it restores only the part before the checkpoint's position.
func (b *restored) adopt(s *Store, p *foundFile, at ckpt.Position) {
	f, st := p.file, b.files[p.seq]
	if f == nil || st == nil {
		return
	}
	s.spans.restore(p.seq, st.Spans)
	st.Spans = nil // release them; there may be many
	f.mu.gaps = st.Gaps
	end := st.End
	if p.seq == at.File {
		end = at.Page
		f.mu.gaps = slices.DeleteFunc(f.mu.gaps, func(g ckpt.Gap) bool { return g.From >= at.Page })
	}
	f.end.Store(uint32(end))
}

// restored is the state of a store as loaded from a checkpoint.
type restored struct {
	manifest *ckpt.Manifest
	files    map[format.FileSeq]*ckpt.File
	segs     map[format.SegIndex]*Segment
	// holes is set if log files after the checkpoint are missing. The replay then treats every missing
	// file as lost data, even one that the cleaner freed on purpose.
	holes bool
}

// loadManifest reads one of the two manifests. It returns nil if the file does not exist. Error
// kinds: Corrupt, Version, Mismatch (it belongs to another disk), Unavailable.
func (o opener) loadManifest(slot int) (*ckpt.Manifest, error) {
	name := ckpt.ManifestName(slot)
	p, err := o.readFile(name, ckpt.MaxManifest)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	m, err := ckpt.DecodeManifest(p)
	if err == nil && m.Disk != o.store.disk {
		err = block.Errorf(block.Mismatch, "%s belongs to disk %v, not to %v: is this another daemon's directory?", name, m.Disk, o.store.disk)
	}
	return m, err
}

// withFile opens one of a checkpoint's files, and calls fn with it and its size. Error kinds:
// Unavailable, and any from fn. If the file is missing, the error wraps fs.ErrNotExist.
func (o opener) withFile(name string, fn func(f vfs.File, size block.ByteCount) error) error {
	f, err := o.store.fs.OpenFile(o.store.file(name), vfs.ReadOnly)
	if err != nil {
		return diskError(err, "opening", name)
	}
	defer func() { _ = f.Close() }() // read-only
	size, err := f.Size()
	if err != nil {
		return diskError(err, "examining", name)
	}
	return fn(f, size)
}

// sequentialReader returns a function that fills p with the next bytes of f. If f ends early, that
// is left for a checksum to detect.
func sequentialReader(f vfs.File, name string) func(p []byte) error {
	at := vfs.Offset(0)
	return func(p []byte) error {
		if _, err := f.ReadAt(p, at); err != nil && !errors.Is(err, io.EOF) {
			return diskError(err, "reading", name)
		}
		at += vfs.Offset(len(p))
		return nil
	}
}

// readFile reads a file of limited size. Error kinds: Corrupt (the file exceeds the limit), and any
// from withFile.
func (o opener) readFile(name string, most block.ByteCount) (p []byte, err error) {
	err = o.withFile(name, func(f vfs.File, size block.ByteCount) error {
		if size > most {
			return block.Errorf(block.Corrupt, "checkpoint file %s has %v, more than the limit of %v", name, size, most)
		}
		p = make([]byte, size)
		return sequentialReader(f, name)(p)
	})
	return p, err
}

// load loads the checkpoint that m describes. Error kinds: Corrupt, Unavailable.
func (o opener) load(m *ckpt.Manifest) (*restored, error) {
	name := ckpt.StateName(m.Generation)
	files, segs, err := o.readState(m)
	if err != nil {
		return nil, missingAsCorrupt(err, name)
	}
	r := &restored{manifest: m, files: make(map[format.FileSeq]*ckpt.File, len(files)), segs: make(map[format.SegIndex]*Segment, len(segs))}
	for i := range files {
		r.files[files[i].Seq] = &files[i]
	}
	leaves := 0
	for _, st := range segs {
		leaves += len(st.Leaves)
	}
	ll := leafLoader{store: o.store, highest: m.Highest(), todo: make([]wantedLeaf, 0, leaves)}
	for _, st := range segs {
		g, ok := o.restore(st, ll.highest)
		if !ok || r.segs[st.Idx] != nil {
			return nil, block.Errorf(block.Corrupt, "%s has invalid state for segment %v", name, st.ID)
		}
		r.segs[st.Idx] = g
		ll.want(&g.mu.index.Settled, st.Leaves)
	}
	if o.store.pager.limited() {
		err := o.readCounts(m, segs)
		switch {
		case err == nil:
			for _, st := range segs {
				r.segs[st.Idx].mu.index.Settled.RestoreFiles(st.Counts)
			}
			return r, ll.load(m.Parts, ll.leaveOnDisk)
		case isTransient(err):
			return nil, err
		}
		o.store.cfg.Logger.Info("reading the whole index, because the checkpoint has no usable block counts; an older build writes none", "err", err)
	}
	return r, ll.load(m.Parts, ll.part)
}

// verify checks that the manifest in slot is checkpoint g, and that its state and all its leaves are
// intact. It changes nothing, so it may run after Open. Error kinds: any from loadManifest and
// load; errStopped.
func (o opener) verify(slot int, g ckpt.Generation) error {
	m, err := o.loadManifest(slot)
	if err != nil {
		return err
	}
	if m == nil || m.Generation != g {
		return block.Errorf(block.Corrupt, "%s is missing, or is not checkpoint %d", ckpt.ManifestName(slot), g)
	}
	_, segs, err := o.readState(m)
	if err != nil {
		return err
	}
	ll := leafLoader{store: o.store}
	for _, st := range segs {
		ll.want(nil, st.Leaves)
	}
	return ll.load(m.Parts, ll.part)
}

// readCounts reads the block counts of segs, the segments of the checkpoint m. Error kinds:
// Corrupt, Unavailable.
func (o opener) readCounts(m *ckpt.Manifest, segs []*ckpt.Segment) error {
	name := ckpt.CountsName(m.Generation)
	return o.withFile(name, func(f vfs.File, size block.ByteCount) error {
		return ckpt.DecodeCounts(&ckpt.Reader{Left: int(size), In: sequentialReader(f, name)}, m, segs)
	})
}

// readState reads the state that m names, in chunks. A first pass verifies the checksum, so that
// corrupt bytes are never decoded. Error kinds: Corrupt, and any from withFile.
func (o opener) readState(m *ckpt.Manifest) (files []ckpt.File, segs []*ckpt.Segment, err error) {
	name := ckpt.StateName(m.Generation)
	err = o.withFile(name, func(f vfs.File, size block.ByteCount) (err error) {
		if size != m.StateLength {
			return block.Errorf(block.Corrupt, "%s has %d bytes instead of %d", name, uint64(size), uint64(m.StateLength))
		}
		read, sum, buf := sequentialReader(f, name), block.Sum(0), make([]byte, min(size, ckpt.SpillFrom))
		for left := size; left > 0; left -= block.ByteCount(len(buf)) {
			buf = buf[:min(left, ckpt.SpillFrom)]
			if err := read(buf); err != nil {
				return err
			}
			sum = sum.Extend(buf)
		}
		if sum != m.StateSum {
			return block.Errorf(block.Corrupt, "%s has checksum %08x instead of %08x", name, uint32(sum), uint32(m.StateSum))
		}
		files, segs, err = ckpt.DecodeState(&ckpt.Reader{Left: int(size), In: sequentialReader(f, name)}, m.Version)
		return err
	})
	return files, segs, err
}

func missingAsCorrupt(err error, name string) error {
	if errors.Is(err, fs.ErrNotExist) {
		return block.Errorf(block.Corrupt, "%s is missing", name)
	}
	return err
}

// restore creates a segment from its state in a checkpoint. The block locations in its index are
// loaded separately, by leafLoader. restore returns false if the state violates an invariant.
func (o opener) restore(st *ckpt.Segment, highest format.FileSeq) (*Segment, bool) {
	g := newSegment(o.store, st.ID, st.Idx)
	g.mu.promised, g.mu.config, g.mu.applied = st.Promised, st.Config, st.Applied
	g.mu.health.declared, g.mu.lastWasStatus = st.Declared, st.Told
	g.needsStatus = !st.Told
	x := &g.mu.index
	x.Settled.Since = st.Since
	x.Opens, x.Hydration = st.Opens, st.Hydration
	for _, entries := range [][]index.Entry{st.Chain.Path, st.Chain.Branches, st.Chain.Pending} {
		for i := range entries {
			known := true
			entries[i].Value.References(func(l format.Location, _ int) { known = known && l.File <= highest })
			if !known {
				return nil, false
			}
		}
	}
	for i := range st.Leaves {
		x.Settled.Restore(st.Leaves[i])
	}
	return g, x.Chain.Restore(st.Chain, x)
}

// leafLoader reads a checkpoint's index leaves in the order in which they are stored in its leaf
// files (parts), or leaves them there for the pager.
type leafLoader struct {
	store   *Store
	highest format.FileSeq // the highest log file that a block may be in
	todo    []wantedLeaf
	loaded  block.ByteCount // memory of the leaves read so far
}

type wantedLeaf struct {
	base *blockmap.Settled // nil if the leaf is only verified
	*blockmap.SavedLeaf
}

func (l *leafLoader) want(base *blockmap.Settled, leaves []blockmap.SavedLeaf) {
	for i := range leaves {
		if leaves[i].Saved.Part != 0 {
			l.todo = append(l.todo, wantedLeaf{base, &leaves[i]})
		}
	}
}

// load calls fn with each leaf file, and the leaves that are wanted from it.
func (l *leafLoader) load(parts []ckpt.Part, fn func(ckpt.Part, []wantedLeaf) error) error {
	slices.SortFunc(l.todo, func(a, b wantedLeaf) int {
		return cmp.Or(cmp.Compare(a.Saved.Part, b.Saved.Part), cmp.Compare(a.Saved.At, b.Saved.At))
	})
	for _, p := range parts {
		n := 0
		for n < len(l.todo) && ckpt.Generation(l.todo[n].Saved.Part) == p.Generation {
			n++
		}
		if n == 0 {
			continue
		}
		if last := l.todo[n-1].Saved.At; int(last) >= p.Leaves {
			return block.Errorf(block.Corrupt, "checkpoint needs index leaf %d, but there are only %d leaves in %s", last, p.Leaves, ckpt.LeavesName(p.Generation))
		}
		if err := fn(p, l.todo[:n]); err != nil {
			return err
		}
		l.todo = l.todo[n:]
	}
	if len(l.todo) > 0 {
		return block.Errorf(block.Corrupt, "checkpoint needs %s, which its manifest does not name", ckpt.LeavesName(ckpt.Generation(l.todo[0].Saved.Part)))
	}
	return nil
}

// leaveOnDisk restores the wanted index leaves as evicted. It checks only the length of their file.
func (l *leafLoader) leaveOnDisk(p ckpt.Part, want []wantedLeaf) error {
	name := ckpt.LeavesName(p.Generation)
	size, err := l.store.fs.Stat(l.store.file(name))
	if err != nil {
		return missingAsCorrupt(diskError(err, "examining", name), name)
	}
	if size < ckpt.LeavesSize(p.Leaves) {
		return block.Errorf(block.Corrupt, "%s has %v, too little for its %d index leaves", name, size, p.Leaves)
	}
	for _, w := range want {
		w.base.RestoreEvicted(blockmap.Stored{No: w.No, At: w.Saved})
	}
	return nil
}

// part reads the wanted index leaves from the leaf file p, in ascending order.
func (l *leafLoader) part(p ckpt.Part, want []wantedLeaf) error {
	name := ckpt.LeavesName(p.Generation)
	f, err := l.store.fs.OpenFile(l.store.file(name), l.store.allocator.mode)
	if err != nil {
		return missingAsCorrupt(block.Wrap(block.Unavailable, err, "%s cannot be opened", name), name)
	}
	defer func() { _ = f.Close() }() // read-only
	buf := slab.Get(ckpt.ChunkSize)
	defer buf.Release()
	for len(want) > 0 {
		if stopped(l.store.stop) {
			return errStopped
		}
		first := int(want[0].Saved.At) / ckpt.LeavesPerChunk * ckpt.LeavesPerChunk
		n := min(ckpt.LeavesPerChunk, p.Leaves-first)
		b := buf.Bytes()[:ckpt.LeavesSize(n)]
		if _, err := f.ReadAt(b, vfs.Offset(first)*ckpt.LeafSize); err != nil {
			if errors.Is(err, io.EOF) {
				return block.Errorf(block.Corrupt, "%s ends before index leaf %d", name, first+n)
			}
			return block.Wrap(block.Unavailable, err, "%s cannot be read", name)
		}
		if want, err = l.chunk(name, b, first, n, want); err != nil {
			return err
		}
	}
	return nil
}

// chunk loads the wanted index leaves from b, which holds n leaves of a checkpoint file, starting
// with number first. It returns the leaves that are still wanted.
func (l *leafLoader) chunk(name string, b []byte, first, n int, want []wantedLeaf) ([]wantedLeaf, error) {
	for len(want) > 0 && int(want[0].Saved.At) < first+n {
		at := want[0].Saved
		p := b[(int(at.At)-first)*ckpt.LeafSize:][:ckpt.LeafSize]
		if got := block.Checksum(p); got != at.Sum && !mutant.On(mutant.CorruptLeafAccepted) {
			return nil, block.Errorf(block.Corrupt, "index leaf %d of %s has checksum %08x instead of %08x", at.At, name, uint32(got), uint32(at.Sum))
		}
		if want[0].base == nil {
			want = want[1:]
			continue
		}
		before := want[0].base.Cached()
		if !want[0].base.Load(want[0].No, p, at, uint32(l.highest)) {
			return nil, block.Errorf(block.Corrupt, "index leaf %d of %s refers to a log file that never existed", at.At, name)
		}
		if l.loaded += want[0].base.Cached() - before; int64(l.loaded) > l.store.pager.budget.Load() {
			want[0].base.EvictLeaf(want[0].No)
		}
		want = want[1:]
	}
	return want, nil
}
