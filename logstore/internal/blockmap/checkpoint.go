package blockmap

import (
	"encoding/binary"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/invariant"
	"github.com/sextantdisk/sextant/internal/mutant"
)

// Saved is where a checkpoint stores the blocks of a leaf. Part is 0 if they are not stored.
type Saved struct {
	Part uint32 // generation of the checkpoint's leaf file
	At   uint32 // offset in that file, in leaves
	Sum  block.Sum
}

// SavedLeaf is a checkpoint's description of a leaf, without its blocks.
type SavedLeaf struct {
	No     int
	MaxLSN block.LSN
	Rest   Kind // the state of a leaf that has no blocks: Never or Zero
	Saved  Saved
	More   int // number of identical leaves without blocks that follow this one
}

// Blocks is a snapshot of the block locations and checksums in one index leaf (a 2 MiB range). It
// does not change while a checkpoint is writing it.
type Blocks struct {
	blocks []entry
	rest   Location
	// For an evicted leaf, blocks is set by Resolve from the saved leaf and its journal.
	base    Saved
	changes []change
	counted int
}

// Base returns the saved leaf that Resolve needs, if the leaf was evicted at the time of Freeze.
func (b *Blocks) Base() (at Saved, evicted bool) { return b.base, b.base.Part != 0 }

// Counted reports whether the index had counted all changes in b. If not, the caller must pass the
// saved leaf to Reload before it calls Keep.
func (b *Blocks) Counted() bool { return b.counted == len(b.changes) }

// Resolve computes the blocks from p, the leaf at Base. files is a copy of the index's Files at the
// time of Freeze. Resolve subtracts the blocks that the index had not released by then.
func (b *Blocks) Resolve(p []byte, files *FileCounts) {
	l := replay(p, b.changes, b.counted, nil, func(dead Location) { files.add(dead.File(), -1) })
	b.blocks, b.rest = l.blocks, l.rest.location()
}

// Freeze starts a checkpoint of the index t. It calls fn for each leaf (a 2 MiB range) in ascending
// order, but only once for consecutive identical leaves. fn also gets the blocks to write if the
// leaf is dirty, or if the first callback asks for its saved copy to be rewritten. Such a leaf
// becomes clean and copy-on-write, and the caller must later call Thaw, Keep or Spoil for it.
func (t *Settled) Freeze(again func(Saved) bool, fn func(SavedLeaf, *Blocks)) {
	t.table.runs(func(no, more int, l *leaf) {
		s := SavedLeaf{No: no, MaxLSN: l.maxLSN, Saved: l.saved, More: more}
		if !l.hasBlocks() {
			s.Rest = Kind(l.rest)
			fn(s, nil)
			return
		}
		if !l.dirty && !again(l.saved) {
			fn(s, nil)
			return
		}
		if l.dirty {
			l.dirty = false
			t.dirty--
		}
		fn(s, t.freeze(no, l))
	})
}

func (t *Settled) freeze(no int, l *leaf) *Blocks {
	j := t.journals[no]
	if j != nil {
		j.frozen, j.frozenLSN = len(j.changes), l.maxLSN
	}
	switch {
	case l.state == evicted && j != nil:
		return &Blocks{base: l.saved, changes: j.changes, counted: j.counted}
	case l.state == evicted:
		return &Blocks{base: l.saved}
	case l.state == pinned:
		t.setState(l, saving)
	}
	l.frozen = true
	return &Blocks{blocks: l.blocks, rest: l.rest.location()}
}

// frozen returns the index leaf with the given number if it is unchanged since a checkpoint took
// the snapshot b of its blocks. Otherwise it returns nil.
func (t *Settled) frozen(no int, b *Blocks) *leaf {
	l := t.table.find(no)
	if b == nil || l == nil || len(l.blocks) == 0 || len(b.blocks) == 0 || &l.blocks[0] != &b.blocks[0] {
		return nil
	}
	return l
}

// Thaw allows a leaf's blocks to be modified in place again, once they have been written.
func (t *Settled) Thaw(no int, b *Blocks) {
	if l := t.frozen(no, b); l != nil {
		l.frozen = false
	}
}

// Keep records where a checkpoint has saved the given index leaf, once the checkpoint is durable.
func (t *Settled) Keep(no int, at Saved) {
	l := t.table.find(no)
	if l == nil || !l.hasBlocks() {
		return
	}
	l.saved = at
	if l.state == saving {
		t.setState(l, cached)
	}
	j := t.journals[no]
	if j == nil {
		return
	}
	invariant.That(j.counted >= j.frozen, "a checkpoint saved changes to an index leaf that were never counted")
	if j.frozen == len(j.changes) || mutant.On(mutant.CheckpointDropsJournal) {
		t.dropJournal(no)
		return
	}
	t.setChanges(j, slices.Clone(j.changes[j.frozen:]))
	j.counted, j.frozen, j.savedLSN = j.counted-j.frozen, 0, j.frozenLSN
}

// Spoil marks a leaf as dirty again, because the checkpoint that was writing it has failed. b is
// the leaf's snapshot from Freeze, or nil if Thaw has already released it.
func (t *Settled) Spoil(no int, b *Blocks) {
	t.Thaw(no, b)
	if l := t.table.find(no); l != nil && l.hasBlocks() {
		t.markDirty(l)
		if l.state == saving {
			t.pin(no, l)
		}
	}
}

// EachSaved calls fn for each leaf whose blocks are stored in a checkpoint.
func (t *Settled) EachSaved(fn func(Saved)) {
	t.table.each(func(_ int, l *leaf) {
		if l.saved.Part != 0 {
			fn(l.saved)
		}
	})
}

// LeafBytes is the size of a leaf in a checkpoint: 512 locations, then 512 checksums,
// little-endian.
const LeafBytes = LeafBlocks * 12

// Encode writes all blocks of a leaf to p, and returns the checksum of the encoding.
func (b *Blocks) Encode(p []byte) block.Sum {
	le := binary.LittleEndian
	p = p[:LeafBytes]
	clear(p)
	if b.rest != 0 {
		for i := range LeafBlocks {
			le.PutUint64(p[i*8:], uint64(b.rest))
		}
	}
	for i := range b.blocks {
		e := &b.blocks[i]
		le.PutUint64(p[e.number()*8:], uint64(e.location()))
		le.PutUint32(p[LeafBlocks*8+e.number()*4:], uint32(e.sum))
	}
	return block.Checksum(p)
}

// EncodeLeaf is Blocks.Encode for leaf number no as it is now.
func (t *Settled) EncodeLeaf(no int, p []byte) block.Sum {
	var b Blocks
	if l := inMemory(t.table.find(no)); l != nil {
		b.blocks, b.rest = l.blocks, l.rest.location()
	}
	return b.Encode(p)
}

// Restore creates the index leaves that the checkpoint entry s describes. Load adds their blocks.
func (t *Settled) Restore(s SavedLeaf) {
	for no, end := s.No, s.No+s.More+1; no < end; {
		if no%pageLeaves == 0 && end-no >= pageLeaves {
			t.table.fill(uint(no/pageLeaves), leaf{maxLSN: s.MaxLSN, rest: defaultStateOf(s.Rest)})
			no += pageLeaves
			continue
		}
		l := t.table.make(no)
		l.maxLSN, l.rest = s.MaxLSN, defaultStateOf(s.Rest)
		no++
	}
}

// Joins run-length encodes leaves without data: if next is identical to the leaves that s describes
// and directly follows them, it adds next to s and returns true.
func (s *SavedLeaf) Joins(next SavedLeaf) bool {
	if next.No != s.No+s.More+1 || next.MaxLSN != s.MaxLSN || next.Rest != s.Rest || next.Saved != (Saved{}) || s.Saved != (Saved{}) {
		return false
	}
	s.More++
	return true
}

// Load decodes the blocks of leaf number no from p, whose checksum the caller has verified. It
// returns false if a block is in a log file numbered above highest.
func (t *Settled) Load(no int, p []byte, at Saved, highest uint32) bool {
	r := decode(p, t.Pool)
	if slices.ContainsFunc(r.blocks, func(e entry) bool { return e.file > highest }) {
		return false
	}
	l := t.table.make(no)
	l.rest = r.rest
	t.setBlocks(l, r.blocks)
	if len(l.blocks) > 0 {
		l.saved = at
	}
	for i := range l.blocks {
		if e := &l.blocks[i]; e.kind().HasData() {
			t.hold(e.location())
		}
	}
	return true
}

// decode returns the blocks and the default state of an encoded leaf. pool may be nil.
func decode(p []byte, pool Pool) (l leaf) {
	le, encoded, all := binary.LittleEndian, (*[LeafBytes]byte)(p), newDense(pool)
	holes, zeroes := 0, 0
	for i := range all {
		place := Location(le.Uint64(encoded[i*8:]))
		switch place.Kind() {
		case Data, Encrypted:
		case Zero:
			place, zeroes = Of(Zero), zeroes+1
		default:
			place, holes = Of(Never), holes+1
		}
		all[i] = newEntry(i, place, block.Sum(le.Uint32(encoded[LeafBlocks*8+i*4:])))
	}
	if l.blocks = all[:]; zeroes > holes {
		l.rest = defaultStateOf(Zero)
	}
	if n := LeafBlocks - max(zeroes, holes); n <= maxListLen {
		l.blocks = l.list(n)
		recycle(pool, all[:])
	}
	return l
}
