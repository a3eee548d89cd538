package logstore

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/index"
)

// tap is called at each point where the power may fail, and checks crashes at that point.
func (c *crasher) tap(what string) {
	if c.busy {
		return
	}
	c.changes++
	c.busy = true
	r := c.rng()
	for i := range c.cuts() {
		c.crashes++
		c.plan.total.Add(1)
		c.check(c.cut(r, i), fmt.Sprintf("%s, cut %d", what, i), r)
	}
	c.busy = false
	if enqueue := c.onWrite; enqueue != nil {
		c.onWrite = nil
		enqueue()
	}
}

// cuts returns how many power cuts to try at this point.
func (c *crasher) cuts() int {
	if c.plan.over() {
		return 0
	}
	if n := c.disk.Unsynced(); n < 20 && 1<<n < c.plan.subsets {
		return 1 << n
	}
	return c.plan.subsets
}

// cut returns the disk after power cut number i. If there are few possible outcomes, it enumerates
// them all. Otherwise it keeps none of the unsynced changes, then all of them, and then random
// subsets.
func (c *crasher) cut(r *rand.Rand, i int) *memfs.FS {
	n := c.disk.Unsynced()
	if n < 20 && 1<<n <= c.plan.subsets {
		return c.disk.Crash(func() bool {
			keep := i&1 != 0
			i >>= 1
			return keep
		})
	}
	switch i {
	case 0:
		return c.disk.CrashClone(r, 0)
	case 1:
		return c.disk.CrashClone(r, 1)
	}
	return c.disk.CrashClone(r, r.Float64())
}

// check opens and checks the disk that a power cut has left.
func (c *crasher) check(disk *memfs.FS, what string, r *rand.Rand) {
	if c.plan.bare > 0 && r.IntN(c.plan.bare) == 0 {
		what += ", without checkpoints"
		withoutCheckpoints(c.t, disk)
		if c.footers() && r.IntN(2) == 0 {
			what += " and footers"
			withoutFooters(c.t, disk)
		}
	}
	var h *corruption
	if c.plan.rot > 0 && r.IntN(c.plan.rot) == 0 {
		if h = c.corrupt(disk, r); h != nil {
			defer h.close()
			what += ", " + h.what
		}
	}
	s, err := Open(disk, "/store", diskA, c.config())
	if err != nil {
		c.fatalf("%s: %v", what, err)
	}
	defer func() { _ = s.Close() }()
	if h != nil {
		if c.plan.paged {
			scrubLeaves(c.t, s)
			s.cleaner.rebuildLeaves(nil)
		}
		c.checkCorrupted(s, h, what)
		return
	}
	if d := s.Damage(); len(d) > 0 {
		c.fatalf("%s: a torn tail was taken for damage: %v", what, d)
	}
	found := c.explain(s)
	if found == nil {
		c.fatalf("%s: the store is not a prefix of what was enqueued\n%s", what, c.differences(s))
	}
	if c.plan.paged {
		checkLedger(c.t, s)
	}
	if r.IntN(c.plan.again) == 0 {
		c.crashAgain(s, disk, found, what)
	}
}

// explain returns models that match the store's state: everything acknowledged, plus a prefix of
// c.maybe, where attempts that were or may have been refused can be left out. It returns nil if
// nothing matches.
func (c *crasher) explain(s *Store) map[int]*modelSegment {
	return c.search(s, c.acked, c.maybe)
}

func (c *crasher) search(s *Store, base map[int]*modelSegment, left []*attempt) map[int]*modelSegment {
	models := cloned(base)
	if c.same(s, models) {
		return models
	}
	if len(left) == 0 {
		return nil
	}
	a := left[0]
	for _, e := range a.effects {
		if a.refused || c.disarm != nil { // the attempt may have ended here while later ones succeeded
			if found := c.search(s, models, left[1:]); found != nil {
				return found
			}
		}
		e.do(models)
		if c.same(s, models) {
			return models
		}
	}
	return c.search(s, models, left[1:])
}

func cloned(models map[int]*modelSegment) map[int]*modelSegment {
	c := map[int]*modelSegment{}
	for n, m := range models {
		c[n] = m.clone()
	}
	return c
}

func (c *crasher) same(s *Store, models map[int]*modelSegment) bool {
	if len(s.Segments()) != len(models) {
		return false
	}
	for n, m := range models {
		g, ok := s.Segment(segID(n))
		if !ok || g.State().Damaged || differ(c.t, g, m, crashBlocks) != "" {
			return false
		}
	}
	return true
}

func (c *crasher) differences(s *Store) (all string) {
	for n, m := range c.acked {
		if g, ok := s.Segment(segID(n)); ok {
			all += fmt.Sprintf("segment %d: %s\n", n, differ(c.t, g, m, crashBlocks))
		} else {
			all += fmt.Sprintf("segment %d is gone\n", n)
		}
	}
	return all
}

// crashAgain writes to the store that a power cut has left, and cuts the power again. Everything
// recovered the first time must still be there, along with the new records (traps T16, T17). The
// script may later continue from that disk.
//
// The new records use a new epoch, as any new writer would. A record that the first cut tore off
// may reappear if the header that says where its file ended is lost.
func (c *crasher) crashAgain(s *Store, disk *memfs.FS, models map[int]*modelSegment, what string) {
	for _, n := range sortedKeys(models) {
		m := models[n]
		g, _ := s.Segment(segID(n))
		open := epochOpen(lsn(c.author[n].newEpoch(), 1), g.SCL()) // pending records here may exist nowhere else
		recs := []Record{open, c.author[n].write(open.LSN+1, open.LSN, 3, 2)}
		if err := g.Enqueue(recs).Wait(); err != nil {
			c.fatalf("%s: writing after the crash: %v", what, err)
		}
		for _, r := range recs {
			m.recs[r.LSN] = r
		}
	}
	again := disk.CrashClone(c.rng(), 0)
	s, err := Open(again, "/store", diskA, c.config())
	if err != nil {
		c.fatalf("%s: opening after a second crash: %v", what, err)
	}
	defer func() { _ = s.Close() }()
	if d := s.Damage(); len(d) > 0 {
		c.fatalf("%s: second crash: a torn tail was taken for damage: %v", what, d)
	}
	if !c.same(s, models) {
		c.fatalf("%s: a second crash lost what was there after the first", what)
	}
	c.left = &survivor{disk: again, models: models}
}

func sortedKeys(models map[int]*modelSegment) (keys []int) {
	for n := range models {
		keys = append(keys, n)
	}
	slices.Sort(keys)
	return keys
}

// withoutFooters corrupts all footers, so that a replay must read the batches.
func withoutFooters(t testing.TB, disk *memfs.FS) {
	t.Helper()
	names, err := disk.List("/store")
	must(t, err)
	for _, name := range names {
		if _, ok := format.ParseName(format.LogPrefix, name); !ok {
			continue
		}
		f, err := disk.OpenFile("/store/"+name, vfs.ReadOnly)
		must(t, err)
		size, err := f.Size()
		must(t, err)
		magic, at := make([]byte, len(format.FooterMagic)), int(size)-format.PageSize
		if _, err := f.ReadAt(magic, vfs.Offset(max(at, 0))); err == nil && string(magic) == format.FooterMagic {
			disk.Damage("/store/"+name, at+17, 0xff)
		}
		must(t, f.Close())
	}
}

// checkCorrupted checks a store on a corrupted disk. Everything that is intact on the disk must be
// present. Every loss must be reported, and never mistaken for something that was not written.
// Whatever the store returns must be correct.
func (c *crasher) checkCorrupted(s *Store, h *corruption, what string) {
	if !h.lossy() {
		c.checkIntact(s, what)
		return
	}
	most, dropping := c.most()
	for _, g := range s.Segments() {
		if was, ok := h.clean.Segment(g.id); (!ok || was.idx != g.idx) && !g.State().Damaged {
			c.fatalf("%s: segment %v was dropped, and is back, and says that nothing is wrong", what, g.id)
		}
	}
	for n, m := range c.acked {
		g, ok := s.Segment(segID(n))
		if was, there := h.clean.Segment(segID(n)); ok && there && was.idx != g.idx {
			continue // an earlier segment with this id, whose DROP is lost
		}
		if !ok {
			if len(s.Damage()) == 0 && most[n] != nil { // and no attempt drops it
				c.fatalf("%s: segment %d is gone, and no damage is reported", what, n)
			}
			continue
		}
		st := g.State()
		if !st.Damaged && (st.SCL < m.scl() || st.Promised < m.promised) {
			c.fatalf("%s: damage was taken for a torn tail: segment %d is complete up to %v with promise %d, was %v, %d; reported %v",
				what, n, st.SCL, st.Promised, m.scl(), m.promised, s.Damage())
		}
		c.checkImage(s, h, n, cmp.Or(most[n], dropping[n]), what)
	}
	c.checkRecords(s, h, what)
	if h.payloadOnly() {
		c.checkStates(s, h, what)
	}
	if len(s.Damage()) == 0 && c.explain(s) == nil {
		c.fatalf("%s: something is missing, and no damage is reported\n%s", what, c.differences(s))
	}
}

// most returns the models with all attempts applied. dropping has the segments that an attempt
// drops, as they are if they survive. A refused DROP may or may not reappear. Later attempts are
// for the same segment, because no new one is created until the old one is gone.
func (c *crasher) most() (most, dropping map[int]*modelSegment) {
	most, dropping = cloned(c.acked), map[int]*modelSegment{}
	for _, a := range c.maybe {
		for _, e := range a.effects {
			before := maps.Clone(most)
			e.do(most)
			e.do(maps.Clone(dropping)) // updates the models without dropping any
			for n, m := range before {
				if most[n] == nil {
					dropping[n] = m
				}
			}
		}
	}
	return most, dropping
}

// checkIntact checks a store in which only redundant data was corrupted: file headers, footers or
// checkpoints.
func (c *crasher) checkIntact(s *Store, what string) {
	for _, d := range s.Damage() {
		if d.Kind != DamageHeader && d.Kind != DamageCheckpoint && d.Kind != DamageLeaf {
			c.fatalf("%s: the log is intact, but the reported damage is %v", what, s.Damage())
		}
	}
	for _, g := range s.Segments() {
		r := ReadResult{Buf: make([]byte, crashBlocks*block.Size)}
		if err := g.ReadAt(g.SCL(), 0, crashBlocks, &r); err != nil {
			c.fatalf("%s: the log is intact, but segment %v cannot be read: %v", what, g.ID(), err)
		}
	}
	if c.explain(s) == nil {
		c.fatalf("%s: the log is intact, but the store is not a prefix of what was requested\n%s", what, c.differences(s))
	}
}

// checkImage compares a segment's contents at its SCL with the model's chain to that LSN. Reads of
// corrupted blocks may fail.
func (c *crasher) checkImage(s *Store, h *corruption, n int, m *modelSegment, what string) {
	g, _ := s.Segment(segID(n))
	st := g.State()
	chain := m.chainTo(st.SCL)
	if chain == nil && st.Damaged && c.sent[sentRecord{n, st.SCL}] {
		return // an unacknowledged record, unknown to the model, whose annulment is lost
	}
	if chain == nil && st.SCL != 0 {
		c.fatalf("%s: segment %d says that it is complete up to %v, which was never written", what, n, st.SCL)
	}
	want := imageAlong(chain, st.SCL, crashBlocks)
	r := ReadResult{Buf: make([]byte, block.Size)}
	for b := range block.Index(crashBlocks) {
		err := g.ReadAt(st.SCL, b, 1, &r)
		if block.KindOf(err) == block.Corrupt && len(s.Damage()) > 0 {
			if l := g.mustNewest(b).At; !h.excuses(s, l) {
				c.fatalf("%s: block %d of segment %d at page %d of file %d is refused, which was not corrupted: %v", what, b, n, l.Page, l.File, err)
			}
			continue
		}
		if err != nil {
			c.fatalf("%s: reading block %d of segment %d: %v", what, b, n, err)
		}
		if got := ownerOf(c.t, &r, b); got != want[b] {
			c.fatalf("%s: block %d of segment %d at %v is of %v, want %v", what, b, n, st.SCL, got, want[b])
		}
	}
}

// checkRecords checks that a record is missing only if all batches that held it are corrupted. It
// skips a store with cleaned files and no checkpoint, because the log alone is not enough there.
func (c *crasher) checkRecords(s *Store, h *corruption, what string) {
	if h.clean.ckpt.durable() == 0 && h.cleaned() {
		return
	}
	for _, was := range h.clean.Segments() {
		g, ok := s.Segment(was.id)
		if !ok || h.losesBirth(was.idx) { // records before the next CONFIG are orphans
			continue
		}
		check := func(e index.Entry) {
			if !g.knows(e.LSN) && !h.lost(was.idx, e.LSN) {
				c.fatalf("%s: record %v of segment %v is missing, and it was not corrupted; damage %v", what, e.LSN, was.id, s.Damage())
			}
		}
		for _, e := range was.mu.index.Chain.Path() {
			check(e)
		}
		was.mu.index.Chain.OffPath(check)
	}
}

// checkStates checks that a segment that has lost only data blocks keeps the rest of its state, and
// is not newly marked as damaged.
func (c *crasher) checkStates(s *Store, h *corruption, what string) {
	for _, was := range h.clean.Segments() {
		g, ok := s.Segment(was.id)
		if !ok {
			c.fatalf("%s: only blocks are lost, but segment %v is gone", what, was.id)
		}
		a, b := was.State(), g.State()
		if a.SCL != b.SCL || a.Floor != b.Floor || a.Promised != b.Promised || string(a.Config) != string(b.Config) || b.Damaged && !a.Damaged {
			c.fatalf("%s: only blocks are lost, but segment %v is %+v instead of %+v", what, was.id, b, a)
		}
	}
}
