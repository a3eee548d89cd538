package logstore

import (
	"errors"
	"io"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/reclaim"
)

// logFile is one file of the log, as readers see it.
//
// It is reference counted. The store holds one reference, and each read holds one while it runs.
// The file is released with the last reference. It keeps its name until then, because the pool
// opens it on demand.
//
// A reader takes its reference under the lock of the index in which it found the location. Moving
// blocks takes the same lock. So when the cleaner has moved the blocks and drops the store's
// reference, no new reader can arrive.
type logFile struct {
	name      string // without the directory
	header    format.FileHeader
	reader    vfs.File // through the page cache
	direct    vfs.File // bypasses the page cache, if Direct is true
	refs      atomic.Int32
	headerMap headerMap
	// claims keeps batch writes and background zero-filling off the same pages.
	claims *pageClaims
	// end is the first page after the last batch that is durable and applied.
	end atomic.Uint32
	// live counts the indexes' references to the file's blocks; see liveCounts.
	live atomic.Int64
	// sealed is set once the file takes no more batches.
	sealed atomic.Bool
	// onRelease is nil until the file leaves the store. Dropping the last reference calls it.
	onRelease atomic.Pointer[func()]

	// The cleaner sets these two. stuck is how many live blocks the file had when the cleaner failed
	// to move some, or -1. deadSince is when the file was first found to have no live blocks.
	stuck     atomic.Int64
	deadSince time.Time
	// moved is how many times the cleaner has already moved the blocks now in this file, if known.
	moved reclaim.Moves
	// knownSegment caches the last segment found to have changes in this log file, or is 0.
	knownSegment format.SegIndex

	mu struct {
		sync.RWMutex
		// gaps lists the damaged ranges that a scan of the file skips.
		gaps []ckpt.Gap
		// broken lists up to Config.DamageLimit pages where a scrub has found a damaged batch header.
		broken []format.PageNo
	}
}

func offset(p format.PageNo) vfs.Offset { return vfs.Offset(p) * format.PageSize }

func newLogFile(pool *vfs.Pool, dir, name string, h format.FileHeader) *logFile {
	f := &logFile{name: name, claims: &pageClaims{}}
	f.reader, f.direct = pool.File(path.Join(dir, name), vfs.ReadOnly), pool.File(path.Join(dir, name), vfs.ReadOnly|vfs.Direct)
	f.refs.Store(1)
	f.stuck.Store(-1)
	f.end.Store(format.HeaderCopies)
	f.claims.mu.taken = format.HeaderCopies
	f.setHeader(h)
	return f
}

func (f *logFile) setHeader(h format.FileHeader) {
	f.header = h
	if h.Kind == format.Cold {
		f.moved = 1 // at least
	}
	if h.Seals() {
		f.headerMap.words = make([]atomic.Uint64, h.Pages/64+1)
	}
}

// noteBatch records a durable batch, which makes the file readable up to the batch's end.
func (f *logFile) noteBatch(h *format.BatchHeader) {
	f.headerMap.add(h)
	f.end.Store(uint32(h.End()))
}

// pin takes a reference. It returns false if the file is closed.
func (f *logFile) pin() bool {
	for {
		n := f.refs.Load()
		if n == 0 {
			return false
		}
		if f.refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

func (f *logFile) unpin() error {
	if f.refs.Add(-1) != 0 {
		return nil
	}
	err := errors.Join(f.reader.Close(), f.direct.Close())
	if left := f.onRelease.Load(); left != nil {
		(*left)()
	}
	return err
}

// goneError returns why no reference to f can be taken any more. Error kinds: NotFound, Closed.
func (f *logFile) goneError() error {
	if f.onRelease.Load() != nil {
		return block.Errorf(block.NotFound, "log file %s has been freed by garbage collection", f.name)
	}
	return block.Errorf(block.Closed, "the log store is closed")
}

// directReadMin is the length from which an uncached read bypasses the page cache. Filling the
// cache page by page costs more than a later hit saves, and long reads would evict data that short
// reads reuse.
const directReadMin = 16 * format.PageSize

// read fills p, starting at page from. Error kinds: Corrupt (the file is too short), Unavailable.
func (f *logFile) read(p []byte, from format.PageNo) error {
	return readPages(f.source(len(p), aligned(p)), f.name, p, from)
}

// source returns the descriptor to use for an uncached read of n bytes.
func (f *logFile) source(n int, aligned bool) vfs.File {
	if n < directReadMin {
		return f.reader
	}
	return f.uncached(aligned)
}

// uncached returns the O_DIRECT descriptor if it exists and the buffer is aligned, else the other.
func (f *logFile) uncached(aligned bool) vfs.File {
	if aligned && f.direct.Direct() {
		return f.direct
	}
	return f.reader
}

// reread reads one block again, bypassing the page cache, and returns its checksum.
func (f *logFile) reread(dst []byte, page format.PageNo) (block.Sum, error) {
	if err := readPages(f.uncached(aligned(dst)), f.name, dst, page); err != nil {
		return 0, err
	}
	return block.Checksum(dst), nil
}

func readPages(r vfs.File, name string, p []byte, from format.PageNo) error {
	n, err := r.ReadAt(p, offset(from))
	return readError(err, name, n, from)
}

// readError assigns an error kind to err, the result of reading log file name at page from.
func readError(err error, name string, n int, from format.PageNo) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, io.EOF) {
		return block.Errorf(block.Corrupt, "log file %s is truncated: it ends at offset %d", name, int64(offset(from))+int64(n))
	}
	if vfs.Classify(err) == vfs.Scarce {
		err = transientError{err}
	}
	return block.Wrap(block.Unavailable, err, "log file %s cannot be read at offset %d", name, int64(offset(from)))
}

func (f *logFile) addGap(g ckpt.Gap) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.gaps = append(f.mu.gaps, g)
}

// gapAt returns the end of the damaged range that starts at p, or p if there is none.
func (f *logFile) gapAt(p format.PageNo) format.PageNo {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, g := range f.mu.gaps {
		if g.From == p {
			return g.To
		}
	}
	return p
}

// id returns the values that a valid frame at page p of f must contain.
func (f *logFile) id(p format.PageNo) format.FrameID {
	return format.FrameID{File: f.header.Seq, Nonce: f.header.Nonce, Page: p}
}

// openLogFile opens a log file and reads its header from an intact copy. bad is the number of
// damaged copies. Error kinds: Corrupt (no copy is intact), Version, Unavailable.
func openLogFile(pool *vfs.Pool, dir, name string) (f *logFile, bad int, err error) {
	f = newLogFile(pool, dir, name, format.FileHeader{})
	h, bad, err := readHeader(f.reader, name)
	if err != nil {
		_ = f.unpin() // read-only
		return nil, bad, err
	}
	f.setHeader(h)
	return f, bad, nil
}

func readHeader(r vfs.File, name string) (h format.FileHeader, bad int, err error) {
	var p [format.HeaderCopies * format.PageSize]byte
	if _, err := r.ReadAt(p[:], 0); err != nil && !errors.Is(err, io.EOF) {
		return h, 0, block.Wrap(block.Unavailable, err, "log file cannot be read")
	}
	found := false
	for i := range format.HeaderCopies {
		c, cerr := format.DecodeFileHeader(p[i*format.PageSize : (i+1)*format.PageSize])
		switch {
		case block.KindOf(cerr) == block.Version:
			return h, bad, cerr
		case cerr != nil:
			bad++
			err = cerr
		default:
			h, found = c, true
		}
	}
	if !found {
		return h, bad, err
	}
	if format.LogName(h.Seq) != name {
		return h, bad, block.Errorf(block.Corrupt, "log file %s says that it is %s: was it renamed or copied?", name, format.LogName(h.Seq))
	}
	return h, bad, nil
}

// fileTable is the set of log files, sorted by number. It is immutable, so adding or removing a
// file copies it: 16 bytes for each file, or 480 KB on a disk of 8 TB, during which appends wait.
type fileTable struct {
	all  []*logFile
	seqs []format.FileSeq // the numbers of all, to search without touching the files
	// named holds the sorted numbers of the log files that another file's header gives as predecessor.
	named []format.FileSeq
	// headerMaps is the memory of the files' bitmaps of header pages.
	headerMaps block.ByteCount
}

func (m *headerMap) memory() block.ByteCount { return block.ByteCount(8 * len(m.words)) }

func (t *fileTable) find(seq format.FileSeq) *logFile {
	if i, ok := slices.BinarySearch(t.seqs, seq); ok {
		return t.all[i]
	}
	return nil
}

func (t *fileTable) with(f *logFile) *fileTable {
	i, _ := slices.BinarySearch(t.seqs, f.header.Seq)
	k, _ := slices.BinarySearch(t.named, f.header.PrevSeq)
	return &fileTable{inserted(t.all, i, f), inserted(t.seqs, i, f.header.Seq), inserted(t.named, k, f.header.PrevSeq), t.headerMaps + f.headerMap.memory()}
}

func (t *fileTable) without(f *logFile) *fileTable {
	i, ok := slices.BinarySearch(t.seqs, f.header.Seq)
	if !ok {
		return t
	}
	k, _ := slices.BinarySearch(t.named, f.header.PrevSeq)
	return &fileTable{deleted(t.all, i), deleted(t.seqs, i), deleted(t.named, k), t.headerMaps - f.headerMap.memory()}
}

func (t *fileTable) newest() format.FileSeq {
	if len(t.seqs) == 0 {
		return 0
	}
	return t.seqs[len(t.seqs)-1]
}

// names reports whether any file names seq as its predecessor.
func (t *fileTable) names(seq format.FileSeq) bool {
	_, ok := slices.BinarySearch(t.named, seq)
	return ok
}

func inserted[T any](all []T, i int, one T) []T { return slices.Concat(all[:i], []T{one}, all[i:]) }

func deleted[T any](all []T, i int) []T { return slices.Concat(all[:i], all[i+1:]) }
