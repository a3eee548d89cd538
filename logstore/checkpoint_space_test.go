package logstore

import (
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/reclaim"
)

// burnIn overwrites random extents in a store that has its own file system, and no capacity. The
// cleaner runs only when a write finds no room, as under saturating load. Each extent has its own
// leaf, so that a checkpoint exceeds the space reserve, as it does on a disk with 4,096 files.
type burnIn struct {
	t       *testing.T
	disk    *memfs.FS
	cfg     Config
	s       *Store
	rng     *rand.Rand
	blocks  int         // of an extent
	owners  []block.LSN // by extent
	encrypt bool
	// greedy makes the store act like v0.3.0, whose log takes the room of checkpoints, so that they fail.
	greedy bool
}

// ballastSize is the initial size of another program's file, which shrinks to make the disk larger.
const ballastSize = 8 * block.MiB

func newBurnIn(t *testing.T, cfg Config, files block.ByteCount, blocks int) *burnIn {
	cfg.CheckpointEvery = 0
	b := &burnIn{t: t, disk: memfs.New(files*cfg.FileSize + ballastSize), cfg: cfg, rng: rng(1), blocks: blocks}
	b.s = open(t, b.disk, cfg)
	create(t, b.s, 1)
	b.setBallast(ballastSize)
	return b
}

func (b *burnIn) setBallast(size block.ByteCount) {
	_ = b.disk.Remove("/store/ballast")
	f, err := b.disk.OpenFile("/store/ballast", vfs.ReadWrite|vfs.Create)
	must(b.t, err)
	must(b.t, f.Allocate(size))
	must(b.t, f.SyncMeta())
	must(b.t, f.Close())
	must(b.t, b.disk.SyncDir("/store"))
}

// leave has the other program take all but n bytes, and returns the size of its file.
func (b *burnIn) leave(n block.ByteCount) block.ByteCount {
	for b.s.allocator.removeSpare() {
	}
	b.setBallast(block.Size)
	free, _, _ := b.s.allocator.unused()
	b.setBallast(block.Size + free - n)
	return block.Size + free - n
}

// on returns a copy of b whose store is opened on disk, through fs.
func (b *burnIn) on(disk *memfs.FS, fs vfs.FS) *burnIn {
	c := *b
	c.disk, c.s, c.owners, c.rng, c.greedy = disk, open(b.t, fs, b.cfg), slices.Clone(b.owners), rng(2), false
	return &c
}

func (b *burnIn) afterCrash(keep float64) *burnIn {
	disk := b.disk.CrashClone(b.rng, keep)
	return b.on(disk, disk)
}

// background does one round of the checkpointer's and the pager's work.
func (b *burnIn) background() {
	c := &b.s.ckpt
	b.s.pager.step()
	if b.greedy || !c.wanted() && !c.due() {
		return
	}
	c.expedite()
	if err := c.try(nil); err != nil {
		wantKind(b.t, err, block.NoSpace)
		c.retryLater()
	}
}

// write overwrites an extent. It returns false if the store cannot make room for that.
func (b *burnIn) write(extent int) bool {
	g := segment(b.t, b.s, 1)
	r := write(max(g.SCL()+1, lsn(1, 1)), g.SCL(), block.Index(extent*leafBlocks), b.blocks)
	if b.encrypt {
		r = encrypted(r)
	}
	for range 300 {
		b.background()
		err := g.Enqueue([]Record{r}).Wait()
		if err == nil {
			b.owners[extent] = r.LSN
			must(b.t, g.SetFloor(r.LSN))
			return true
		}
		wantKind(b.t, err, block.NoSpace)
		b.s.cleaner.retryAt = b.cfg.Clock.Now().Add(-1)
		b.s.cleaner.step(nil)
	}
	return false
}

func (b *burnIn) fill(percent block.ByteCount) {
	for sp := b.s.Space(); sp.Live*100 < (sp.Capacity-sp.Reserved)*percent; sp = b.s.Space() {
		if b.owners = append(b.owners, 0); !b.write(len(b.owners) - 1) {
			b.t.Fatalf("the disk is full too early: %+v", sp)
		}
	}
}

func (b *burnIn) overwrite(extents int) bool {
	for range extents {
		if !b.write(b.rng.IntN(len(b.owners))) {
			return false
		}
	}
	return true
}

func (b *burnIn) mustOverwrite(extents int) {
	b.t.Helper()
	if !b.overwrite(extents) || b.s.Space().Needed != 0 {
		b.t.Fatalf("writes have stopped: %+v, %+v", b.s.Space(), b.s.allocator.room())
	}
}

func (b *burnIn) verify() {
	b.t.Helper()
	g := segment(b.t, b.s, 1)
	for extent, want := range b.owners {
		for i := range b.blocks {
			if got := owner(b.t, g, g.SCL(), block.Index(extent*leafBlocks+i)); got != want {
				b.t.Fatalf("block %d of extent %d is of %v, want %v", i, extent, got, want)
			}
		}
	}
	if d := b.s.Damage(); len(d) > 0 {
		b.t.Fatalf("damage: %v", d)
	}
}

// deadlocked returns a store whose cleaner and checkpointer wait for each other. Its two checkpoints
// share no leaves.
func deadlocked(t *testing.T, cfg Config) *burnIn {
	b := newBurnIn(t, cfg, 128, 8)
	b.greedy, b.s.allocator.headroom = true, func() block.ByteCount { return 0 }
	b.owners = make([]block.LSN, 160)
	for range 2 {
		b.touch(len(b.owners))
		checkpoint(t, b.s)
	}
	if b.overwrite(5000) {
		t.Fatal("writes continue without headroom: the test proves nothing")
	}
	return b
}

func TestSaturatingOverwritesLeaveRoomForCheckpoints(t *testing.T) {
	for name, cfg := range map[string]Config{"in memory": cleaning(), "paged and encrypted": paged(64 * block.KiB)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const files, blocks = 160, 19
			cfg.FileSize = 256 * block.KiB
			b := newBurnIn(t, cfg, files, blocks)
			b.encrypt = cfg.IndexCache > 0
			b.fill(85)
			if full := b.s.ckpt.fullSize(); full <= b.s.Space().Reserved {
				t.Fatalf("a checkpoint of %v fits in the reserve: the test proves nothing", full)
			}
			for range 3 * files * cfg.FileSize / (blocks * block.Size) {
				b.mustOverwrite(1)
			}
			if st := b.s.Stats(); st.FailedCheckpoints > 0 || st.Checkpoints < 3 {
				t.Errorf("%d of %d checkpoints failed", st.FailedCheckpoints, st.Checkpoints)
			}
			b.afterCrash(0).verify()
		})
	}
}

// The power fails after each change that a checkpoint makes on the way out, and each time the store
// opens whole and takes writes again.
func TestDeadlockedDiskRecoversThroughCrashes(t *testing.T) {
	t.Parallel()
	stuck := deadlocked(t, cleaning())
	fs := &tapFS{FS: stuck.disk.CrashClone(rng(1), 0), tap: func(string) {}}
	b, dropped := stuck.on(fs.FS, fs), false
	fs.tap = func(what string) {
		if b.s.ckpt.mu.started == b.s.ckpt.mu.ended {
			return
		}
		dropped = dropped || strings.HasPrefix(what, "remove /store/"+format.ManifestPrefix)
		for _, keep := range []float64{0, 0.5, 1} {
			t.Logf("crash after %s, keeping %v", what, keep)
			c := b.afterCrash(keep)
			c.verify()
			c.mustOverwrite(4)
			must(t, c.s.Close())
		}
	}
	b.mustOverwrite(1)
	if !dropped {
		t.Error("the older checkpoint was not in the way: the test proves nothing")
	}
	fs.tap = func(string) {}
	b.mustOverwrite(500)
	b.verify()
}

// Whatever space is left, a deadlocked disk either takes writes again, or names an amount with
// which it does.
func TestDeadlockedDiskRecoversOrReportsItsNeed(t *testing.T) {
	t.Parallel()
	stuck, reported := deadlocked(t, cleaning()), 0
	must(t, stuck.s.ckpt.dropOlder())
	for left := block.ByteCount(0); left < 1400*block.KiB; left += 100 * block.KiB {
		ballast := stuck.leave(left)
		for _, cache := range []block.ByteCount{0, 4 * block.KiB} { // the second spills
			stuck.cfg.IndexCache, stuck.cfg.minOverdraft = cache, 1
			b := stuck.afterCrash(0)
			if !b.overwrite(4) {
				reported++
				t.Logf("with %v left and a cache of %v, it needs %v", left, cache, b.s.Space().Needed)
				b.setBallast(ballast - b.s.Space().Needed)
			}
			b.mustOverwrite(20)
			b.verify()
			must(t, b.s.Close())
		}
	}
	if reported == 0 {
		t.Error("no disk needed more space: the test proves nothing")
	}
}

func TestOlderCheckpointIsKeptIfTheNewestIsDamaged(t *testing.T) {
	t.Parallel()
	stuck := deadlocked(t, cleaning())
	c := &stuck.s.ckpt
	for _, name := range []string{ckpt.ManifestName(1 - c.slot), ckpt.StateName(c.durable()), ckpt.LeavesName(c.durable())} {
		b := stuck.afterCrash(0)
		if !b.disk.Damage("/store/"+name, 40, 1) {
			t.Fatalf("%s is missing", name)
		}
		before := b.disk.Describe()
		wantKind(t, b.s.ckpt.takeNow(), block.NoSpace)
		if after := b.disk.Describe(); after != before {
			t.Errorf("%s is damaged, but the files changed to\n%s", name, after)
		}
	}
}

// sparseStore returns a store with 100 leaves of one block, and plenty of room.
func sparseStore(t *testing.T, cfg Config) *burnIn {
	b := newBurnIn(t, cfg, 128, 1)
	b.s.cfg.CheckpointEvery, b.owners = NoCheckpoints, make([]block.LSN, 100)
	b.touch(100)
	return b
}

// touch overwrites the first n extents.
func (b *burnIn) touch(n int) {
	b.t.Helper()
	for extent := range n {
		if !b.write(extent) {
			b.t.Fatalf("no room: %+v", b.s.Space())
		}
	}
}

func TestCheckpointSkipsRewritesBeforeItDropsTheOlder(t *testing.T) {
	b := sparseStore(t, cleaning())
	checkpoint(t, b.s)
	b.touch(60)
	checkpoint(t, b.s) // the next one would rewrite the other 40 leaves
	b.leave(20 * ckpt.LeafSize)
	faults := faultfs.Wrap(b.disk.CrashClone(rng(1), 0))
	faults.Add(faultfs.Rule{Ops: faultfs.Remove, Pattern: format.ManifestPrefix + "*", Err: syscall.EIO})
	checkpoint(t, open(t, faults, b.cfg))
}

// rootFS reports no free space, like an ext4 file system of which only root's blocks are left.
type rootFS struct{ vfs.FS }

func (rootFS) Space(string) (vfs.Space, error) { return vfs.Space{Total: block.GiB}, nil }

func TestCheckpointUsesSpaceThatIsNotReported(t *testing.T) {
	b := sparseStore(t, cleaning())
	checkpoint(t, open(t, rootFS{b.disk.CrashClone(rng(1), 0)}, b.cfg))
}

func TestCapacityExcludesRoomForCheckpoints(t *testing.T) {
	b := sparseStore(t, cleaning())
	const disk, four = 16 * block.MiB, 4 * 100 * ckpt.LeafSize
	check := func(when string, s *Store, want block.ByteCount) {
		t.Helper()
		s.allocator.refreshLimit()
		if sp := s.Space(); sp.Capacity > want || sp.Capacity < want-b.cfg.FileSize || sp.Reserved != 5*b.cfg.FileSize {
			t.Errorf("%s: %+v, want a capacity of about %v", when, sp, want)
		}
	}
	for round := range 4 {
		check("between checkpoints", b.s, disk-four)
		b.touch(99 - round) // the other leaves keep the previous part in use
		checkpoint(t, b.s)
	}
	b.cfg.IndexCache = 1
	check("with evicted leaves", b.afterCrash(0).s, disk-four)
	b.cfg.Capacity = disk - block.MiB
	check("with some room beyond the capacity", b.afterCrash(0).s, disk-four)
	b.cfg.Capacity = disk / 2
	check("with enough room beyond the capacity", b.afterCrash(0).s, disk/2)
	g := segment(t, b.s, 1)
	put(t, g, trim(g.SCL()+1, g.SCL(), 0, 100*leafBlocks))
	must(t, g.SetFloor(g.SCL()))
	checkpoint(t, b.s)
	checkpoint(t, b.s)
	check("after a trim", b.s, disk)
}

// v0.3.0 keeps fewer files free than the headroom, and all disks are upgraded within minutes. On 8 TB
// the cleaner must then free tens of GB, which writes cannot wait for.
func TestUpgradedDiskTakesWritesWhileItGainsHeadroom(t *testing.T) {
	t.Parallel()
	old := newBurnIn(t, cleaning(), 256, 8)
	old.s.allocator.headroom, old.owners = func() block.ByteCount { return 0 }, make([]block.LSN, 300)
	old.touch(len(old.owners))
	for old.s.allocator.room().free > 20 {
		old.mustOverwrite(1)
	}
	checkpoint(t, old.s)
	b := old.afterCrash(0)
	shortfall := func() int { r := b.s.allocator.room(); return r.withheld() - r.free }
	if shortfall() < 2*reclaim.MostTogether {
		t.Fatalf("the disk lacks only %d files: the test proves nothing", shortfall())
	}
	for writes := 0; shortfall() > 0; writes++ {
		before := shortfall()
		b.mustOverwrite(1)
		if gained := before - shortfall(); gained > reclaim.MostTogether { // what one step of the cleaner can free
			t.Fatalf("write %d waited until the cleaner had gained %d files", writes, gained)
		}
		if writes == 10 {
			b = b.afterCrash(0)
		}
		if writes == 300 {
			t.Fatalf("clients take all that the cleaner frees: %+v", b.s.allocator.room())
		}
	}
	b.mustOverwrite(100)
	b.verify()
}
