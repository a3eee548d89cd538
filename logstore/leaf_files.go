package logstore

import (
	"errors"
	"io"
	"io/fs"
	"iter"
	"slices"
	"sync"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/internal/blockmap"
)

// leafFiles reads single index leaves from the leaf files (parts) of the current checkpoint.
type leafFiles struct {
	store *Store
	files sync.Map // ckpt.Generation to *leafFile
}

type leafFile struct {
	name           string
	reader, direct vfs.File
	// use is held shared during a read, and exclusively to close the file.
	use    sync.RWMutex
	closed bool
}

// leafRead says how to read a leaf.
type leafRead uint8

const (
	cachedOnly leafRead = iota // from the page cache, or fail with errNotCached
	mayWait                    // through the page cache
	fromDisk                   // bypassing the page cache
)

var (
	errNotCached = errors.New("an index leaf is not in the page cache")
	// errLeafFileClosed means that a later checkpoint has saved the leaf elsewhere, or that the store is
	// closed.
	errLeafFileClosed = block.Errorf(block.Closed, "a checkpoint's file of index leaves is closed")
)

// add makes the given parts readable.
func (lf *leafFiles) add(parts []ckpt.Part) {
	for _, p := range parts {
		name, pool := ckpt.LeavesName(p.Generation), lf.store.allocator.pool
		path := lf.store.file(name)
		lf.files.LoadOrStore(p.Generation, &leafFile{name: name, reader: pool.File(path, vfs.ReadOnly), direct: pool.File(path, vfs.ReadOnly|vfs.Direct)})
	}
}

// keepOnly closes all files but the given parts, once their reads in progress have ended.
func (lf *leafFiles) keepOnly(parts []ckpt.Part) {
	keep := make(map[any]bool, len(parts))
	for _, p := range parts {
		keep[p.Generation] = true
	}
	for g, v := range lf.files.Range {
		if f, ok := v.(*leafFile); ok && !keep[g] {
			lf.files.Delete(g)
			f.use.Lock()
			f.closed = true
			_, _ = f.reader.Close(), f.direct.Close() // read-only
			f.use.Unlock()
		}
	}
}

// open returns the file of a leaf with its use lock held shared, or nil if it is closed.
func (lf *leafFiles) open(at blockmap.Saved) *leafFile {
	v, _ := lf.files.Load(ckpt.Generation(at.Part))
	f, ok := v.(*leafFile)
	if !ok {
		return nil
	}
	f.use.RLock()
	if f.closed {
		f.use.RUnlock()
		return nil
	}
	return f
}

// leafBuffer holds an encoded leaf until it is released.
type leafBuffer struct {
	buf  *slab.Buffer
	leaf []byte
}

func (b leafBuffer) release() { b.buf.Release() }

// leafPages is the length of the pages that a leaf lies in. It starts at the beginning or in the
// middle of the first.
const leafPages = 2 * format.PageSize

func leafOffset(at blockmap.Saved) (page vfs.Offset, skip int) {
	off := vfs.Offset(at.At) * ckpt.LeafSize
	return off - off%format.PageSize, int(off % format.PageSize)
}

// prefetch asks the kernel to start reading a leaf.
func (lf *leafFiles) prefetch(at blockmap.Saved) {
	if f := lf.open(at); f != nil {
		defer f.use.RUnlock()
		page, _ := leafOffset(at)
		f.reader.WillNeed(page, leafPages)
	}
}

// prefetching yields the given leaves, and has the kernel read prefetchLeaves of them at a time.
func (lf *leafFiles) prefetching(all []blockmap.Stored) iter.Seq[blockmap.Stored] {
	return func(yield func(blockmap.Stored) bool) {
		for leaves := range slices.Chunk(all, prefetchLeaves) {
			for _, l := range leaves[1:] {
				lf.prefetch(l.At)
			}
			for _, l := range leaves {
				if !yield(l) {
					return
				}
			}
		}
	}
}

// read reads a leaf and verifies its checksum. If that fails in the page cache, it tries the disk.
// Error kinds: Corrupt, Unavailable; errNotCached, errLeafFileClosed.
func (lf *leafFiles) read(at blockmap.Saved, how leafRead) (leafBuffer, error) {
	f := lf.open(at)
	if f == nil {
		return leafBuffer{}, errLeafFileClosed
	}
	defer f.use.RUnlock()
	page, skip := leafOffset(at)
	b := leafBuffer{buf: slab.Get(leafPages)}
	p := b.buf.Bytes()
	b.leaf = p[skip : skip+ckpt.LeafSize]
	intact := func() bool { return block.Checksum(b.leaf) == at.Sum || mutant.On(mutant.PagedLeafUnchecked) }
	if how == cachedOnly && f.reader.ReadCached(p, page) == leafPages && intact() {
		return b, nil
	}
	err := errNotCached
	if how == mayWait {
		if _, err = f.reader.ReadAt(p, page); err == nil && intact() {
			return b, nil
		}
	}
	if how != cachedOnly {
		from := f.reader
		if f.direct.Direct() {
			from = f.direct
		}
		if _, err = from.ReadAt(p, page); err == nil && intact() {
			return b, nil
		}
		err = f.readError(at, err)
	}
	b.release()
	return leafBuffer{}, err
}

// readDamaged returns the bytes of a leaf without verifying them, or nil if they cannot be read.
func (lf *leafFiles) readDamaged(at blockmap.Saved) []byte {
	f := lf.open(at)
	if f == nil {
		return nil
	}
	defer f.use.RUnlock()
	page, skip := leafOffset(at)
	buf := slab.Get(leafPages)
	defer buf.Release()
	if _, err := f.reader.ReadAt(buf.Bytes(), page); err != nil {
		return nil
	}
	return slices.Clone(buf.Bytes()[skip : skip+ckpt.LeafSize])
}

// readError explains why a leaf is unusable. err is the result of reading it.
func (f *leafFile) readError(at blockmap.Saved, err error) error {
	switch {
	case err == nil:
		return block.Errorf(block.Corrupt, "index leaf %d of %s has a wrong checksum", at.At, f.name)
	case errors.Is(err, io.EOF) || errors.Is(err, fs.ErrNotExist):
		return block.Errorf(block.Corrupt, "%s is missing, or ends before index leaf %d", f.name, at.At)
	}
	return diskError(err, "reading an index leaf of", f.name)
}
