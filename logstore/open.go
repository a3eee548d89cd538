package logstore

import (
	"errors"
	"io/fs"
	"path"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/reclaim"
)

// Open locks dir and opens the log in it, or creates a log if dir is empty. Error kinds: Mismatch
// (the log belongs to another disk), Version (a newer format), Unavailable (dir is locked, or the
// disk failed), NoSpace, Invalid (cfg).
//
// Open loads the newest intact checkpoint, and replays the batch headers after its position.
// Without a checkpoint it replays the whole log. Damage is reported by Damage and in each segment's
// State. A torn tail is not damage, because a batch that was being written when the power failed
// had not been acknowledged. If cfg limits the memory of the index, Open reads only the index
// leaves that the replay changes.
func Open(fsys vfs.FS, dir string, disk block.DiskID, cfg Config) (*Store, error) {
	if cfg.FileSize == 0 && fileSizeFor(cfg.Capacity) < smallFile {
		cfg.FileSize = max(fileSizeFor(cfg.Capacity), min(longestFile(fsys, dir), smallFile))
	}
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	if disk.IsZero() {
		return nil, block.Errorf(block.Invalid, "a log store needs a disk id")
	}
	if !cfg.ReadOnly {
		if err := fsys.MkdirAll(dir); err != nil {
			return nil, diskError(err, "creating", dir)
		}
	}
	lock, err := fsys.Lock(path.Join(dir, format.LockName))
	if err != nil {
		return nil, block.Wrap(block.Unavailable, err, "log store %s cannot be locked (another daemon may be using it)", dir)
	}
	s := newStore(fsys, dir, disk, cfg, lock)
	if err := (opener{s}).recover(); err != nil {
		_ = s.release()
		return nil, err
	}
	s.start()
	return s, nil
}

// longestFile returns the length of the longest log file in dir, or 0 if there is none. Open uses
// it so that a tiny disk keeps the larger file size of an older build. With smaller files, the
// space reserved for cleaning could not hold the live data of one old file. Errors are ignored
// here, and surface later in Open.
func longestFile(fsys vfs.FS, dir string) (longest block.ByteCount) {
	names, _ := fsys.List(dir)
	for _, name := range names {
		if _, ok := format.ParseName(format.LogPrefix, name); ok {
			size, _ := fsys.Stat(path.Join(dir, name))
			longest = max(longest, size-size%block.Size)
		}
	}
	return longest
}

func newStore(fsys vfs.FS, dir string, disk block.DiskID, cfg Config, lock interface{ Close() error }) *Store {
	stop := make(chan struct{})
	files := retryingFS{vfs.NewPool(fsys, cfg.OpenFiles), &cfg, stop}
	s := &Store{
		fs: files, dir: dir, disk: disk, cfg: cfg, lock: lock, stop: stop,
		maxRecord: cfg.FileSize - format.HeaderCopies*format.PageSize, allocator: newAllocator(files, dir, disk, &cfg),
	}
	s.liveCounts.files = &s.files
	s.flushTimes.base = cfg.Clock.Now()
	s.files.Store(&fileTable{})
	s.throttle.progress = newSignal()
	s.syncMarker = syncMarker{store: s, wake: newSignal()}
	s.zeroer = zeroer{store: s, wake: newSignal()}
	s.cleaner = cleaner{store: s, wake: newSignal(), pacer: reclaim.Pacer{FileSize: cfg.FileSize}}
	s.hot.store, s.cleaner.cold.store = s, s
	s.cleaner.cold.batch.reset()
	s.footerWriter = footerWriter{store: s, wake: newSignal()}
	s.warmer = warmer{store: s, wake: newSignal()}
	s.ckpt = checkpointer{store: s, wake: newSignal(), urgent: newSignal(), onDurable: s.cleaner.wake.notify}
	s.allocator.headroom = s.ckpt.headroom
	s.pager.init(s)
	s.mu.segments = make(map[block.SegmentID]*Segment)
	s.mu.byIndex = make(map[format.SegIndex]*Segment)
	s.mu.making = make(map[block.SegmentID]bool)
	return s
}

// opener recovers a store from its directory. No other goroutine has access to the store yet.
type opener struct{ store *Store }

// recover reads the checkpoint and the log, and prepares both logs for appending.
func (o opener) recover() error {
	newest, err := readNewest(o.store.fs, o.store.dir, o.store.disk)
	if err != nil {
		return err
	}
	o.store.hot.newest = newest
	parts, names, err := o.listLogFiles()
	if err != nil {
		return err
	}
	r := newReplay(o.store)
	o.store.pager.segments = r.segments
	if err = o.replay(parts, names, r); err != nil {
		closeFound(slices.DeleteFunc(parts, func(p foundFile) bool {
			return p.file != nil && o.store.files.Load().find(p.seq) != nil
		}))
		return err
	}
	r.install()
	if err := o.store.pager.countAll(); err != nil {
		return err
	}
	gone := o.recount(r.freed.files)
	o.store.pager.updateBudget() // the rest of the index is known only now
	o.store.pager.trim()
	r.reportMissing(gone)
	o.noteLost(gone)
	if c := &o.store.ckpt; c.durable() != 0 && len(o.store.Damage()) == 0 {
		_ = c.removeLeftovers() // they may take the whole headroom; the first checkpoint tries again
	}
	o.store.ckpt.measure()
	o.store.allocator.waiveShortfall()
	o.store.hot.lastSeq, o.store.hot.nextBatch = r.end.seq, r.end.batch+1
	if o.store.cfg.ReadOnly {
		return nil
	}
	o.repairHeaders(parts)
	if err := o.removeLost(parts, r.from, gone); err != nil {
		return err
	}
	if err := o.resumeCold(r.coldEnd); err != nil {
		return err
	}
	if err := o.finishFreeing(r.freed.files); err != nil {
		return err
	}
	if err := o.resumeHot(r.end, len(parts) > 0); err != nil {
		return err
	}
	o.sealLast()
	return nil
}

// replay loads the newest checkpoint, and replays both logs from its positions.
func (o opener) replay(parts []foundFile, names []string, r *replay) error {
	base, left, err := o.restoreNewest(parts)
	if err != nil {
		return err
	}
	o.store.ckpt.initNumbers(names)
	hot, cold := byKind(parts)
	if base == nil {
		done, holes, err := o.tryRebuild(hot, cold, r)
		if done || err != nil {
			return err
		}
		if holes {
			if base, err = o.restoreFallback(left); err != nil {
				return err
			}
		}
	}
	var from ckpt.Positions
	if base != nil {
		r.startFrom(base)
		from = base.manifest.At
		if hot, err = r.adopt(base, hot, from.Hot); err != nil {
			return err
		}
		if cold, err = r.adopt(base, cold, from.Cold); err != nil {
			return err
		}
	}
	ends := r.freed.ends // known if a rebuild was tried
	w := o.walker(hot, from.Hot, r, ends)
	w.newest = o.store.hot.newest.file
	if base != nil && !base.holes { // otherwise even a freed file counts as lost
		w.freed = r.freed.files
	}
	if err := w.walk(); err != nil {
		return err
	}
	c := o.walker(cold, from.Cold, coldReplay{r}, ends)
	if base == nil || !base.holes {
		c.freed = r.freed.files
	}
	if err := c.walk(); err != nil {
		return err
	}
	r.end, r.coldEnd = w.end, c.end
	if c.end.batch < r.freed.cold {
		o.store.reportDamage(coldLost(c.end.seq))
	}
	if w.end.lost {
		o.store.allocator.noteFileSeq(w.end.seq + lostNumbers)
		for _, g := range r.segs { // a replay would skip new batches with numbers that the checkpoint has
			r.end.batch = max(r.end.batch, g.mu.applied.Batch)
		}
	}
	o.store.ckpt.logged = o.store.stats.logged() - uint64(w.length()+c.length())
	return nil
}

func (o opener) walker(parts []foundFile, from ckpt.Position, v visitor, ends map[format.FileSeq]format.PageNo) walker {
	return walker{parts: parts, from: from, v: v, ends: ends, open: func(name string) (vfs.File, error) {
		return o.store.fs.OpenFile(o.store.file(name), o.store.allocator.mode)
	}}
}

// lostNumbers is how many file numbers are skipped if files were lost at the end of the log, so
// that a new file is not mistaken for a lost one.
const lostNumbers = 1024

// resumeHot prepares to append client writes to the log. some is false if the log is empty.
func (o opener) resumeHot(end logEnd, some bool) (err error) {
	o.store.syncMarker.needed.Store(some && (!end.marked || len(o.store.hot.needStatus) > 0))
	if end.torn && end.file != nil && mutant.On(mutant.AppendAfterTear) {
		end.page, end.torn = min(end.page+2, end.file.header.Pages), false
	}
	o.store.mu.applied.Hot = end.position()
	if end.file != nil && !end.torn {
		if o.store.hot.head, err = o.reopenHead(end); err != nil {
			return err
		}
		o.store.zeroer.setHead(end.file)
		return o.store.hot.markNewest() // even if it is named: that may be only in the page cache (T16)
	}
	o.store.hot.head.next = end.page
	if err := o.store.hot.rollOver(classControl); err != nil && block.KindOf(err) != block.NoSpace {
		return err // a full disk is still readable, and rolls over once it has room
	}
	return nil
}

// listLogFiles returns the log files in order, with their headers, and the names of all files in
// the directory. It removes crash leftovers, and syncs everything that recovery depends on, so that
// the next crash cannot lose it (trap T16).
func (o opener) listLogFiles() (parts []foundFile, names []string, err error) {
	names, err = o.store.fs.List(o.store.dir)
	if err != nil {
		return nil, nil, diskError(err, "listing", o.store.dir)
	}
	for _, name := range names {
		if seq, ok := format.ParseName(format.LogPrefix, name); ok && seq != 0 {
			parts = append(parts, foundFile{seq: format.FileSeq(seq), name: name})
			o.store.allocator.noteFileSeq(format.FileSeq(seq))
			continue
		}
		if err := o.cleanUpFile(name); err != nil {
			return nil, nil, err
		}
	}
	slices.SortFunc(parts, bySeq)
	for i := range parts {
		if err := o.openFound(&parts[i]); err != nil {
			closeFound(parts[:i+1])
			return nil, nil, err
		}
	}
	if err := o.syncFound(parts); err != nil {
		closeFound(parts)
		return nil, nil, err
	}
	return parts, names, nil
}

// syncFound syncs everything that recovery depends on: the last file of each log, the manifests and
// the directory. A killed daemon may have left data in the page cache that the next power failure
// would lose.
func (o opener) syncFound(parts []foundFile) error {
	if o.store.cfg.ReadOnly || mutant.On(mutant.NoSyncAtStartup) {
		return nil
	}
	for slot := range o.store.ckpt.manifests {
		if err := o.syncManifest(ckpt.ManifestName(slot)); err != nil {
			return err
		}
	}
	if err := o.syncLast(parts); err != nil {
		return err
	}
	return flushError(o.store.fs.SyncDir(o.store.dir), "syncing", o.store.dir)
}

func (o opener) syncManifest(name string) error {
	f, err := o.store.fs.OpenFile(o.store.file(name), vfs.ReadOnly)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return diskError(err, "opening", name)
	}
	defer func() { _ = f.Close() }() // read-only
	return flushError(f.SyncMeta(), "syncing", name)
}

func (o opener) syncLast(parts []foundFile) error {
	done := make(map[format.FileKind]bool)
	for _, p := range slices.Backward(parts) {
		if p.file == nil || done[p.file.header.Kind] {
			continue
		}
		done[p.file.header.Kind] = true
		if err := p.file.reader.SyncMeta(); err != nil {
			return flushError(err, "syncing", p.name)
		}
	}
	return nil
}

func bySeq(a, b foundFile) int { return int(a.seq) - int(b.seq) }

func closeFound(parts []foundFile) {
	for _, p := range parts {
		if p.file != nil {
			_ = p.file.unpin()
		}
	}
}

// openFound opens a log file. A file without a readable header counts as a damaged part of the log.
// A file from another disk, or in a newer format, is refused.
func (o opener) openFound(p *foundFile) (err error) {
	if p.size, err = o.store.fs.Stat(o.store.file(p.name)); err != nil {
		return diskError(err, "examining", p.name)
	}
	p.file, p.bad, err = openLogFile(o.store.allocator.pool, o.store.dir, p.name)
	switch {
	case block.KindOf(err) == block.Corrupt:
		o.store.allocator.account(p.size)
		o.store.cfg.Logger.Error("log file has no readable header", "file", p.name, "err", err)
		return nil
	case err != nil:
		return err
	case p.file.header.Disk != o.store.disk:
		return block.Errorf(block.Mismatch, "log file %s belongs to disk %v, not to %v: is this another daemon's directory?",
			p.name, p.file.header.Disk, o.store.disk)
	}
	o.store.allocator.account(p.file.header.Pages.Bytes())
	return nil
}

// cleanUpFile deletes a crash leftover, but keeps a spare log file of the right size.
func (o opener) cleanUpFile(name string) error {
	if o.store.cfg.ReadOnly {
		return nil
	}
	_, remove := format.ParseName(format.NewPrefix, name)
	if n, ok := format.ParseName(format.SparePrefix, name); ok {
		size, err := o.store.fs.Stat(o.store.file(name))
		if err != nil {
			return diskError(err, "examining", name)
		}
		if remove = size != o.store.cfg.FileSize; !remove {
			o.store.allocator.adoptSpare(name, n, size)
		}
	}
	if !remove {
		return nil
	}
	if err := o.store.fs.Remove(o.store.file(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return diskError(err, "removing", name)
	}
	return nil
}

// reopenHead opens the last file of a log for appending.
func (o opener) reopenHead(end logEnd) (head, error) {
	w, err := o.store.fs.OpenFile(o.store.file(end.file.name), vfs.ReadWrite|o.store.allocator.mode)
	if err != nil {
		return head{}, diskError(err, "opening", end.file.name)
	}
	if err := extendToFullSize(w, end.file); err != nil {
		w.Close()
		return head{}, err
	}
	end.file.claims.mu.taken = end.page
	end.file.end.Store(uint32(end.page))
	end.file.sealed.Store(false)
	return head{file: end.file, writer: w, next: end.page, lastPage: end.lastPage,
		footer: o.store.allocator.newFooterBuilder(end.page, end.file.header.Pages)}, nil
}

// extendToFullSize preallocates the log file that is being appended to, up to the length in its
// header. Older builds did not preallocate, so their files may be shorter.
func extendToFullSize(w vfs.File, f *logFile) error {
	size, err := w.Size()
	if err != nil {
		return diskError(err, "examining", f.name)
	}
	if size >= f.header.Pages.Bytes() {
		return nil
	}
	if err := w.Allocate(f.header.Pages.Bytes()); err != nil {
		return diskError(err, "allocating space for", f.name)
	}
	return flushError(w.SyncMeta(), "syncing", f.name)
}

func (s *Store) start() {
	if s.cfg.ReadOnly {
		return
	}
	tasks := []func(<-chan struct{}){s.syncMarker.run}
	if !s.cfg.manual {
		tasks = append(tasks, s.zeroer.run, s.cleaner.run, s.ckpt.run, s.footerWriter.run, s.warmer.run, s.pager.run)
	}
	for _, run := range tasks {
		s.tasks.Go(func() { run(s.stop) })
	}
	if s.syncMarker.needed.Load() {
		s.syncMarker.wake.notify()
	}
	s.ckpt.wake.notify()
}

// byKind splits the log files into hot (new writes) and cold (blocks that the cleaner moved). A
// file with an unreadable header counts as hot, unless a cold file names it as its predecessor.
func byKind(parts []foundFile) (hot, cold []foundFile) {
	before := make(map[format.FileSeq]bool)
	for _, p := range parts {
		if p.file != nil && p.file.header.Kind == format.Cold {
			before[p.file.header.PrevSeq] = true
		}
	}
	for _, p := range parts {
		if p.file != nil && p.file.header.Kind == format.Cold || p.file == nil && before[p.seq] {
			cold = append(cold, p)
		} else {
			hot = append(hot, p)
		}
	}
	return hot, cold
}

// coldReplay replays the cleaner's block moves (the cold log), after all other records. That order
// is safe because a move applies only if the index has the block at its old location. Damage here
// loses no record: the index still points to the moved blocks, and a read detects their loss.
type coldReplay struct{ *replay }

func (r coldReplay) damage(d Damage) error {
	r.store.reportDamage(d)
	return nil
}

func (r coldReplay) batch(f *logFile, fr *format.Frame, _ *frameReader) error {
	for _, rec := range fr.Each() {
		r.store.spans.note(f.header.Seq, rec.Desc)
		if g := r.segs[rec.Desc.Seg]; g != nil {
			g.applyReloc(rec.Desc, rec.Desc.At(f.header.Seq, rec.At))
		}
	}
	f.noteBatch(&fr.BatchHeader)
	return opener{r.store}.spillIfNeeded()
}

// resumeCold prepares to append to the cleaner's output log. It starts no new file yet.
func (o opener) resumeCold(end logEnd) (err error) {
	c := &o.store.cleaner.cold
	c.last, c.next, c.head.next = end.seq, end.batch+1, end.page
	o.store.mu.applied.Cold = end.position()
	if end.file != nil && !end.torn {
		c.head, err = o.reopenHead(end)
	}
	return err
}

// finishFreeing recycles the files that the cleaner logged as free just before a crash. It keeps a
// file that the next Open would still need, because a newer checkpoint, or the record that moved
// one of the file's blocks, has been lost.
func (o opener) finishFreeing(freed map[format.FileSeq]bool) error {
	for seq := range freed {
		o.store.hot.noteFreed(seq)
		f := o.store.files.Load().find(seq)
		if f == nil || f.live.Load() != 0 || !o.store.ckpt.covers(f) {
			continue
		}
		o.store.removeFile(f)
		if err := f.unpin(); err != nil {
			return diskError(err, "closing", f.name)
		}
		if err := o.store.allocator.recycle(f); err != nil {
			return err
		}
	}
	return nil
}
