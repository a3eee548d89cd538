package logstore

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/reclaim"
)

// cleaning is like small, for a store that the test cleans itself. Empty files are freed at once.
func cleaning() Config {
	cfg := small()
	cfg.freeImmediately, cfg.Spares = true, DefaultSpares
	return cfg
}

// cleaningFixture is a store with segments, their writers, and models of the contents that cleaning
// must preserve.
type cleaningFixture struct {
	t       testing.TB
	rng     *rand.Rand
	store   *Store
	reopen  func() *Store
	authors map[int]*recordGenerator
	models  map[int]*modelSegment
}

const dirtBlocks = 60

func newDirt(t testing.TB, seed uint64, reopen func() *Store) *cleaningFixture {
	d := &cleaningFixture{t: t, rng: rng(seed), reopen: reopen, store: reopen(), authors: map[int]*recordGenerator{}, models: map[int]*modelSegment{}}
	for n := 1; n <= 3; n++ {
		create(t, d.store, n)
		d.authors[n] = newAuthor(rng(seed<<8+uint64(n)), dirtBlocks-8).setEncrypted(n == 2)
		m := newModel()
		m.promised, m.config = 1, string(segment(t, d.store, n).State().Config)
		d.models[n] = m
	}
	return d
}

func (d *cleaningFixture) write(n int) {
	d.t.Helper()
	g := segment(d.t, d.store, n)
	recs := d.authors[n].next(g.SCL())
	put(d.t, g, recs...)
	for _, r := range recs {
		d.models[n].recs[r.LSN] = r
	}
}

func (d *cleaningFixture) floor(n int) {
	d.t.Helper()
	g := segment(d.t, d.store, n)
	path := g.mu.index.Chain.Path()
	if len(path) == 0 {
		return
	}
	l := path[d.rng.IntN(len(path))].LSN
	must(d.t, g.SetFloor(l))
	d.authors[n].floor = max(l, d.authors[n].floor)
}

// sealed returns a random file that may be cleaned, or nil.
func (d *cleaningFixture) sealed() *logFile {
	all := slices.DeleteFunc(slices.Clone(d.store.files.Load().all), func(f *logFile) bool { return !f.sealed.Load() })
	if len(all) == 0 {
		return nil
	}
	return all[d.rng.IntN(len(all))]
}

func (d *cleaningFixture) clean() {
	d.t.Helper()
	f := d.sealed()
	if f == nil {
		return
	}
	d.store.cleaner.releaseDropped() // as at the start of a cleaner step
	_, err := d.store.cleaner.clean(f, nil)
	must(d.t, err)
	if n := f.live.Load(); n != 0 {
		for _, g := range d.store.Segments() {
			g.mu.index.References(func(l format.Location, n int) {
				if l.File == f.header.Seq {
					d.t.Logf("segment %d, %d blocks at page %d of %d; %s", g.idx, n, l.Page, f.end.Load(), g.mu.index.Chain.Describe())
				}
			})
		}
		d.t.Fatalf("%s was cleaned, %d blocks of it are live; kind %d; %v", f.name, n, f.header.Kind, d.store.Damage())
	}
}

// counts checks that the live counts match the indexes (I10).
func (d *cleaningFixture) counts() {
	d.t.Helper()
	d.store.cleaner.releaseDropped()
	checkLedger(d.t, d.store)
}

func (d *cleaningFixture) check() {
	d.t.Helper()
	d.counts()
	if bad := d.store.Damage(); len(bad) > 0 {
		d.t.Fatalf("damage: %v", bad)
	}
	for n, m := range d.models {
		g := segment(d.t, d.store, n)
		if diff := differ(d.t, g, m, dirtBlocks); diff != "" {
			d.t.Fatalf("segment %d: %s", n, diff)
		}
		if f, scl := g.State().Floor, g.SCL(); scl > f {
			at := f + block.LSN(d.rng.Uint64N(uint64(scl-f)+1))
			if got, want := imageOf(d.t, g, at, dirtBlocks), m.image(at, dirtBlocks); !slices.Equal(got, want) {
				d.t.Fatalf("segment %d as of %v:\n%v, want\n%v", n, at, got, want)
			}
		}
	}
}

// free frees all empty files, with a checkpoint and as many cleaner steps as that takes.
func (d *cleaningFixture) free() {
	d.t.Helper()
	freeAll(d.t, d.store)
}

func freeAll(t testing.TB, s *Store) {
	t.Helper()
	s.cleaner.step(nil) // finds the empty files
	s.cleaner.step(nil) // must not free them yet,
	s.cleaner.step(nil) // nor turn them into spares
	must(t, s.ckpt.take(nil))
	s.cleaner.step(nil) // frees them
	s.cleaner.step(nil) // turns them into spares
}

// replace drops a segment, and creates another with the same id.
func (d *cleaningFixture) replace(n int) {
	d.t.Helper()
	must(d.t, d.store.DropSegment(segID(n)))
	create(d.t, d.store, n)
	d.authors[n] = newAuthor(rng(d.rng.Uint64()), dirtBlocks-8).setEncrypted(n == 2)
	m := newModel()
	m.promised, m.config = 1, string(segment(d.t, d.store, n).State().Config)
	d.models[n] = m
}

// promise raises a segment's promise and changes its configuration.
func (d *cleaningFixture) promise(n int) {
	d.t.Helper()
	g, m := segment(d.t, d.store, n), d.models[n]
	e := m.promised + 1
	config := fmt.Sprintf("segment %d in %d", n, e)
	must(d.t, d.store.Enqueue([]Op{{Segment: g, Promise: e}, {Segment: g, Config: []byte(config)}}).Wait())
	m.promised, m.config = e, config
}

// R17, R19: cleaning never changes what a store returns, whichever file is cleaned and whenever.
// That includes versions above the floor, annulled records that are adopted again, and pending
// records, and it still holds after reopening.
//
// I10: after each step, each file's live count matches what the indexes point to.
func TestCleaningChangesNothing(t *testing.T) {
	t.Parallel()
	recycled := 0
	for seed := range uint64(part(6)) {
		fs := newDisk()
		cfg := cleaning()
		d := newDirt(t, seed+1, func() *Store { return open(t, fs, cfg) })
		for i := range 500 {
			switch n := 1 + d.rng.IntN(3); d.rng.IntN(16) {
			case 0:
				d.floor(n)
			case 1, 2:
				d.clean()
				d.check()
			case 3:
				d.free()
				d.check()
			case 4:
				d.promise(n)
			case 5:
				if d.rng.IntN(6) == 0 {
					d.replace(n)
				}
			default:
				d.write(n)
			}
			d.counts()
			if i%80 == 79 {
				recycled += d.store.Stats().Recycled
				must(t, d.store.Close())
				d.store = d.reopen()
				d.check()
			}
		}
		d.check()
		must(t, d.store.Close())
	}
	if recycled < part(20) {
		t.Fatalf("%d files were recycled: the test proves little", recycled)
	}
}

// TestCrashAtEachStepOfCleaning cuts the power at each change to the disk while files are cleaned,
// freed, recycled and reused. No acknowledged record is lost, no replaced version comes back, and
// no freed file is reported as missing.
func TestCrashAtEachStepOfCleaning(t *testing.T) {
	t.Parallel()
	last, every := uint64(1), 1
	switch {
	case raceEnabled:
		every = 24
	case testutil.Soak:
		last = 4
	}
	for seed := uint64(1); seed <= last; seed++ {
		cuts, changes := 0, 0
		cfg := cleaning()
		disk := &tapFS{FS: memfs.New(0), tap: func(string) {}}
		d := newDirt(t, seed, func() *Store { return open(t, disk, cfg) })
		tap := func(what string) {
			if changes++; changes%every != 0 {
				return
			}
			for _, keep := range []float64{0, 1, 0.5} {
				cuts++
				aside(t, func() { d.cut(disk.FS.CrashClone(rng(seed<<16+uint64(cuts)), keep), cfg, what) })
			}
		}
		for range 12 {
			for range 25 {
				d.write(1 + d.rng.IntN(3))
			}
			d.promise(1 + d.rng.IntN(3))
			d.floor(1 + d.rng.IntN(3))
			disk.tap = tap
			d.clean()
			d.clean()
			d.free()
			disk.tap = func(string) {}
			if t.Failed() {
				t.FailNow()
			}
			d.check()
		}
		if n := d.store.Stats().Recycled; n < 5 {
			t.Fatalf("%d files were recycled: the test proves little", n)
		}
		t.Logf("seed %d: %d cuts", seed, cuts)
		must(t, d.store.Close())
	}
}

// aside runs fn, which may fail the test, in the middle of a store operation. It uses another
// goroutine, because the store must finish the operation or it could not be closed.
func aside(t testing.TB, fn func()) {
	if t.Failed() {
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		fn()
	}()
	<-done
}

// cut checks the state after a power failure with no writes in flight.
func (d *cleaningFixture) cut(disk *memfs.FS, cfg Config, what string) {
	d.t.Helper()
	live := d.store
	defer func() { d.store = live }()
	for range 2 {
		var err error
		if d.store, err = Open(disk, "/store", diskA, cfg); err != nil {
			d.t.Fatalf("%s: %v", what, err)
		}
		d.check()
		must(d.t, d.store.Close())
		withoutCheckpoints(d.t, disk)
		what += ", without checkpoints"
	}
}

// For any file size, a file is cleaned only if its live blocks take less room in a cold file. A
// file that the cleaner has filled is not cleaned again until some of its blocks have died.
func TestFileIsCleanedOnlyIfThatFreesSpace(t *testing.T) {
	for pages := format.PageNo(MinFileSize / format.PageSize); pages.Bytes() <= format.MaxFileSize; pages *= 2 {
		h := format.FileHeader{Pages: pages}
		full := coldBlocks(&h)
		h.Version = format.Version
		if n := coldBlocks(&h); n > full || n < full*97/100-1 {
			t.Errorf("%d encrypted blocks have room in %d pages, %d others", n, pages, full)
		}
		if full <= int(pages)*3/4 || full >= int(pages-format.HeaderCopies) {
			t.Errorf("%d blocks have room in %d pages", full, pages)
		}
		for live, want := range map[int]bool{0: true, full / 2: true, full * 9 / 10: true, full: false, int(pages): false} {
			if k := (reclaim.Candidate{Pages: pages, Live: live, Fits: full}); k.Worth() != want {
				t.Errorf("%d of %d pages live: worth %v", live, pages, k.Worth())
			}
		}
	}
}

// A long run of blocks is split so that its first part fills the rest of the cold file, allowing
// for the cipher metadata in its header. Otherwise the file would stay half empty.
func TestLongMovesFillTheFile(t *testing.T) {
	it := item{
		d:    format.Descriptor{Type: format.TypeReloc, Count: uint32(block.MaxRecordBlocks)},
		sums: make([]block.Sum, block.MaxRecordBlocks), cipherMeta: make([]block.CipherMeta, block.MaxRecordBlocks),
		payload: make([]byte, block.MaxRecordBytes),
	}
	for _, it.d.Encrypted = range []bool{false, true} {
		for room := range block.MaxRecordBlocks {
			f := &logFile{header: format.FileHeader{Pages: format.HeaderCopies + format.PageNo(room)}}
			c := coldLog{head: head{file: f, next: format.HeaderCopies}}
			c.batch.reset()
			c.batch.used = format.PageSize - 6 // the next record starts another header page
			n := c.fits(&it)
			if n+5 < int(room) {
				t.Errorf("%d of %d pages are used", n, room)
			}
			if n > 0 && !c.batch.add(it.slice(0, n), c.head.room(), block.MaxRecordBytes) {
				t.Errorf("encrypted %v: %d blocks do not fit into %d pages", it.d.Encrypted, n, room)
			}
		}
	}
}

// However long a cold batch's header is, the file's footer has room to repeat it.
func TestColdBatchLeavesRoomForItsFooter(t *testing.T) {
	it := item{d: format.Descriptor{Type: format.TypeReloc, Count: 1, Encrypted: true}}
	f := &logFile{header: format.FileHeader{Version: format.Version, Pages: 4 * footerFrom}}
	for next := 3 * footerFrom; next < f.header.Pages; next += 7 {
		c := coldLog{head: head{file: f, next: next}}
		c.batch.reset()
		for c.batch.add(it, c.room(&it), urgentColdBatch) {
			if end := next + c.batch.pages() + f.header.FooterRoom(c.batch.used); end > f.header.Pages {
				t.Fatalf("%d blocks at page %d and their footer end at page %d of %d", len(c.batch.items), next, end, f.header.Pages)
			}
		}
	}
}
