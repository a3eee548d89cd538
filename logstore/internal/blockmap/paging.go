package blockmap

import (
	"maps"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/invariant"
	"github.com/sextantdisk/sextant/internal/mutant"
)

// residence says whether the blocks of a leaf are in memory, and whether they must stay there.
//
//	          Evict                    a change that is not journaled
//	evicted ◀──────── cached ───────────────────────────▶ pinned
//	        ────────▶   ▲                                 │   ▲ Spoil, or a change
//	          Reload    │ Keep                     Freeze ▼   │ that is not journaled
//	                    └──────────────────────────────── saving
type residence uint8

const (
	// cached: the blocks equal the saved leaf with the journal applied, so they may be evicted. A leaf
	// without blocks is in this state too.
	cached residence = iota
	// evicted: the blocks are not in memory.
	evicted
	// pinned: the blocks have changes that are in neither the saved leaf nor a journal.
	pinned
	// saving: the checkpoint in progress has those changes, and the journal has all later ones.
	saving
)

// change is one modification of a leaf: a move if from is set, a write if to has data, and
// otherwise a wipe.
type change struct {
	from, to     Location
	sum          block.Sum
	first, count uint16 // the blocks, numbered within the leaf
}

// journal lists the changes of a leaf since it was saved. It lets an evicted leaf be modified
// without a disk read, and a modified leaf be evicted without a checkpoint.
type journal struct {
	changes []change // only appended to, because a checkpoint may share the slice
	// counted is how many changes have released the blocks that they replace. The others were made
	// while the leaf was evicted, so both their old and their new blocks count as live.
	counted int
	frozen  int // how many changes the checkpoint in progress includes
	// savedLSN is the maxLSN of the saved leaf, and frozenLSN that of the checkpoint in progress.
	savedLSN, frozenLSN block.LSN
}

// maxJournal is the length at which the journal of a leaf in memory is dropped, and the leaf is
// pinned instead. The journal then takes half as much memory as a full leaf.
const maxJournal = 128

func (j *journal) memory() int { return journalSize + cap(j.changes)*changeSize }

// record marks leaf l as dirty before change c, and journals c if it should. It reports whether the
// caller must apply c now, which it cannot if l is evicted. l.maxLSN must not include c yet.
func (t *Settled) record(no int, l *leaf, c change) (apply bool) {
	t.markDirty(l)
	if l.state == pinned {
		return true
	}
	j := t.journals[no]
	hasBase := l.saved.Part != 0 || l.state == saving
	if l.state != evicted && (!t.Journal || !hasBase || j != nil && len(j.changes) >= maxJournal) {
		t.pin(no, l)
		return true
	}
	if j == nil {
		if t.journals == nil {
			t.journals, t.uncounted = map[int]*journal{}, map[int]bool{}
		}
		j = &journal{savedLSN: l.maxLSN, frozenLSN: l.maxLSN}
		t.journals[no] = j
		t.journaled += j.memory()
	}
	t.setChanges(j, append(j.changes, c))
	if l.state == evicted {
		t.uncounted[no] = true
		return false
	}
	j.counted++
	return true
}

func (t *Settled) setChanges(j *journal, changes []change) {
	t.journaled += (cap(changes) - cap(j.changes)) * changeSize
	j.changes = changes
}

func (t *Settled) dropJournal(no int) {
	if j := t.journals[no]; j != nil {
		t.journaled -= j.memory()
		delete(t.journals, no)
		delete(t.uncounted, no)
	}
	if len(t.journals) == 0 {
		t.journals, t.uncounted = nil, nil // maps do not shrink
	}
}

// pin keeps a leaf in memory until a checkpoint has saved it.
func (t *Settled) pin(no int, l *leaf) {
	t.setState(l, pinned)
	t.dropJournal(no)
}

func (t *Settled) setState(l *leaf, to residence) {
	t.bytes[l.state] -= cap(l.blocks) * entrySize
	t.bytes[to] += cap(l.blocks) * entrySize
	if l.state == evicted {
		t.evicted--
	}
	if to == evicted {
		t.evicted++
	}
	l.state = to
}

// Cached returns the bytes that Evict can free.
func (t *Settled) Cached() block.ByteCount { return block.ByteCount(t.bytes[cached]) }

// Unsaved returns the bytes of leaves and journals that only a checkpoint can free.
func (t *Settled) Unsaved() block.ByteCount {
	return block.ByteCount(t.bytes[pinned] + t.bytes[saving] + t.journaled)
}

// Has reports whether all leaves of a block range are in memory, as Get, From and Each require.
func (t *Settled) Has(first block.Index, n block.Count) bool {
	if t.evicted == 0 {
		return true
	}
	for no, end := t.leavesOf(first, n); no < end; no++ {
		if t.Evicted(block.Index(no * LeafBlocks)) {
			return false
		}
	}
	return true
}

// leavesOf returns the numbers [from, end) of the stored leaves that a block range may touch.
func (t *Settled) leavesOf(first block.Index, n block.Count) (from, end int) {
	return int(first / LeafBlocks), min(t.End(), int((uint64(first)+uint64(n)+LeafBlocks-1)/LeafBlocks))
}

// Evicted reports whether the leaf of block b is not in memory.
func (t *Settled) Evicted(b block.Index) bool {
	l := t.table.find(int(b / LeafBlocks))
	return l != nil && l.state == evicted
}

// Stored names a leaf, and where a checkpoint has saved it.
type Stored struct {
	No int
	At Saved
}

// Missing returns the evicted leaves of a block range.
func (t *Settled) Missing(first block.Index, n block.Count) (leaves []Stored) {
	for no, end := t.leavesOf(first, n); no < end; no++ {
		if l := t.table.find(no); l != nil && l.state == evicted {
			leaves = append(leaves, Stored{no, l.saved})
		}
	}
	return leaves
}

// SavedFrom returns up to limit leaves that a checkpoint has saved, from leaf number first on.
func (t *Settled) SavedFrom(first, limit int) (leaves []Stored) {
	for no, end := first, t.End(); no < end && len(leaves) < limit; no++ {
		if l := t.table.find(no); l != nil && l.saved.Part != 0 {
			leaves = append(leaves, Stored{no, l.saved})
		}
	}
	return leaves
}

// Needs reports whether the leaf that s names is evicted, and must be reloaded from s.At.
func (t *Settled) Needs(s Stored) bool {
	l := t.table.find(s.No)
	return l != nil && l.state == evicted && l.saved == s.At
}

// Exact reports whether Data and Files count only live blocks. Otherwise they also count the blocks
// that changes to evicted leaves have replaced, until the leaves in Uncounted are reloaded.
func (t *Settled) Exact() bool { return len(t.uncounted) == 0 }

// Uncounted returns the leaves that have changed since they were evicted, in ascending order.
func (t *Settled) Uncounted() (leaves []Stored) {
	for _, no := range slices.Sorted(maps.Keys(t.uncounted)) {
		leaves = append(leaves, Stored{no, t.table.find(no).saved})
	}
	return leaves
}

// Journaled returns the locations that a leaf's journal has written or moved blocks to.
//
// Deprecated: the store does not use it. It stays because package logstore/places exposes it.
func (t *Settled) Journaled(no int) (to []Location) {
	if j := t.journals[no]; j != nil {
		for _, c := range j.changes {
			to = append(to, c.to)
		}
	}
	return to
}

// Evict frees at least want bytes by evicting leaves, except those for which spare returns true. It
// continues where the last call stopped. If it reaches the last leaf first, it returns false, and
// the next call starts a new pass.
func (t *Settled) Evict(want block.ByteCount, spare func(no int) bool) (done bool) {
	target := t.bytes[cached] - int(want)
	i, _ := t.table.search(uint(t.hand) / pageLeaves)
	for ; i < len(t.table.pages) && t.bytes[cached] > 0; i++ {
		p := &t.table.pages[i]
		for t.hand = max(t.hand, int(p.no)*pageLeaves); t.hand < int(p.no+1)*pageLeaves; t.hand++ {
			if t.bytes[cached] <= target {
				return true
			}
			if l := p.find(uint(t.hand) % pageLeaves); l != nil && len(l.blocks) > 0 && !spare(t.hand) {
				t.evict(l)
			}
		}
	}
	t.hand = 0
	return false
}

// EvictLeaf evicts one leaf, if it can be reloaded.
func (t *Settled) EvictLeaf(no int) { t.evict(t.table.find(no)) }

func (t *Settled) evict(l *leaf) {
	if len(l.blocks) == 0 || l.state != cached && (l.state != saving || l.saved.Part == 0 || !mutant.On(mutant.EvictBeforeCheckpoint)) {
		return
	}
	if !l.frozen { // otherwise a checkpoint is reading the blocks
		recycle(t.Pool, l.blocks)
	}
	t.setBlocks(l, nil)
	t.setState(l, evicted)
	l.frozen = false
}

// RestoreEvicted replaces Load for an index that is paged: it only notes where a leaf is saved.
// RestoreFiles must supply the counts of its blocks.
func (t *Settled) RestoreEvicted(s Stored) {
	l := t.table.make(s.No)
	l.saved = s.At
	t.setState(l, evicted)
}

// RestoreFiles sets the counts of blocks to those that a checkpoint has saved.
func (t *Settled) RestoreFiles(c FileCounts) { t.files, t.data = c, c.total() }

// Reload brings an evicted leaf back into memory. p is the leaf at s.At, whose checksum the caller
// has verified. Reload does nothing if the index no longer needs it.
func (t *Settled) Reload(s Stored, p []byte) {
	if !t.Needs(s) {
		return
	}
	var r leaf
	if j := t.journals[s.No]; j != nil {
		r = replay(p, j.changes, j.counted, t.Pool, t.release)
		if !mutant.On(mutant.JournalCountedTwice) {
			j.counted = len(j.changes)
		}
		delete(t.uncounted, s.No)
	} else {
		r = decode(p, t.Pool)
	}
	t.install(s.No, &r, cached)
}

// install gives an evicted leaf the blocks of r.
func (t *Settled) install(no int, r *leaf, as residence) {
	l := t.table.find(no)
	l.rest = r.rest
	t.setState(l, as)
	t.setBlocks(l, r.blocks)
	if len(l.blocks) == 0 {
		t.empty(no, l)
	}
}

// replay decodes the leaf in p and applies changes to it. For the changes from index counted on, it
// calls release with each block that is no longer live.
func replay(p []byte, changes []change, counted int, pool Pool, release func(Location)) leaf {
	var t Settled
	l := t.table.make(0)
	*l = decode(p, pool)
	for i, c := range changes {
		if i == counted {
			t.Gone = release
		}
		switch b := block.Index(c.first); {
		case c.from != 0:
			dead := c.to
			if t.move(b, c.from, c.to, c.sum) {
				dead = c.from
			}
			if t.Gone != nil {
				t.Gone(dead)
			}
		case c.to.Kind().HasData():
			t.Set(b, c.to, c.sum, 0)
		default:
			t.Wipe(b, block.Count(c.count), c.to.Kind(), 0)
		}
	}
	return *l
}

// MoveLater is Move for a block whose leaf is evicted. Both locations count as live until the leaf
// is reloaded; Gone is then called with the one that is not. sum is used as by Refill.
func (t *Settled) MoveLater(b block.Index, from, to Location, sum block.Sum) {
	no := int(b / LeafBlocks)
	apply := t.record(no, t.table.find(no), change{from: from, to: to, sum: sum, first: uint16(b % LeafBlocks)})
	invariant.That(!apply, "a move was deferred although its index leaf is in memory")
	t.hold(to)
}

// Unsave makes the next checkpoint write a leaf again, because its copy at s.At is damaged. It
// returns false if the leaf is evicted, so that Rebuild must replace it.
func (t *Settled) Unsave(s Stored) bool {
	if l := t.table.find(s.No); l != nil && l.saved == s.At && l.state != evicted {
		t.markDirty(l)
		t.pin(s.No, l)
	}
	return !t.Needs(s)
}

// inMemory returns l, which may be nil, after checking that its blocks can be read. An evicted leaf
// would otherwise read as holes.
func inMemory(l *leaf) *leaf {
	if l != nil && l.state == evicted {
		invariant.Violated("an index leaf was read while it was not in memory")
	}
	return l
}
