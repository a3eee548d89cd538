package logstore

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/index"
	"github.com/sextantdisk/sextant/logstore/reclaim"
)

// cleaner is the goroutine that reclaims space. It moves live blocks out of mostly dead log files,
// and recycles empty files as spares. It runs from Open to Close.
//
// A full file goes through these steps: a checkpoint covers it, so that no replay reads it. The
// cleaner finds its live blocks, copies them to its own log, flushes that, and updates the indexes.
// It logs a FREE record, waits for the file's last reader, and renames the file as a spare.
//
// A crash after any step is safe. Until the FREE is durable, the file still exists, so its blocks
// are in both locations, and the index points to one of them.
type cleaner struct {
	store *Store
	wake  signal
	// stuck is set when there is no free file to move live blocks into.
	stuck atomic.Bool
	// These fields belong to the cleaner's goroutine.
	cold    coldLog
	emptied []emptiedFile
	retryAt time.Time // while stuck or backing off, when to retry
	// backingOff is set after cleaning has met an index leaf that cannot be read.
	backingOff bool
	pacer      reclaim.Pacer

	mu struct {
		sync.Mutex
		dropped []*Segment // dropped segments whose blocks still count as live
		retired []*logFile // freed files without readers
		// returning counts the log files that have been freed, but are not yet available for reuse.
		returning int
		room      reclaim.Room // as of the last call to updateRoom
	}
}

// emptiedFile is a log file that can be freed: it has no live blocks, and a checkpoint covers it.
type emptiedFile struct {
	file   *logFile
	survey *survey
}

const (
	// While the cleaner waits for something, it polls every cleanPollBusy if clients are writing,
	// and otherwise every cleanPollIdle.
	cleanPollBusy = 10 * time.Millisecond
	cleanPollIdle = 100 * time.Millisecond
	// historyKeep is how long a file without live blocks is kept if there is room. Peers that were
	// down can catch up from its records (R20).
	historyKeep = 5 * time.Minute
	// cleanRetry is the delay before retrying on a disk that is too full to clean, unless a file
	// becomes free first.
	cleanRetry = time.Second
	// cleanPollSlow is the cleaner's polling interval while it is not waiting for anything.
	cleanPollSlow = 10 * time.Second
)

// addDropped queues a deleted segment, so that its blocks stop counting as live.
func (c *cleaner) addDropped(g *Segment) {
	c.mu.Lock()
	c.mu.dropped = append(c.mu.dropped, g)
	c.mu.Unlock()
	c.wake.notify()
}

func (c *cleaner) run(stop <-chan struct{}) {
	for !stopped(stop) && c.store.Failed() == nil {
		if again := c.step(stop); again > 0 {
			c.wake.wait(c.store.cfg.Clock, again, stop)
		}
	}
}

// step does the work that is due, and cleans at most one file. It returns how long to sleep unless
// the cleaner is woken earlier.
func (c *cleaner) step(stop <-chan struct{}) (again time.Duration) {
	c.releaseDropped()
	c.recycleRetired()
	c.rebuildLeaves(stop)
	r, written := c.updateRoom(), c.pacer.Written()
	c.collectEmpty(r)
	if c.store.Failed() != nil {
		return cleanPollSlow
	}
	cleaned := len(c.emptied) < reclaim.MostTogether && c.cleanSome(r, stop)
	if cleaned && len(c.emptied) < r.Together() {
		return 0
	}
	switch freed := c.free(); {
	case cleaned && freed:
		return 0
	case r.Short() && c.pacer.Written() != written:
		return cleanPollBusy
	case r.Short() || !freed || c.store.pager.failing.Load():
		return cleanPollIdle
	}
	return cleanPollSlow
}

// cleanSome moves the live blocks out of one log file: a damaged one or, if cleaning lags behind
// client writes, the one that is most worth cleaning.
func (c *cleaner) cleanSome(r reclaim.Room, stop <-chan struct{}) bool {
	owes := c.isBehind(r)
	c.backingOff = c.backingOff && c.store.pager.failing.Load()
	mayTry := !c.stuck.Load() && !c.backingOff || c.store.cfg.Clock.Now().After(c.retryAt)
	return mayTry && (c.salvageOne(stop) || owes && c.cleanOne(r, stop))
}

// updateRoom counts the free log files, throttles writes if there are too few, and returns the
// counts.
func (c *cleaner) updateRoom() reclaim.Room {
	s := c.store
	s.allocator.refreshLimit()
	files := s.allocator.room()
	s.ckpt.relieve(files)
	sp := s.liveSpace()
	r := reclaim.Room{Free: files.free, Reserve: files.withheld(), Coming: len(c.emptied)}
	r.Slack = int((sp.Capacity - min(sp.Capacity, sp.Live+sp.Reserved)) / s.cfg.FileSize)
	c.mu.Lock()
	r.Coming += c.mu.returning
	c.mu.room = r
	c.mu.Unlock()
	s.throttle.halved.Store(files.waived > 0)
	s.throttle.set(r.Brake())
	c.cold.urgent = r.Hurry()
	return r
}

// liveSpace returns the fields Capacity, Live and Reserved of Space. The cleaner needs them after
// each read, and Space visits every log file: 30,000 on a disk of 8 TB.
func (s *Store) liveSpace() Space {
	in := spaceInputs{fileSize: s.cfg.FileSize, live: block.ByteCount(s.liveCounts.total.Load()) * block.Size}
	in.capacity, in.headroom = s.allocator.limit()
	return in.space(SpaceOK)
}

// refresh decides again whether to throttle client writes, after a file was taken or freed.
func (c *cleaner) refresh() {
	files := c.store.allocator.room()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.room.Free = files.free
	if c.mu.room.Reserve > 0 || c.mu.room.Slack > 0 { // updateRoom has run before
		c.mu.room.Reserve = files.withheld()
		c.store.throttle.set(c.mu.room.Brake())
	}
}

func (c *cleaner) isBehind(r reclaim.Room) bool {
	return c.pacer.Owes(r, loaded(&c.store.stats.bytes))
}

// releaseDropped subtracts the blocks of dropped segments from the files' live counts, and their
// memory from the index total.
func (c *cleaner) releaseDropped() {
	c.mu.Lock()
	dead := c.mu.dropped
	c.mu.dropped = nil
	c.mu.Unlock()
	for _, g := range dead {
		g.releaseIndex()
	}
}

// releaseIndex discards the index of a segment that no longer exists.
func (g *Segment) releaseIndex() {
	g.mu.Lock()
	x, a := g.mu.index, g.mu.accounts
	g.mu.index, g.mu.accounts = index.Index{}, indexAccounts{}
	g.mu.Unlock()
	a.Weigh(0)
	a.weighLeaves(0, 0)
	a.weighCheckpoint(0, 0)
	x.Counts(func(l format.Location, n int) { a.Add(l, -n) })
}

// freeable reports whether log file f may be freed once it is empty: it takes no more batches, and
// a checkpoint covers it, so no replay reads it. Cleaning waits for that too, since f's blocks may
// be overwritten meanwhile and need no move. The newest file of the cleaner's own output log is
// always kept, even if it is torn, because it shows where that log ends.
func (c *cleaner) freeable(f *logFile) bool {
	return f.sealed.Load() && f.header.Seq != c.cold.last && (c.store.ckpt.covers(f) || mutant.On(mutant.FreeBeforeCheckpoint))
}

// collectEmpty queues the log files that have no live blocks, and may be freed now, in c.emptied.
func (c *cleaner) collectEmpty(r reclaim.Room) {
	s := c.store
	for _, f := range s.files.Load().all {
		if len(c.emptied) == reclaim.MostTogether {
			return
		}
		if f.live.Load() != 0 || !s.cleaner.freeable(f) || c.isEmptied(f) || !c.expired(f, r) {
			continue
		}
		v, err := s.surveyFile(f)
		if err == nil {
			err = s.cleaner.copyTombstones(v, f)
		}
		if err != nil {
			s.cleaner.cleaningFailed(f, err)
			return
		}
		s.throttle.addCredit(f.header.Pages.Bytes())
		c.emptied = append(c.emptied, emptiedFile{file: f, survey: v})
	}
}

// expired reports whether a file without live blocks should be freed now. That is at once if space
// is short or all its segments have been dropped, and otherwise after historyKeep.
func (c *cleaner) expired(f *logFile, r reclaim.Room) bool {
	if r.Short() || c.store.cfg.freeImmediately || !c.hasLiveSegment(f) {
		return true
	}
	now := c.store.cfg.Clock.Now()
	if f.deadSince.IsZero() {
		f.deadSince = now
	}
	return now.Sub(f.deadSince) >= historyKeep
}

// hasLiveSegment reports whether f has records of a segment that still exists.
func (c *cleaner) hasLiveSegment(f *logFile) bool {
	if f.knownSegment != 0 && c.store.byIndex(f.knownSegment) != nil {
		return true
	}
	for _, of := range c.store.spans.segmentsIn(f.header.Seq) {
		if of.Span != noSpan && c.store.byIndex(of.Segment) != nil {
			f.knownSegment = of.Segment
			return true
		}
	}
	return false
}

func (c *cleaner) isEmptied(f *logFile) bool {
	return slices.ContainsFunc(c.emptied, func(e emptiedFile) bool { return e.file == f })
}

// canFree reports whether the cleaner is about to free a log file, or has one that is worth
// cleaning.
func (c *cleaner) canFree() bool {
	c.mu.Lock()
	coming := max(c.mu.returning, c.mu.room.Coming)
	c.mu.Unlock()
	if coming > 0 || c.stuck.Load() {
		return coming > 0
	}
	for range c.candidates { // a waiting write calls this every waitFree, so it must not visit all files
		return true
	}
	return false
}

// candidates yields the files that are worth cleaning, either now or after the next checkpoint.
func (c *cleaner) candidates(yield func(*logFile, reclaim.Candidate) bool) {
	c.store.mu.Lock()
	applied := c.store.mu.applied
	c.store.mu.Unlock()
	for _, f := range c.store.files.Load().all {
		live := f.live.Load()
		k := reclaim.Candidate{Seq: f.header.Seq, Pages: f.header.Pages, Live: int(live), Fits: coldBlocks(&f.header), Moved: f.moved}
		if f.sealed.Load() && applied.Behind(&f.header) && live != f.stuck.Load() && k.Worth() && !yield(f, k) {
			return
		}
	}
}

// choose returns the best file to clean next, or nil. wait reports that there is a better file,
// which can be cleaned only after a checkpoint.
func (c *cleaner) choose() (f *logFile, wait bool) {
	s := c.store
	var files []*logFile
	var cands []reclaim.Candidate
	for f, k := range c.candidates {
		files, cands = append(files, f), append(cands, k)
	}
	best := reclaim.Choice{Into: c.cold.openFileMoves(), Newest: s.allocator.newest()}
	first, some := best.Of(cands, func(i int) bool { return !c.isEmptied(files[i]) })
	i, ok := best.Of(cands, func(i int) bool { return !c.isEmptied(files[i]) && s.cleaner.freeable(files[i]) })
	if !ok {
		return nil, some
	}
	return files[i], i != first && !s.cleaner.freeable(files[first])
}

// cleanOne empties the file that is most worth cleaning. It returns false if there is none.
func (c *cleaner) cleanOne(r reclaim.Room, stop <-chan struct{}) bool {
	f, wait := c.choose()
	if wait && (f == nil || r.Hurry()) {
		c.store.ckpt.request()
		if r.Hurry() {
			c.store.ckpt.expedite()
		}
	}
	return f != nil && c.empty(f, stop)
}

// empty moves the live blocks out of f. It returns false if that failed or was interrupted.
func (c *cleaner) empty(f *logFile, stop <-chan struct{}) bool {
	c.cold.moving = f.moved.Next()
	v, err := c.clean(f, stop)
	switch {
	case errors.Is(err, errStopped):
		return false
	case err != nil:
		c.cleaningFailed(f, err)
		return false
	}
	if live := f.live.Load(); live != 0 { // some blocks cannot be moved
		f.stuck.Store(live)
		return true
	}
	c.emptied = append(c.emptied, emptiedFile{file: f, survey: v})
	return true
}

// cleaningFailed handles an error from cleaning f. On a full disk, cleaning resumes when a file is
// freed, or after cleanRetry.
func (c *cleaner) cleaningFailed(f *logFile, err error) {
	kind := block.KindOf(err)
	switch {
	case kind == block.NoSpace:
		c.retryAt = c.store.cfg.Clock.Now().Add(cleanRetry)
		if !c.stuck.Swap(true) {
			c.store.cfg.Logger.Warn("garbage collection is waiting for free space", "err", err)
		}
	case isTransient(err): // the file will be retried
		c.store.hot.warnTransient(err)
	case isLeafError(err): // the file will be retried once the leaf is rebuilt
		c.retryAt = c.store.cfg.Clock.Now().Add(cleanRetry)
		c.backingOff = true
	case kind == block.Closed || kind == block.NotFound: // store closing, or segment dropped
	default: // a read failed; a failed write would have failed the store
		f.stuck.Store(f.live.Load())
		c.store.cfg.Logger.Error("cannot read a log file; garbage collection skips it until some of its data is overwritten or trimmed",
			"file", f.name, "err", err)
	}
}
