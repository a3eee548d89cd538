package logstore

import (
	"math/rand/v2"
	"slices"
	"syscall"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/logstore/format"
)

// effect is the change that one log record makes to the model.
type effect struct {
	do func(models map[int]*modelSegment)
	// there reports whether s has the record.
	there func(s *Store) bool
	// rec is set if the record is a change to segment n. Its writer resends it if it was refused.
	n   int
	rec *Record
}

// of returns a function that applies do to the model of segment n, unless that was dropped.
func of(n int, do func(m *modelSegment)) func(ms map[int]*modelSegment) {
	return func(ms map[int]*modelSegment) {
		if m := ms[n]; m != nil {
			do(m)
		}
	}
}

// changes returns the effects of records of segment n.
func changes(n int, recs []Record) (all []effect) {
	for _, r := range recs {
		all = append(all, effect{
			do: of(n, func(m *modelSegment) { m.recs[r.LSN] = r }),
			there: func(s *Store) bool {
				g, ok := s.Segment(segID(n))
				return ok && g.knows(r.LSN)
			},
			n: n, rec: &r,
		})
	}
	return all
}

// knows reports whether the record at l is in the chain, or at or below the floor.
func (g *Segment) knows(l block.LSN) bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	c := &g.mu.index.Chain
	_, ok := c.Get(l)
	return ok || l <= c.Floor()
}

func promise(n int, e block.VolumeEpoch) effect {
	return effect{
		do: of(n, func(m *modelSegment) { m.promised = max(e, m.promised) }),
		there: func(s *Store) bool {
			g, ok := s.Segment(segID(n))
			return ok && g.State().Promised >= e
		},
	}
}

func configure(n int, config string) effect {
	return effect{
		do: of(n, func(m *modelSegment) { m.config = config }),
		there: func(s *Store) bool {
			g, ok := s.Segment(segID(n))
			return ok && string(g.State().Config) == config
		},
	}
}

// attempt is a ticket that has not been acknowledged.
type attempt struct {
	effects []effect
	err     error // the ticket's result
	// refused is set if the disk was full. A crash may bring back the part that was written, until
	// something else overwrites it.
	refused bool
}

// sentRecord identifies a change to a segment that has been enqueued at some time.
type sentRecord struct {
	n   int
	lsn block.LSN
}

// try records a new attempt.
func (c *crasher) try(effects ...effect) *attempt {
	for _, e := range effects {
		if e.rec != nil {
			c.sent[sentRecord{e.n, e.rec.LSN}] = true
		}
	}
	a := &attempt{effects: effects}
	c.maybe = append(c.maybe, a)
	return a
}

// settle processes the results of all attempts. Acknowledged ones become permanent. The outcome of
// those that failed with the disk remains unknown.
func (c *crasher) settle() {
	wrote := c.store.hot.nextBatch != c.next
	c.next = c.store.hot.nextBatch
	var left []*attempt
	for _, a := range c.maybe {
		if !a.refused {
			c.wantExplained(a.err)
		}
		switch {
		case a.refused && wrote: // it has been overwritten
		case a.refused:
			left = append(left, a)
		case a.err == nil:
			for _, e := range a.effects {
				e.do(c.acked)
			}
		case block.KindOf(a.err) == block.NoSpace:
			c.refuse(a)
			left = append(left, a)
		default:
			left = append(left, a)
		}
	}
	c.maybe = left
}

// refuse handles an attempt that was refused. If the ticket spanned several batches, the first ones
// may have been written, and count as acknowledged. The writer resends the rest.
func (c *crasher) refuse(a *attempt) {
	a.refused = true
	a.effects = slices.DeleteFunc(a.effects, func(e effect) bool {
		if e.there(c.store) {
			e.do(c.acked)
			return true
		}
		if e.rec != nil {
			c.author[e.n].held = append(c.author[e.n].held, *e.rec)
		}
		return false
	})
}

// wantExplained fails the test if no injected fault explains err.
func (c *crasher) wantExplained(err error) {
	c.t.Helper()
	refused := block.KindOf(err) == block.NoSpace || isTransient(err)
	if err != nil && (c.disarm == nil || !refused && c.store.Failed() == nil) {
		c.fatalf("%v", err)
	}
}

// full lists the operations that a full disk may refuse, and failing those that a failing disk may
// fail.
var (
	full = []faultfs.Op{
		faultfs.Write, faultfs.Allocate, faultfs.Create, faultfs.Rename,
		faultfs.Write | faultfs.Allocate | faultfs.Create | faultfs.Rename | faultfs.SyncMeta,
	}
	failing = []faultfs.Op{
		faultfs.Write, faultfs.Sync, faultfs.SyncMeta, faultfs.SyncDir, faultfs.Rename,
		faultfs.Write | faultfs.Sync | faultfs.SyncMeta | faultfs.SyncDir | faultfs.Allocate | faultfs.Create | faultfs.Rename | faultfs.Remove,
	}
)

// transientOps lists the operations that may fail for lack of descriptors or memory: all except
// flushes.
var transientOps = []faultfs.Op{
	faultfs.Open | faultfs.Create, faultfs.Write, faultfs.Rename | faultfs.Remove, faultfs.Allocate | faultfs.Stat | faultfs.List,
	faultfs.Open | faultfs.Create | faultfs.Write | faultfs.Rename | faultfs.Remove | faultfs.Allocate | faultfs.Stat | faultfs.List | faultfs.Read,
}

// arm injects a fault into one in four operations: a full disk, a shortage of descriptors or
// memory, or a disk failure. The fault starts at a random call, and lasts for a few calls or until
// clearFault removes it. Failed writes may be partly done.
func (c *crasher) arm(r *rand.Rand) {
	if r.IntN(4) > 0 {
		return
	}
	rule := faultfs.Rule{Ops: full[r.IntN(len(full))], Err: syscall.ENOSPC, Skip: r.IntN(6), Times: r.IntN(4), Short: r.IntN(4) * format.PageSize}
	switch r.IntN(8) {
	case 0, 1, 2: // the fault ends by itself, so the store may wait it out
		rule.Ops, rule.Err, rule.Times = transientOps[r.IntN(len(transientOps))], transientErrors[r.IntN(len(transientErrors))], 1+r.IntN(4)
	case 3, 4:
		rule.Ops, rule.Err, c.broke = failing[r.IntN(len(failing))], syscall.EIO, true
	}
	c.step("%v from %x, %d later, %d times, after %d bytes:", rule.Err, rule.Ops, rule.Skip, rule.Times, rule.Short)
	c.disarm = c.faults.Add(rule)
}

func (c *crasher) endFault() {
	if c.disarm != nil {
		c.disarm()
		c.disarm = nil
	}
}

// clearFault removes the injected fault. If the log has ended in the meantime, it restarts the
// store, which must find everything that was acknowledged, and possibly a prefix of the rest (rule
// S3).
func (c *crasher) clearFault() {
	c.endFault()
	if c.store.Failed() == nil {
		c.checkFiles()
		return
	}
	c.step("restart")
	_ = c.store.Close()
	c.start(c.disk.FS)
	c.find("started again after its disk had failed, the store is not a prefix of what was requested")
	c.takeOver()
}

// find checks that the store's state is a possible one, and adopts it as the acknowledged state.
func (c *crasher) find(complaint string) {
	found := c.explain(c.store)
	if found == nil {
		c.fatalf("%s\n%s", complaint, c.differences(c.store))
	}
	c.acked, c.maybe = found, nil
}

// checkFiles compares the files that the store knows with those on the disk, to check that a full
// disk leaks none. It skips the check after a disk failure, because the next Open finds any file
// that was not removed, and while a freed file still has readers, because it is in no list until
// they finish.
func (c *crasher) checkFiles() {
	s := c.store
	want := map[string]bool{}
	for _, f := range s.files.Load().all {
		want[f.name] = true
	}
	s.cleaner.mu.Lock()
	for _, f := range s.cleaner.mu.retired {
		want[f.name] = true
	}
	read := s.cleaner.mu.returning - len(s.cleaner.mu.retired)
	s.cleaner.mu.Unlock()
	if c.broke || read > 0 {
		c.broke = false
		return
	}
	s.allocator.mu.Lock()
	for _, name := range s.allocator.mu.spares {
		want[name] = true
	}
	if b := s.allocator.mu.next; b != nil {
		want[b.name] = true
	}
	planned := s.allocator.mu.planned
	s.allocator.mu.Unlock()
	if n := block.ByteCount(len(want)) * s.cfg.FileSize; n != planned {
		c.fatalf("%d files take %v, but the store has planned %v", len(want), n, planned)
	}
	names, err := c.disk.List("/store")
	must(c.t, err)
	for _, name := range names {
		_, manifest := format.ParseName(format.ManifestPrefix, name)
		if !want[name] && !manifest && !isCheckpointData(name) && name != format.NewestName {
			c.fatalf("the store has forgotten %s", name)
		}
		delete(want, name)
	}
	if len(want) > 0 {
		c.fatalf("files are missing: %v", want)
	}
}
