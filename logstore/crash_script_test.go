package logstore

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/logstore/format"
)

// crasher runs a script of random operations on a small store, and simulates many power cuts at
// each change to the disk. crash_check_test.go checks what each cut leaves. All random choices
// derive from the seed.
//
// It models each segment as a set of records. acked is what has been acknowledged, and maybe is
// what has been enqueued beyond that, in log order. A crash must leave acked and a prefix of maybe.
//
// Four in five scripts go beyond writes and crashes. In those, the disk is full or fails from time
// to time (crash_fault_test.go), and every other one has footers.
type crasher struct {
	t      *testing.T
	seed   uint64
	plan   crashPlan
	disk   *tapFS
	faults *faultfs.FS // wraps disk
	disarm func()      // removes the injected fault; nil if there is none
	broke  bool        // the last fault was a disk failure
	store  *Store

	author map[int]*recordGenerator
	acked  map[int]*modelSegment
	maybe  []*attempt
	sent   map[sentRecord]bool // all records ever enqueued
	next   format.BatchSeq     // the store's next batch, as last seen
	steps  []string
	// onWrite is called once, at the next write, and may enqueue records.
	onWrite func()
	// left is a disk from an earlier power cut, with its recovered state. The script may continue
	// with it.
	left *survivor
	busy bool // a check is running, and must not trigger further cuts

	changes, crashes int
}

// crashPlan controls the crashes of a script.
type crashPlan struct {
	// subsets limits the number of cuts at each change to the disk. If there are more possible
	// outcomes, this many are chosen at random.
	subsets int
	// One in again cuts is followed by more writes and a second cut.
	again int
	// One in rot cuts also corrupts data that was proven durable.
	rot int
	// One in bare cuts also loses all checkpoints.
	bare int
	// encrypted makes all segments but the first encrypted.
	encrypted bool
	// paged leaves no memory for index leaves, so that all are evicted as soon as they can be.
	paged bool
	// upgradeAt, if not nil, returns the number of the operation from which the store may use format 5.
	upgradeAt func(seed uint64) int
	// colliding gives the blocks that are written in format 5 the CRC32C of an unwritten page.
	colliding bool
	// over reports that there have been enough crashes, so the script may end early.
	over func() bool
	// total counts the crashes of all scripts.
	total *atomic.Int64
}

// survivor is a disk after a power cut, with the models that match it.
type survivor struct {
	disk   *memfs.FS
	models map[int]*modelSegment
}

const (
	crashBlocks   = 48
	crashSegments = 3
)

func (c *crasher) fatalf(format string, args ...any) {
	c.t.Helper()
	c.t.Fatalf("%s\nseed %d, crash %d: after %q, change %d of the disk: %s\nagain: go test ./logstore -run 'TestCrash' -crash.seed %d",
		"the store does not survive a crash", c.seed, c.crashes, c.steps, c.changes, fmt.Sprintf(format, args...), c.seed)
}

func (c *crasher) rng() *rand.Rand { return rng(c.seed<<24 + uint64(c.changes)) }

// run runs one script of n operations.
func (c *crasher) run(n int) {
	r := rng(c.seed)
	c.acked, c.author, c.sent = map[int]*modelSegment{}, map[int]*recordGenerator{}, map[sentRecord]bool{}
	c.start(memfs.New(0))
	for i := 0; i < n && !c.plan.over(); i++ {
		kind, seg := r.IntN(24), 1+r.IntN(crashSegments)
		if c.plan.upgradeAt != nil && i >= c.plan.upgradeAt(c.seed) {
			c.store.UpgradeFormat() // as each heartbeat does
		}
		if !c.plain() {
			c.arm(r)
		}
		c.op(kind, seg)
		if c.footers() {
			c.background(r)
		}
		if c.plan.paged {
			c.page(r)
		}
		c.clearFault()
		c.tap("nothing")
	}
	must(c.t, c.store.Close())
}

// page does the pager's work, and sometimes leaves the changes to evicted leaves uncounted.
func (c *crasher) page(r *rand.Rand) {
	c.store.pager.trim()
	if r.IntN(3) == 0 {
		c.step("count")
		c.wantExplained(c.store.pager.countAll())
	}
}

// background does the background work: it writes footers, and prepares and zero-fills the next log
// file.
func (c *crasher) background(r *rand.Rand) {
	if r.IntN(2) == 0 {
		c.step("seal")
		c.store.footerWriter.work(nil)
	}
	for range r.IntN(4) {
		head := c.store.zeroer.head.Load()
		if head == nil || c.store.Failed() != nil {
			return
		}
		c.step("fill")
		if _, _, err := c.store.zeroer.fillOnce(head); err != nil {
			if block.KindOf(err) != block.NoSpace {
				c.store.fail(err) // as the zeroer does
			}
			c.wantExplained(err)
		}
	}
}

func (c *crasher) plain() bool   { return c.seed%5 == 0 }
func (c *crasher) footers() bool { return !c.plain() && c.seed%2 == 1 }

// config returns the settings for a store with small files, whose cleaner runs only when the script
// calls it.
func (c *crasher) config() Config {
	cfg := small()
	cfg.freeImmediately = true
	if c.seed%2 == 0 {
		cfg.FileSize = MinFileSize
	}
	if c.footers() {
		cfg.footerFrom = 1
	}
	if c.plan.paged {
		cfg.IndexCache = 1
		cfg.minOverdraft = []block.ByteCount{0, 0, 1, 200, 600}[c.seed%5] // some replays spill leaves
	}
	return cfg
}

// start opens the store on a disk.
func (c *crasher) start(disk *memfs.FS) {
	if c.disk == nil || c.disk.FS != disk {
		c.disk = &tapFS{FS: disk, tap: c.tap}
		c.faults, c.disarm = faultfs.Wrap(c.disk), nil
	}
	must(c.t, c.disk.MkdirAll("/store"))
	c.store = nil
	var err error
	c.store, err = Open(c.faults, "/store", diskA, c.config())
	if err != nil && c.disarm != nil { // retry without the injected fault
		c.endFault()
		c.store, err = Open(c.faults, "/store", diskA, c.config())
	}
	if err != nil {
		c.fatalf("opening: %v", err)
	}
	if d := c.store.Damage(); len(d) > 0 {
		c.fatalf("opening: a torn tail was taken for damage: %v", d)
	}
	c.next = c.store.hot.nextBatch
}

func (c *crasher) step(format string, args ...any) {
	c.steps = append(c.steps, fmt.Sprintf(format, args...))
}

func (c *crasher) op(kind, n int) {
	g, ok := c.store.Segment(segID(n))
	if !ok {
		c.create(n)
		return
	}
	switch kind {
	case 0:
		if len(c.steps)%3 == 0 {
			c.step("clear %d", n)
			c.wantExplained(g.ClearDamage()) // no damage to clear, but its STATUS is a proof like any other
			c.settle()
			return
		}
		c.step("mark")
		c.wantExplained(c.store.syncMarker.write())
		c.settle()
	case 1:
		c.step("reopen")
		must(c.t, c.store.Close())
		c.start(c.disk.FS)
		c.find("reopening changed the state (replay is not deterministic)")
	case 2, 3:
		c.floor(g, n)
	case 4:
		c.restartFrom()
	case 8, 9:
		c.checkpoint(g, n)
	case 6, 7:
		c.clean(g, n)
	case 5:
		if len(c.steps)%5 == 0 {
			c.drop(n)
			return
		}
		c.write(kind, g, n)
	default:
		c.write(kind, g, n)
	}
}

func (c *crasher) create(n int) {
	config := fmt.Sprintf("segment %d, %d", n, len(c.steps))
	c.step("create %d", n)
	c.author[n] = c.firstAuthor(n)
	a := c.try(effect{
		do: func(ms map[int]*modelSegment) {
			m := newModel()
			m.promised, m.config = 1, config
			ms[n] = m
		},
		there: func(s *Store) bool { _, ok := s.Segment(segID(n)); return ok },
	})
	_, a.err = c.store.CreateSegment(segID(n), 1, []byte(config))
	c.settle()
}

// firstAuthor returns the first writer of segment n. If there was an earlier segment n, a power cut
// may bring it back, so the epochs of its writers are not reused.
func (c *crasher) firstAuthor(n int) *recordGenerator {
	a := newAuthor(rng(c.seed+uint64(len(c.steps))<<32), crashBlocks-8).setEncrypted(c.plan.encrypted && n > 1)
	if before := c.author[n]; before != nil {
		a.top = before.top
		a.epoch = a.newEpoch()
	}
	return a
}

func (c *crasher) drop(n int) {
	c.step("drop %d", n)
	a := c.try(effect{
		do:    func(ms map[int]*modelSegment) { delete(ms, n) },
		there: func(s *Store) bool { _, ok := s.Segment(segID(n)); return !ok },
	})
	a.err = c.store.DropSegment(segID(n))
	c.settle()
}

func (c *crasher) floor(g *Segment, n int) {
	path := c.acked[n].chain()
	if len(path) == 0 {
		return
	}
	l := path[len(path)/2].LSN
	c.step("floor %d %v", n, l)
	if g.State().Floor < l {
		must(c.t, g.SetFloor(l))
	}
	c.author[n].floor = max(l, c.author[n].floor)
}

// clean empties a sealed file, and lets the cleaner free the empty files. That must be invisible,
// even to a concurrent writer.
func (c *crasher) clean(g *Segment, n int) {
	sealed := slices.DeleteFunc(slices.Clone(c.store.files.Load().all), func(f *logFile) bool { return !f.sealed.Load() })
	if len(sealed) == 0 {
		return
	}
	f := sealed[len(c.steps)%len(sealed)]
	c.step("clean %s", f.name)
	c.onWrite = func() { c.meanwhile(g, n) }
	_, err := c.store.cleaner.clean(f, nil)
	c.wantExplained(err)
	c.onWrite = nil
	c.store.cleaner.step(nil)
}

// checkpoint takes a checkpoint during a concurrent write.
func (c *crasher) checkpoint(g *Segment, n int) {
	c.step("checkpoint")
	c.onWrite = func() { c.meanwhile(g, n) }
	if err := c.store.ckpt.takeNow(); err != nil {
		if block.KindOf(err) != block.NoSpace {
			c.store.fail(err) // as the checkpointer does
		}
		c.wantExplained(err)
	}
	c.onWrite = nil
	c.store.cleaner.step(nil) // frees the files that the checkpoint covers
}

// meanwhile is the client activity during the store's background work.
func (c *crasher) meanwhile(g *Segment, n int) {
	c.write(8, g, n)
	c.floor(g, n)
	c.store.pager.trim()
}

// restartFrom continues the script on a disk that a power cut has left, like a restarted daemon. A
// new writer takes over what it finds.
func (c *crasher) restartFrom() {
	if c.left == nil {
		return
	}
	c.step("relive")
	_ = c.store.Close()
	left := c.left
	c.acked, c.maybe, c.left = left.models, nil, nil
	c.start(left.disk)
	c.takeOver()
}

// takeOver starts new writers on the recovered segments.
func (c *crasher) takeOver() {
	for n := range c.acked {
		g, ok := c.store.Segment(segID(n))
		if !ok {
			c.fatalf("segment %d was there at the last look", n)
		}
		c.author[n].takeOver(g.SCL())
	}
}

// takeOver turns a into the next writer, which has seen scl. Records above scl may or may not
// reappear. The writer resends nothing that was sent before the power cut.
func (a *recordGenerator) takeOver(scl block.LSN) {
	a.epoch = a.newEpoch()
	a.tail, a.held, a.old = scl, nil, nil
}

// write enqueues tickets for one or two segments, and waits. Some are enqueued
// while others are being written.
func (c *crasher) write(kind int, g *Segment, n int) {
	c.step("write %d", n)
	var sent []sending
	for range 1 + kind%2 {
		sent = append(sent, c.enqueue(kind, g, n))
	}
	if kind%3 == 0 {
		c.onWrite = func() { sent = append(sent, c.enqueue(kind, g, n)) }
	}
	for i := 0; i < len(sent); i++ { // sent grows during the loop
		sent[i].a.err = sent[i].ticket.Wait()
	}
	c.onWrite = nil
	c.settle()
}

// sending is a ticket, with the attempt that models it.
type sending struct {
	ticket *Ticket
	a      *attempt
}

func (c *crasher) enqueue(kind int, g *Segment, n int) sending {
	recs := c.collide(c.author[n].next(g.SCL()))
	ops := []Op{{Segment: g, Records: recs}}
	effects := changes(n, recs)
	if kind == 5 {
		e := block.VolumeEpoch(len(c.steps))
		config := fmt.Sprintf("config %d", e)
		ops = append(ops, Op{Segment: g, Promise: e}, Op{Segment: g, Config: []byte(config)})
		effects = append(effects, promise(n, e), configure(n, config))
	}
	o := n%crashSegments + 1
	if other, ok := c.store.Segment(segID(o)); ok && kind > 18 {
		recs := c.collide(c.author[o].next(other.SCL()))
		ops = append(ops, Op{Segment: other, Records: recs})
		effects = append(effects, changes(o, recs)...)
	}
	a := c.try(effects...)
	return sending{c.store.Enqueue(ops), a}
}

// collide applies crashPlan.colliding to recs, if both logs have reached format 5.
func (c *crasher) collide(recs []Record) []Record {
	hot, cold := c.store.hot.head.file, c.store.cleaner.cold.head.file
	if !c.plan.colliding || hot == nil || !hot.header.Checked() || cold != nil && !cold.header.Checked() {
		return recs
	}
	for i, r := range recs {
		recs[i] = colliding(r)
	}
	return recs
}

// tapFS is an in-memory disk that calls tap after each change, durable or not. Each call is a point
// at which the power may fail.
type tapFS struct {
	*memfs.FS
	tap func(what string)
}

func (f *tapFS) OpenFile(name string, mode vfs.Mode) (vfs.File, error) {
	file, err := f.FS.OpenFile(name, mode)
	if mode&vfs.Create != 0 {
		f.tap("create " + name)
	}
	return &tapFile{file, f, name}, err
}

func (f *tapFS) Rename(from, to string) error {
	err := f.FS.Rename(from, to)
	f.tap("rename to " + to)
	return err
}

func (f *tapFS) Remove(name string) error {
	err := f.FS.Remove(name)
	f.tap("remove " + name)
	return err
}

func (f *tapFS) SyncDir(dir string) error {
	err := f.FS.SyncDir(dir)
	f.tap("sync dir")
	return err
}

type tapFile struct {
	vfs.File
	fs   *tapFS
	name string
}

func (f *tapFile) did(format string, args ...any) {
	f.fs.tap(fmt.Sprintf(format, args...) + " " + f.name)
}

func (f *tapFile) WritevAt(bufs [][]byte, off vfs.Offset) error {
	err := f.File.WritevAt(bufs, off)
	f.did("write at %d of", off)
	return err
}

func (f *tapFile) Allocate(size block.ByteCount) error {
	err := f.File.Allocate(size)
	f.did("allocate")
	return err
}

func (f *tapFile) Truncate(size block.ByteCount) error {
	err := f.File.Truncate(size)
	f.did("truncate")
	return err
}

func (f *tapFile) Sync() error {
	err := f.File.Sync()
	f.did("sync")
	return err
}

func (f *tapFile) SyncMeta() error {
	err := f.File.SyncMeta()
	f.did("sync meta")
	return err
}
