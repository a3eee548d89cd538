package logstore

import (
	"slices"
	"sync"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/logstore/format"
)

const (
	// footerFrom is the length in pages of the smallest file that gets a footer, unless a test
	// overrides it. For a smaller file it is just as fast to read the batch headers.
	footerFrom = format.PageNo(4 * block.MiB / format.PageSize)
	// footerSlack is the number of pages kept free for the footer's copy of the last batch header.
	footerSlack = 8
)

// readFooter reads the footer of f through r. It returns nil if f has no intact footer. An
// unreadable footer counts as absent, because the batches hold the same information.
func readFooter(f *logFile, r vfs.File) *format.Footer {
	t, _ := tryFooter(f, r)
	return t
}

// tryFooter is readFooter for callers that must not mistake a transient read error for a missing
// footer. It returns only transient errors.
func tryFooter(f *logFile, r vfs.File) (*format.Footer, error) {
	h := &f.header
	p := alignedPages(1)
	if err := readPages(r, f.name, p, h.Pages-1); err != nil {
		return nil, onlyTransient(err)
	}
	t, ok := format.DecodeTrailer(p, h)
	if !ok {
		return nil, nil
	}
	n := format.PagesFor(t.Length)
	body := alignedPages(int(n))
	if err := readPages(r, f.name, body, h.Pages-1-h.MapPages()-n); err != nil {
		return nil, onlyTransient(err)
	}
	t.Body = body[:t.Length]
	whole := block.Checksum(t.Body) == t.Sum || mutant.On(mutant.CorruptFooterAccepted)
	if !whole || !t.LeadsTo(h) {
		return nil, nil
	}
	return &t, nil
}

// footerBuilder collects the batch headers of the file being written, to repeat them at its end.
type footerBuilder struct {
	from    format.PageNo // headers before this page must still be read from the file
	p       []byte
	batches int
	// none is set if the file gets no footer, because it is short or mostly headers.
	none bool
}

// newFooterBuilder starts collecting headers at page from, for a file that is file pages long.
func (a *allocator) newFooterBuilder(from, file format.PageNo) footerBuilder {
	return footerBuilder{from: from, none: file < a.footerFrom}
}

// size estimates the bytes of batch headers that the file's footer will repeat, read or not yet.
func (fb *footerBuilder) size() int {
	return len(fb.p) + int(fb.from-min(fb.from, format.HeaderCopies))*headerBytesPerPage
}

// headerBytesPerPage is the estimated number of used header bytes per page of a batch.
const headerBytesPerPage = 64

func (fb *footerBuilder) add(p []byte, file *format.FileHeader) {
	if fb.none {
		return
	}
	if file.FooterRoom(len(fb.p)+len(p)) == 0 {
		fb.p, fb.none = nil, true
		return
	}
	fb.p = append(fb.p, p...)
	fb.batches++
}

// writeFooter writes the footer of f with the batch headers in fb, if there is room for it. The
// caller must hold a reference to f. Error kinds: NoSpace (the file then has no footer),
// Unavailable.
func (a *allocator) writeFooter(f *logFile, fb footerBuilder) error {
	end := format.PageNo(f.end.Load())
	t := format.Footer{End: end, Batches: fb.batches, Body: fb.p}
	room := f.header.FooterRoom(len(fb.p))
	if fb.none || room == 0 || room > f.header.Pages-end {
		return nil
	}
	f.claims.claim(f.header.Pages) // keep the zeroer out of this file
	buf := alignedPages(int(room))
	t.Encode(buf, &f.header)
	return a.withFile(f.name, a.mode, func(w vfs.File) error {
		if err := w.WritevAt([][]byte{buf}, offset(f.header.Pages-room)); err != nil {
			return diskError(err, "writing the footer of", f.name)
		}
		return flushError(w.Sync(), "syncing", f.name)
	})
}

// footerWriter is the goroutine that writes a footer (a copy of all batch headers) to each closed
// log file, from Open to Close. A file gets none if it is queued at Close, or the disk is full.
type footerWriter struct {
	store *Store
	wake  signal
	mu    struct {
		sync.Mutex
		todo []pendingFooter
	}
}

// pendingFooter is a file that is waiting for its footer. It holds a reference, so that the file is
// not reused in the meantime.
type pendingFooter struct {
	file   *logFile
	footer footerBuilder
}

// maxPendingFooters limits the queue, because each entry keeps its batch headers in memory.
const maxPendingFooters = 8

// add queues a sealed file with its batch headers. It does not block.
func (w *footerWriter) add(f *logFile, fb footerBuilder) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if fb.none || len(w.mu.todo) == maxPendingFooters || !f.pin() {
		return
	}
	w.mu.todo = append(w.mu.todo, pendingFooter{f, fb})
	w.wake.notify()
}

func (w *footerWriter) next() (t pendingFooter, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.mu.todo) == 0 {
		return t, false
	}
	t = w.mu.todo[0]
	w.mu.todo = append(w.mu.todo[:0:0], w.mu.todo[1:]...)
	return t, true
}

func (w *footerWriter) run(stop <-chan struct{}) {
	w.wake.serve(stop, func() { w.work(stop) })
}

func (w *footerWriter) work(stop <-chan struct{}) {
	for t, ok := w.next(); ok; t, ok = w.next() {
		w.write(t, stop)
	}
}

// discardQueue releases the files that are still queued. No more may be added afterwards.
func (w *footerWriter) discardQueue() {
	for t, ok := w.next(); ok; t, ok = w.next() {
		_ = t.file.unpin() // read-only
	}
}

func (w *footerWriter) write(t pendingFooter, stop <-chan struct{}) {
	defer func() { _ = t.file.unpin() }() // read-only
	if stopped(stop) || w.store.Failed() != nil || readFooter(t.file, t.file.uncached(true)) != nil || !t.footer.complete(t.file) {
		return
	}
	if err := w.store.allocator.writeFooter(t.file, t.footer); isFatal(err) {
		w.store.fail(err)
	}
}

// sealLast queues the log's last closed file to get its footer (a copy of its batch headers), in
// case a power failure prevented that. The footer may be the only sign that a later file exists.
func (o opener) sealLast() {
	if o.store.hot.head.file == nil {
		return // the disk is full, so there is no next file yet
	}
	for _, f := range slices.Backward(o.store.files.Load().all) {
		if f.header.Kind != format.Hot || !f.sealed.Load() {
			continue
		}
		// Skip a file without known batches, which is neither in the checkpoint nor replayed: the cleaner
		// freed it, but a crash came before it was renamed for reuse.
		if end := format.PageNo(f.end.Load()); end > format.HeaderCopies {
			o.store.footerWriter.add(f, o.store.allocator.newFooterBuilder(end, f.header.Pages))
		}
		return
	}
}

// complete reads from f the batch headers that were written before the store was opened. It returns
// false if they cannot all be read.
func (fb *footerBuilder) complete(f *logFile) bool {
	if fb.from <= format.HeaderCopies {
		return true
	}
	before := footerBuilder{}
	rd := newFrameReader(f, f.source(bigWindow*format.PageSize, true), fb.from)
	defer rd.close()
	for at := format.PageNo(format.HeaderCopies); at < fb.from; {
		st, err := rd.decode(at)
		if err != nil {
			return false
		}
		if st != format.FrameGood {
			next := f.gapAt(at)
			if next == at {
				return false
			}
			at = next
			continue
		}
		p, err := rd.window(at, rd.frame.HeaderPages)
		if err != nil || p == nil {
			return false
		}
		before.add(p[:rd.frame.Used], &f.header)
		at = rd.frame.End()
	}
	fb.p, fb.batches, fb.from = append(before.p, fb.p...), fb.batches+before.batches, format.HeaderCopies
	return !before.none
}
