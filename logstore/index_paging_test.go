package logstore

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
)

// paged is like cleaning, with an index cache of the given size.
func paged(cache block.ByteCount) Config {
	cfg := cleaning()
	cfg.IndexCache = cache
	return cfg
}

// pagedWriter writes to a segment, settles each record at once, and remembers what each block holds.
type pagedWriter struct {
	t    testing.TB
	g    *Segment
	last block.LSN
	want map[block.Index]block.LSN
}

func newPagedWriter(t testing.TB, g *Segment) *pagedWriter {
	return &pagedWriter{t: t, g: g, want: map[block.Index]block.LSN{}}
}

func (w *pagedWriter) next() block.LSN { return max(w.last+1, lsn(1, 1)) }

func (w *pagedWriter) log(r Record) {
	w.t.Helper()
	put(w.t, w.g, r)
	must(w.t, w.g.SetFloor(r.LSN))
	w.last = r.LSN
	for b := range w.want {
		if r.Type != format.TypeWrite && b >= r.Block && b < r.Block+block.Index(r.Count) {
			w.want[b] = 0
		}
	}
	for i := range r.Sums {
		w.want[r.Block+block.Index(i)] = r.LSN
	}
}

func (w *pagedWriter) write(first block.Index, n int) { w.log(write(w.next(), w.last, first, n)) }

func (w *pagedWriter) trim(first block.Index, n block.Count) { w.log(trim(w.next(), w.last, first, n)) }

// fillLeaf makes a leaf take as much memory as a full one. Zeroes have entries like data, so two
// blocks of data are enough.
func (w *pagedWriter) fillLeaf(no int) {
	first := block.Index(no * leafBlocks)
	w.write(first, 2)
	w.log(zero(w.next(), w.last, first+2, leafBlocks/2-1))
}

// check reads all blocks that were ever written.
func (w *pagedWriter) check() {
	w.t.Helper()
	for b, want := range w.want {
		if got := owner(w.t, w.g, w.last, b); got != want {
			w.t.Fatalf("block %d is from %v, want %v", b, got, want)
		}
	}
}

// leafReadFS calls onRead before each read of a leaf file, and onWrite before each write of one.
type leafReadFS struct {
	vfs.FS
	onRead, onWrite, onSyncDir func()
}

func (f *leafReadFS) SyncDir(dir string) error {
	if f.onSyncDir != nil {
		f.onSyncDir()
	}
	return f.FS.SyncDir(dir)
}

type leafReadFile struct {
	vfs.File
	fs *leafReadFS
}

func (f *leafReadFS) OpenFile(name string, mode vfs.Mode) (vfs.File, error) {
	file, err := f.FS.OpenFile(name, mode)
	if err != nil || !strings.Contains(name, format.LeavesPrefix) {
		return file, err
	}
	return leafReadFile{file, f}, nil
}

func (f leafReadFile) ReadCached([]byte, vfs.Offset) int { return 0 }

func (f leafReadFile) ReadAt(p []byte, off vfs.Offset) (int, error) {
	if f.fs.onRead != nil {
		f.fs.onRead()
	}
	return f.File.ReadAt(p, off)
}

func (f leafReadFile) WritevAt(p [][]byte, off vfs.Offset) error {
	if f.fs.onWrite != nil {
		f.fs.onWrite()
	}
	return f.File.WritevAt(p, off)
}

// pagingScript applies random operations to one segment whose blocks are spread over several leaves.
type pagingScript struct {
	*pagedWriter
	r     *rand.Rand
	disk  *memfs.FS
	fs    *leafReadFS
	store *Store
	cache block.ByteCount
}

func (p *pagingScript) open() {
	p.fs = &leafReadFS{FS: p.disk}
	p.store = open(p.t, p.fs, paged(p.cache))
	p.fs.onRead = func() {
		if !p.g.mu.TryLock() {
			p.t.Fatal("a leaf was read from the disk under the segment's lock")
		}
		p.g.mu.Unlock()
	}
}

// client does what may happen at any time, also during a checkpoint.
func (p *pagingScript) client() {
	b := block.Index((1+p.r.IntN(5))*leafBlocks - 6 + p.r.IntN(12))
	switch op := p.r.IntN(16); {
	case op < 7:
		p.write(b, 1+p.r.IntN(4))
	case op == 7:
		p.trim(b, block.Count([]int{1, 3, 2 * leafBlocks}[p.r.IntN(3)]))
	case op == 8:
		p.log(zero(p.next(), p.last, b, 2))
	case op == 9:
		p.store.pager.step()
	case op < 13:
		p.store.pager.trim()
	default:
		if got := owner(p.t, p.g, p.last, b); got != p.want[b] {
			p.t.Fatalf("block %d is from %v, want %v", b, got, p.want[b])
		}
	}
}

func (p *pagingScript) step() {
	switch p.r.IntN(24) {
	case 0, 1, 2:
		p.fs.onWrite = func() {
			for range p.r.IntN(8) {
				p.client()
			}
		}
		checkpoint(p.t, p.store)
		p.store.cleaner.step(nil)
	case 3, 4:
		if files := p.store.files.Load().all; len(files) > 1 {
			if f := files[p.r.IntN(len(files))]; f.sealed.Load() {
				_, err := p.store.cleaner.clean(f, nil)
				if must(p.t, err); f.live.Load() != 0 {
					p.t.Fatalf("%s was cleaned, but has %d live blocks", f.name, f.live.Load())
				}
			}
		}
	case 5:
		p.disk = p.disk.CrashClone(p.r, 0)
		p.open()
		p.g = segment(p.t, p.store, 1)
		checkLedger(p.t, p.store)
		must(p.t, p.g.SetFloor(p.last))
	case 6:
		p.check()
		checkLedger(p.t, p.store)
	default:
		p.client()
	}
}

// With any cache size, reads return what was written and live counts are exact, through evictions,
// checkpoints with concurrent clients, cleaning and power cuts.
func TestPagedIndexMatchesModel(t *testing.T) {
	t.Parallel()
	for seed := range uint64(24) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			p := &pagingScript{pagedWriter: newPagedWriter(t, nil), r: rng(seed), disk: memfs.New(0), cache: []block.ByteCount{1, 400, 1500}[seed%3]}
			p.open()
			p.g = create(t, p.store, 1)
			p.write(0, 1)
			for range 400 {
				p.step()
			}
			p.check()
			checkLedger(t, p.store)
			if d := p.store.Damage(); len(d) > 0 {
				t.Errorf("damage: %v", d)
			}
		})
	}
}

// filledStore returns a closed store whose checkpoint has a few blocks in each of n leaves.
func filledStore(t *testing.T, n int) (*memfs.FS, *pagedWriter) {
	t.Helper()
	disk := memfs.New(0)
	s := open(t, disk, cleaning())
	w := newPagedWriter(t, create(t, s, 1))
	for i := range n {
		w.write(block.Index(i*leafBlocks), 8)
	}
	checkpoint(t, s)
	must(t, s.Close())
	return disk, w
}

// Open reads only the leaves that the replay changes, and a write never waits for a leaf.
func TestOpenAndWritesReadNoLeaves(t *testing.T) {
	disk, w := filledStore(t, 20)
	reads := 0
	fs := &leafReadFS{FS: disk, onRead: func() { reads++ }}
	s := open(t, fs, paged(block.MiB))
	w.g = segment(t, s, 1)
	if blocks, _ := s.IndexMemory(); blocks != 160 || w.g.State().Bytes != 160*block.Size {
		t.Errorf("the store counts %d live blocks and the segment %v, want 160 blocks", blocks, w.g.State().Bytes)
	}
	w.write(3*leafBlocks, 2)
	w.trim(5*leafBlocks, leafBlocks)
	if reads != 0 {
		t.Fatalf("opening and writing read %d leaves", reads)
	}
	must(t, s.Close())
	s = open(t, fs, paged(block.MiB))
	if blocks, _ := s.IndexMemory(); reads != 2 || blocks != 152 {
		t.Errorf("a replay that changes 2 leaves read %d, and counts %d live blocks, want 152", reads, blocks)
	}
	w.g = segment(t, s, 1)
	r := ReadResult{Buf: make([]byte, block.Size)}
	if done, err := w.g.TryReadAt(w.last, 0, 1, &r); done || err != nil || !r.NeedsIndex() || reads != 2 {
		t.Fatalf("TryReadAt of an evicted leaf = %v, %v after %d reads; it must not wait for the disk", done, err, reads)
	}
	if must(t, r.Finish()); ownerOf(t, &r, 0) != w.want[0] {
		t.Error("Finish read another version")
	}
	runs, err := w.g.Map(w.last, 0, 20*leafBlocks, nil)
	if must(t, err); len(runs) != 2*19 {
		t.Errorf("Map returned %d runs, want data and a hole for each of 19 leaves", len(runs))
	}
	w.check()
}

// Without intact block counts, as after an upgrade, Open counts the leaves within its cache.
func TestOpenWithoutBlockCounts(t *testing.T) {
	name := "/store/" + ckpt.CountsName(1)
	for what, spoil := range map[string]func(*memfs.FS){
		"missing": func(d *memfs.FS) { must(t, d.Remove(name)) },
		"damaged": func(d *memfs.FS) { d.Damage(name, 36, 1) },
	} {
		disk, w := filledStore(t, 20)
		spoil(disk)
		s := open(t, disk, paged(300))
		if blocks, _ := s.IndexMemory(); blocks != 160 || s.pager.used() > 300 {
			t.Errorf("%s: %d live blocks, want 160; leaves take %d bytes of 300", what, blocks, s.pager.used())
		}
		w.g = segment(t, s, 1)
		w.check()
		checkLedger(t, s)
	}
}

// A store whose index is ten times its memory limit does not become full. It is filled and
// overwritten by concurrent clients, with all background work running, and has everything after a
// power cut.
func TestIndexOfTenTimesTheLimit(t *testing.T) {
	const (
		segments, leaves = 2, 64
		limit            = 128 * block.KiB
	)
	cfg := Config{FileSize: block.MiB, IndexLimit: limit}
	disk := memfs.New(0)
	s := open(t, disk, cfg)
	var all []*pagedWriter
	for n := 1; n <= segments; n++ {
		all = append(all, newPagedWriter(t, create(t, s, n)))
	}
	// The limit leaves room for only two leaves above the budget, so the level is checked while no
	// client is loading one.
	inParallel := func(step func(w *pagedWriter, n int)) (full bool) {
		var wg sync.WaitGroup
		for n, w := range all {
			wg.Go(func() { step(w, n) })
		}
		wg.Wait()
		awaitPager(t, s)
		return s.Space().Level != SpaceOK
	}
	for i := range 2 * leaves {
		inParallel(func(w *pagedWriter, _ int) { w.fillLeaf(i) })
	}
	full := false
	for i := range 4 * leaves {
		full = inParallel(func(w *pagedWriter, n int) {
			r := rng(uint64(i*segments + n))
			b := block.Index(r.IntN(2*leaves) * leafBlocks)
			w.write(b+block.Index(r.IntN(4)), 1)
			if b = block.Index(r.IntN(2*leaves) * leafBlocks); owner(t, w.g, w.last, b) != w.want[b] {
				t.Errorf("block %d is not from %v", b, w.want[b])
			}
		}) || full
	}
	if index := block.ByteCount(segments * 2 * leaves * ckpt.LeafSize); index < 10*limit || full {
		t.Errorf("with an index of %v and a limit of %v, the store was short of space: %v", index, limit, full)
	}
	s = open(t, disk.CrashClone(rng(1), 0), cfg)
	for n, w := range all {
		w.g = segment(t, s, n+1)
		w.check()
	}
	if _, memory := s.IndexMemory(); memory > limit || len(s.Damage()) > 0 {
		t.Errorf("after reopening, the index takes %v of %v; damage %v", memory, limit, s.Damage())
	}
}

// The leaves that are loaded after a restart must leave room for the rest of the index. A store that
// they made full would get no writes, so nothing would wake its pager.
func TestWarmingLeavesRoomForTheRestOfTheIndex(t *testing.T) {
	disk, cfg := memfs.New(0), paged(block.GiB)
	s := open(t, disk, cfg)
	w := newPagedWriter(t, create(t, s, 1))
	for no := range 2 * prefetchLeaves {
		w.fillLeaf(no)
	}
	for no := range 8000 { // the leaf table cannot be evicted
		w.trim(block.Index((1000+no)*leafBlocks), 1)
	}
	checkpoint(t, s)
	_, memory := s.IndexMemory()
	cfg.IndexLimit = 2 * (memory - block.ByteCount(s.pager.used()))
	must(t, s.Close())

	s = open(t, disk, cfg)
	s.pager.warm(segment(t, s, 1), nil)
	if _, memory := s.IndexMemory(); s.Space().Level != SpaceOK {
		t.Errorf("the store is %v: its index takes %v of %v, and %d bytes could be evicted", s.Space().Level, memory, cfg.IndexLimit, s.pager.used())
	}
}

// awaitPager waits until the leaves fit in their budget again. An in-memory disk takes writes
// faster than any real one, relative to so small a limit.
func awaitPager(t *testing.T, s *Store) {
	if !testutil.Soon(testutil.Patience(), func() bool { return s.pager.used() <= s.pager.budget.Load() }) {
		t.Errorf("the leaves take %d bytes, and their budget is %d", s.pager.used(), s.pager.budget.Load())
	}
}

// Sending encrypted records to a peer looks up their blocks.
func TestScanOfEvictedEncryptedBlocks(t *testing.T) {
	s := open(t, memfs.New(0), paged(1))
	w := newPagedWriter(t, create(t, s, 1))
	w.log(encrypted(write(w.next(), 0, 3, 2)))
	checkpoint(t, s)
	s.pager.step()
	var seals []block.CipherMeta
	must(t, w.g.Scan(0, w.last, block.MiB, func(r Record) error {
		seals = append(seals, r.Seals...)
		return nil
	}))
	if len(seals) != 2 || seals[1] != sealOf(w.last, 4) {
		t.Errorf("the scan returned the cipher metadata %x", seals)
	}
}

// Release 7f5571e6 ignores files of counts, so after a downgrade one may outlive its checkpoint.
func TestOpenIgnoresTheCountsOfAnotherCheckpoint(t *testing.T) {
	name := "/store/" + ckpt.CountsName(1)
	other, _ := filledStore(t, 5)
	stale, err := opener{open(t, other, cleaning())}.readFile(ckpt.CountsName(1), block.MiB)
	must(t, err)
	disk, w := filledStore(t, 20)
	must(t, disk.Remove(name))
	for _, name := range []string{name, "/store/" + ckpt.CountsName(2)} {
		f, err := disk.OpenFile(name, vfs.Create)
		must(t, err)
		must(t, f.WritevAt([][]byte{stale}, 0))
		must(t, f.Close())
	}
	s := open(t, disk, paged(300))
	w.g = segment(t, s, 1)
	checkLedger(t, s)
	freeAll(t, s)
	w.check()
}

// Writes that outrun a checkpoint are delayed, or the unsaved leaves would grow without a limit.
func TestWritesWaitForASlowCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const cache = 2 * block.MiB
		fs := &leafReadFS{FS: memfs.New(0), onWrite: func() { <-time.After(20 * time.Millisecond) }}
		s := open(t, fs, Config{FileSize: block.MiB, IndexCache: cache})
		w, peak := newPagedWriter(t, create(t, s, 1)), int64(0)
		for no := range int(3 * cache / ckpt.LeafSize) {
			w.fillLeaf(no)
			peak = max(peak, s.liveCounts.unsaved.Load())
		}
		if peak > int64(cache+cache/4) {
			t.Errorf("unsaved leaves took %v, with a cache of %v", block.ByteCount(peak), cache)
		}
		w.check()
	})
}

// The memory of an evicted leaf is reused, but not while a checkpoint has yet to write it.
func TestEvictionDuringACheckpoint(t *testing.T) {
	const leaves = 2 * ckpt.LeavesPerWrite
	fs := &leafReadFS{FS: memfs.New(0)}
	s := open(t, fs, paged(block.MiB))
	s.pager.short.Store(true)
	w := newPagedWriter(t, create(t, s, 1))
	for no := range leaves {
		w.fillLeaf(no)
	}
	checkpoint(t, s)
	for no := range leaves {
		w.write(block.Index(no*leafBlocks), 1)
	}
	fs.onWrite = func() {
		w.g.evict(block.MiB)
		w.check()
	}
	checkpoint(t, s)
	s.cfg.IndexCache = 1
	s.pager.step()
	w.check()
	checkLedger(t, s)
}
