package logstore

import (
	"errors"
	"io/fs"
	"maps"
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

// take writes a checkpoint of everything applied so far, and makes it the current one. It is
// durable when take returns. If the power fails earlier, no manifest names the partly written
// files, so they are ignored. The two previous checkpoints stay intact until the manifest is
// written, unless makeRoom needs the space of the older. Error kinds: NoSpace, Unavailable;
// errStopped, and any from readLeaf.
func (c *checkpointer) take(stop <-chan struct{}) error {
	c.taking.Lock()
	defer c.taking.Unlock()
	g := c.begin()
	defer c.finish()
	defer c.measure()
	if err := c.removeLeftovers(); err != nil {
		return err
	}
	rewrite, err := c.makeRoom(g)
	if err != nil {
		return err
	}
	s := c.store
	logged := s.stats.logged()
	was := s.cfg.Clock.Now()
	snap := s.ckpt.snapshot(rewrite)
	m, parts, err := c.write(g, snap, stop)
	if err != nil {
		c.discard(g)
	} else {
		err = c.writeManifest(m)
	}
	if err != nil {
		snap.abandon()
		if block.KindOf(err) == block.NoSpace {
			c.space.misses++
		}
		return err
	}
	c.useParts(snap, parts)
	c.logged = logged
	c.manifests[c.slot] = m
	c.slot = 1 - c.slot
	s.cfg.Logger.Debug("checkpoint", "disk", s.disk, "generation", uint32(g), "leaves", len(snap.frozen),
		"state", m.StateLength, "parts", len(parts), "took", s.cfg.Clock.Now().Sub(was))
	if c.space.lacking.Load() > 0 {
		defer s.allocator.waiveShortfall() // noteNoSpace has ended the waiver
	}
	c.end(m)
	return c.releaseUnreferenced()
}

// partsAfter returns the leaf files that are in use once generation g has written the leaves of snap.
func (c *checkpointer) partsAfter(g ckpt.Generation, snap *snapshot) []livePart {
	return liveParts(append(slices.Clip(c.parts), livePart{Part: ckpt.Part{Generation: g, Leaves: len(snap.frozen)}}), snap.segs)
}

// useParts makes the indexes and the pager use the leaves that were written for snap.
func (c *checkpointer) useParts(snap *snapshot, parts []livePart) {
	files := filesOf(parts)
	c.store.pager.parts.add(files)
	snap.commit()
	c.store.pager.parts.keepOnly(files)
	c.parts = parts
}

func filesOf(parts []livePart) (files []ckpt.Part) {
	for _, p := range parts {
		files = append(files, p.Part)
	}
	return files
}

// write makes the checkpoint's data files durable, and returns the manifest that will refer to
// them. Once the caller has begun to write that manifest, only removeUnreferenced may delete those
// files, because the manifest may be intact on disk even if its write reported an error.
func (c *checkpointer) write(g ckpt.Generation, snap *snapshot, stop <-chan struct{}) (*ckpt.Manifest, []livePart, error) {
	if err := c.writeLeaves(g, snap, stop); err != nil {
		return nil, nil, err
	}
	length, sum, err := c.writeStream(ckpt.StateName(g), stop, func(w *ckpt.Writer) error {
		return ckpt.EncodeState(w, snap.files, snap.segs, c.store.spans.segmentsIn)
	})
	if err != nil {
		return nil, nil, err
	}
	m := &ckpt.Manifest{
		Disk: c.store.disk, Generation: g, StateLength: length, StateSum: sum,
		NextSegment: snap.next, At: snap.at,
	}
	if _, _, err := c.writeStream(ckpt.CountsName(g), stop, func(w *ckpt.Writer) error { return ckpt.EncodeCounts(w, m, snap.segs) }); err != nil {
		return nil, nil, err
	}
	for i := range snap.files {
		m.Files = append(m.Files, snap.files[i].Seq)
	}
	slices.Sort(m.Files)
	parts := c.partsAfter(g, snap)
	m.Parts = filesOf(parts)
	if err := c.syncDir(); err != nil {
		return nil, nil, err
	}
	if mutant.On(mutant.InconsistentCheckpoint) {
		c.store.mu.Lock()
		m.At = c.store.mu.applied
		c.store.mu.Unlock()
	}
	return m, parts, nil
}

// writeLeaves writes the snapshot's frozen (copy-on-write) index leaves, and unfreezes each
// afterwards. It pauses between writes, to leave the disk to other I/O. It allocates the whole
// file first, so that on ext4 and XFS nothing else can take the space meanwhile.
func (c *checkpointer) writeLeaves(g ckpt.Generation, snap *snapshot, stop <-chan struct{}) error {
	if len(snap.frozen) == 0 {
		return nil
	}
	name := ckpt.LeavesName(g)
	r := c.store.allocator
	return r.withFile(name, vfs.Create|r.mode, func(w vfs.File) error {
		size := ckpt.LeavesSize(len(snap.frozen))
		err := r.pauseRefresh(func() error {
			c.space.running.Add(uint64(size))
			return w.Allocate(size)
		})
		if err != nil {
			return diskError(err, "allocating space for", name)
		}
		if err := c.writeChunks(w, name, g, snap, stop); err != nil {
			return err
		}
		return flushError(w.SyncMeta(), "syncing", name)
	})
}

func (c *checkpointer) writeChunks(w vfs.File, name string, g ckpt.Generation, snap *snapshot, stop <-chan struct{}) error {
	buf := slab.Get(ckpt.LeavesPerWrite * ckpt.LeafSize)
	defer buf.Release()
	rest := pauseBetweenWrites(len(snap.frozen))
	for done := 0; done < len(snap.frozen); {
		n := min(ckpt.LeavesPerWrite, len(snap.frozen)-done)
		p := buf.Bytes()[:ckpt.LeavesSize(n)]
		clear(p[n*ckpt.LeafSize:])
		for _, f := range snap.frozen[done : done+n] {
			if base, evicted := f.blocks.Base(); evicted {
				c.store.pager.parts.prefetch(base)
			}
		}
		for i := range n {
			f := &snap.frozen[done+i]
			if err := f.resolve(); err != nil {
				return err
			}
			f.saved().Saved = blockmap.Saved{Part: uint32(g), At: uint32(done + i), Sum: f.blocks.Encode(p[i*ckpt.LeafSize : (i+1)*ckpt.LeafSize])}
		}
		if err := w.WritevAt([][]byte{p}, vfs.Offset(done)*ckpt.LeafSize); err != nil {
			return diskError(err, "writing", name)
		}
		done += n
		snap.thaw(done)
		c.wrote(len(p))
		if done < len(snap.frozen) && !c.pause(rest, stop) {
			return errStopped
		}
	}
	return nil
}

// writeStream writes the checkpoint's state or counts in chunks, with pauses as in writeLeaves. The
// state can be large: it has an entry for each pair of log file and segment, and for each 2 MiB of
// a segment up to its last written block.
func (c *checkpointer) writeStream(name string, stop <-chan struct{}, encode func(*ckpt.Writer) error) (length block.ByteCount, sum block.Sum, err error) {
	err = c.store.allocator.withFile(name, vfs.Create, func(f vfs.File) error {
		w := ckpt.Writer{Out: func(p []byte) error {
			if length > 0 && !c.pause(ckptPause, stop) {
				return errStopped
			}
			c.wrote(len(p))
			c.space.running.Add(uint64(len(p)))
			if err := f.WritevAt([][]byte{p}, vfs.Offset(length)); err != nil {
				return diskError(err, "writing", name)
			}
			length, sum = length+block.ByteCount(len(p)), sum.Extend(p)
			return nil
		}}
		if err := encode(&w); err != nil {
			return err
		}
		return flushError(f.SyncMeta(), "syncing", name)
	})
	return length, sum, err
}

func (c *checkpointer) writeFile(name string, mode vfs.Mode, p []byte) error {
	r := c.store.allocator
	return r.withFile(name, mode, func(w vfs.File) error {
		c.wrote(len(p))
		if err := w.WritevAt([][]byte{p}, 0); err != nil {
			return diskError(err, "writing", name)
		}
		return flushError(w.SyncMeta(), "syncing", name)
	})
}

func (c *checkpointer) wrote(n int) { c.store.stats.checkpoint.Add(uint64(n)) }

// writeManifest overwrites the older of the two manifests.
func (c *checkpointer) writeManifest(m *ckpt.Manifest) error {
	name := ckpt.ManifestName(c.slot)
	mode := vfs.Mode(0)
	_, err := c.store.fs.Stat(c.store.file(name))
	made := errors.Is(err, fs.ErrNotExist)
	switch {
	case made:
		mode = vfs.Create
	case err != nil:
		return diskError(err, "examining", name)
	}
	c.manifests[c.slot] = nil
	if err := c.writeFile(name, mode, onPages(m.Encode())); err != nil || !made {
		return err
	}
	return c.syncDir()
}

func (c *checkpointer) syncDir() error {
	return flushError(c.store.fs.SyncDir(c.store.dir), "syncing", c.store.dir)
}

// removeLeftovers removes the unfinished checkpoints and spills of earlier starts, which may be what
// fills the disk. It acts only before the first write: later, a manifest whose write failed may need files.
func (c *checkpointer) removeLeftovers() error {
	if c.swept || c.store.cfg.ReadOnly {
		return nil
	}
	err := c.removeUnreferenced()
	c.swept = err == nil
	return err
}

// removeUnreferenced removes the checkpoint files that neither a manifest nor an index refers to.
func (c *checkpointer) removeUnreferenced() error {
	names, err := c.store.fs.List(c.store.dir)
	if err != nil {
		return diskError(err, "listing", c.store.dir)
	}
	var used []string
	for _, p := range c.parts {
		used = append(used, ckpt.LeavesName(p.Generation))
	}
	for _, m := range c.manifests {
		if m != nil {
			used = append(append(used, m.Names()...), ckpt.CountsName(m.Generation))
		}
	}
	for _, name := range names {
		if !isCheckpointData(name) || slices.Contains(used, name) {
			continue
		}
		if err := c.remove(name); err != nil {
			return err
		}
	}
	return nil
}

func (c *checkpointer) remove(name string) error {
	err := c.store.fs.Remove(c.store.file(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return diskError(err, "removing", name)
}

// isCheckpointData reports whether name is one of a checkpoint's files other than its manifest.
func isCheckpointData(name string) bool {
	_, ok := generationOf(name)
	return ok
}

// generationOf returns the checkpoint that wrote a file, other than a manifest.
func generationOf(name string) (ckpt.Generation, bool) {
	for _, prefix := range []string{format.StatePrefix, format.LeavesPrefix, format.CountsPrefix} {
		if n, ok := format.ParseName(prefix, name); ok {
			return ckpt.Generation(n), true
		}
	}
	return 0, false
}

// discard removes the files of a failed checkpoint. The next checkpoint removes any that are left.
func (c *checkpointer) discard(g ckpt.Generation) {
	for _, name := range []string{ckpt.StateName(g), ckpt.LeavesName(g), ckpt.CountsName(g)} {
		_ = c.remove(name)
	}
}

// snapshot is the input of a checkpoint: the state of each segment at one point between two
// records. Segments are captured one by one while appends continue. Small state is copied. Index
// leaves are frozen, and copied on write (package blockmap). So a segment is locked only for
// microseconds, and the checkpoint is consistent whatever is appended in the meantime.
//
// The log position is read first. So each segment's state is at or after that position, and records
// exactly where (ckpt.Segment.Applied). A replay from the position skips what a segment already
// has.
type snapshot struct {
	at      ckpt.Positions
	next    format.SegIndex // the lowest segment number that was never assigned
	files   []ckpt.File
	segs    []*ckpt.Segment
	frozen  []frozenLeaf
	written int // how many of frozen have been written
}

// frozenLeaf is an index leaf that the checkpoint must write. It is copy-on-write until then.
type frozenLeaf struct {
	seg    *Segment
	state  *ckpt.Segment
	leaf   int              // index in state.Leaves
	blocks *blockmap.Blocks // nil once written
}

func (f *frozenLeaf) saved() *blockmap.SavedLeaf { return &f.state.Leaves[f.leaf] }

// resolve computes the blocks of a leaf that was evicted when the snapshot was taken, from its
// saved copy and its journal. Error kinds: any from readLeaf.
func (f *frozenLeaf) resolve() error {
	base, evicted := f.blocks.Base()
	if !evicted {
		return nil
	}
	g, l := f.seg, blockmap.Stored{No: f.saved().No, At: base}
	buf, err := g.readLeaf(l, mayWait)
	if err != nil {
		return err
	}
	defer buf.release()
	f.blocks.Resolve(buf.leaf, &f.state.Counts)
	if !f.blocks.Counted() {
		g.reload(l, buf.leaf)
	}
	return nil
}

// snapshot captures all segments. It freezes (makes copy-on-write) the index leaves that must be
// written: dirty leaves, and leaves stored in one of the leaf files in rewrite.
func (c *checkpointer) snapshot(rewrite map[ckpt.Generation]bool) *snapshot {
	c.store.mu.Lock()
	snap := &snapshot{at: c.store.mu.applied, next: c.store.mu.nextSeg}
	segs := slices.Collect(maps.Values(c.store.mu.segments))
	c.store.mu.Unlock()
	for _, g := range segs {
		snap.addSegment(g, rewrite)
	}
	for _, f := range c.store.files.Load().all {
		snap.files = append(snap.files, f.state())
	}
	return snap
}

func (c *snapshot) addSegment(g *Segment, rewrite map[ckpt.Generation]bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	x := &g.mu.index
	s := &ckpt.Segment{
		Idx: g.idx, ID: g.id, Promised: g.mu.promised, Declared: g.mu.health.declared, Told: g.mu.lastWasStatus,
		Applied: g.mu.applied, Config: g.mu.config, Chain: x.Chain.Contents(), Opens: x.Opens,
		Since: x.Settled.Since, Hydration: x.Hydration.Clone(), Counts: slices.Clone(x.Settled.Files()),
	}
	c.segs = append(c.segs, s)
	for _, entries := range [][]index.Entry{s.Chain.Path, s.Chain.Branches, s.Chain.Pending} {
		for i := range entries { // Places is modified in place when blocks move
			entries[i].Value.Places = slices.Clone(entries[i].Value.Places)
		}
	}
	again := func(at blockmap.Saved) bool { return rewrite[ckpt.Generation(at.Part)] }
	x.Settled.Freeze(again, func(l blockmap.SavedLeaf, blocks *blockmap.Blocks) {
		if blocks != nil {
			c.frozen = append(c.frozen, frozenLeaf{seg: g, state: s, leaf: len(s.Leaves), blocks: blocks})
		}
		s.Leaves = append(s.Leaves, l)
	})
}

// thaw ends copy-on-write for the index leaves in c.frozen[:upTo], which are now written.
func (c *snapshot) thaw(upTo int) {
	for ; c.written < upTo; c.written++ {
		f := &c.frozen[c.written]
		f.seg.mu.Lock()
		f.seg.mu.index.Settled.Thaw(f.saved().No, f.blocks)
		f.seg.mu.Unlock()
		f.blocks = nil
	}
}

// commit records where the leaves are now saved, once the checkpoint is durable.
func (c *snapshot) commit() {
	for i := range c.frozen {
		f := &c.frozen[i]
		f.seg.mu.Lock()
		f.seg.mu.index.Settled.Keep(f.saved().No, f.saved().Saved)
		f.seg.weighLocked()
		f.seg.mu.Unlock()
	}
}

// abandon marks a failed checkpoint's index leaves as dirty, so that the next one writes them.
func (c *snapshot) abandon() {
	for i := range c.frozen {
		f := &c.frozen[i]
		f.seg.mu.Lock()
		f.seg.mu.index.Settled.Spoil(f.saved().No, f.blocks)
		f.seg.weighLocked()
		f.seg.mu.Unlock()
	}
}

// state returns what a checkpoint saves about log file f, except each segment's LSN range in it.
// The ranges are read later, so they may include newer records, which a replay harmlessly re-adds.
func (f *logFile) state() ckpt.File {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return ckpt.File{Seq: f.header.Seq, End: format.PageNo(f.end.Load()), Gaps: slices.Clone(f.mu.gaps)}
}
