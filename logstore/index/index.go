package index

import (
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/invariant"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/logstore/chain"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/hydration"
	"github.com/sextantdisk/sextant/logstore/internal/blockmap"
)

// Index tracks where the blocks of one segment are stored. It implements chain.Events: a record
// becomes visible when all its predecessors are present, becomes invisible if a later gateway
// discards it, and moves to Settled when the oldest readable LSN passes it. So what a read sees
// depends only on LSNs, never on the order of arrival (rule R19). The segment's lock guards it.
type Index struct {
	Chain   chain.Chain[Version]
	Recent  blockmap.Recent
	Settled blockmap.Settled
	// Opens lists the gateway takeovers at or below the oldest readable LSN. Each discarded the old
	// gateway's unacknowledged records between its Prev and LSN. The slice is replaced, never
	// modified, so that a log scan can keep using the slice it was given.
	Opens []Opening
	// Hydration is the progress of the current or last copying of blocks from peers, if any.
	Hydration hydration.State
	// Accounts tracks how many live blocks the index has in each log file. It may be nil.
	Accounts Accounts
}

// Accounts tracks the live blocks in each log file, for the cleaner, and the indexes' memory use.
type Accounts interface {
	// Add adds n, which may be negative, to the live block count of the log file that holds l. It
	// reports whether that file exists.
	Add(l format.Location, n int) bool
	// Weigh records how much memory the index now uses.
	Weigh(now block.ByteCount)
}

// Entry is one of a segment's log records, with a link to the record before it.
type Entry = chain.Entry[Version]

// Contents is a segment's list of recent log records, in the form that a checkpoint saves.
type Contents = chain.Contents[Version]

// Opening is an EPOCH_OPEN record at or below the floor (the oldest readable LSN). It annuls the
// records between Prev and LSN.
type Opening struct{ Prev, LSN block.LSN }

// Annulled reports whether one of opens annulled the record at l. The record must be at or below
// the floor (the oldest readable LSN).
func Annulled(opens []Opening, l block.LSN) bool {
	i, _ := slices.BinarySearchFunc(opens, l, func(o Opening, l block.LSN) int {
		if o.LSN <= l {
			return -1
		}
		return 1
	})
	return i < len(opens) && opens[i].Prev < l // opens[i] is the first above l
}

// Add indexes a log record. Unless the verdict rejects it, its blocks count as live data.
func (x *Index) Add(e chain.Entry[Version]) chain.Verdict {
	verdict := x.Chain.Add(e, x)
	switch verdict {
	case chain.Linked, chain.Annulled, chain.Pending:
		e.Value.References(x.account)
	}
	return verdict
}

// Join makes a record's blocks visible to reads, once all its predecessors are present.
func (x *Index) Join(e chain.Entry[Version]) {
	v := &e.Value
	if v.Type == format.TypeEpochOpen {
		return
	}
	if !v.narrow() {
		loc, _ := v.At(0)
		x.Recent.PushWide(blockmap.Wide{LSN: e.LSN, First: v.Block, Count: v.Count, Kind: blockmap.Kind(loc.Flags)})
		return
	}
	for i := range int(v.Count) {
		loc, sum := v.At(i)
		x.Recent.Push(v.Block+block.Index(i), blockmap.Version{LSN: e.LSN, Place: loc.Packed(), Sum: sum})
	}
}

// Leave hides a record's blocks again, because a later gateway has discarded the record.
func (x *Index) Leave(e chain.Entry[Version]) {
	v := &e.Value
	if v.Type == format.TypeEpochOpen {
		return
	}
	if !v.narrow() {
		x.Recent.PopWide()
		return
	}
	for i := range int(v.Count) {
		n := x.Recent.Pop(v.Block + block.Index(i))
		if n.LSN != e.LSN {
			invariant.Violated("removed version %v of block %d from the index, but expected version %v", n.LSN, v.Block+block.Index(i), e.LSN)
		}
	}
}

// Drop lets the cleaner reclaim the blocks of a log record that no read will ever see.
func (x *Index) Drop(e chain.Entry[Version]) {
	e.Value.References(func(l format.Location, n int) { x.account(l, -n) })
}

// Settle moves a record's blocks to x.Settled, which keeps one version per block. It is called once
// the oldest readable LSN has reached the record, so no read can need an older version.
func (x *Index) Settle(e chain.Entry[Version]) {
	v := &e.Value
	switch {
	case v.Type == format.TypeEpochOpen:
		x.Opens = append(slices.Clone(x.Opens), Opening{e.Prev, e.LSN})
	case !v.narrow():
		w := x.Recent.ShiftWide()
		x.Settled.Wipe(w.First, w.Count, w.Kind, e.LSN)
	default:
		x.settleBlocks(e)
	}
}

func (x *Index) settleBlocks(e chain.Entry[Version]) {
	v := &e.Value
	for i := range int(v.Count) {
		b := v.Block + block.Index(i)
		n := x.Recent.Shift(b)
		if n.LSN != e.LSN {
			invariant.Violated("made version %v of block %d permanent, but expected version %v", n.LSN, b, e.LSN)
		}
		if n.Place.Kind().HasData() {
			x.Settled.Set(b, n.Place, n.Sum, e.LSN)
		}
	}
	if v.Type != format.TypeWrite {
		loc, _ := v.At(0)
		x.Settled.Wipe(v.Block, v.Count, blockmap.Kind(loc.Flags), e.LSN)
	}
}

// Found is the newest version of a block as of some LSN.
type Found struct {
	At  format.Location
	Sum block.Sum
}

// Resolve calls fn for each block in [first, first+n), in order, with the block's version as of the
// LSN at. It stops if fn returns false.
func (x *Index) Resolve(at block.LSN, first block.Index, n block.Count, fn func(block.Index, Found) bool) {
	end := uint64(first) + uint64(n)
	var room [8]blockmap.Wide
	wides := x.Recent.Overlapping(room[:0], at, first, n)
	settled, near := x.Settled.From(first), x.Recent.Near(first)
	for b := first; uint64(b) < end; b++ {
		if b%blockmap.Neighbours == 0 && b != first {
			near = x.Recent.Near(b)
		}
		place, sum := settled.Next()
		v, w := (*blockmap.Version)(nil), (*blockmap.Wide)(nil)
		if near.Any() {
			v = near.Find(b, at)
		}
		if len(wides) > 0 {
			w = blockmap.WideAt(wides, b)
		}
		switch {
		case w != nil && (v == nil || w.LSN > v.LSN):
			place, sum = blockmap.Of(w.Kind), 0
		case v != nil:
			place, sum = v.Place, v.Sum
		}
		if !fn(b, Found{format.Unpacked(place), sum}) {
			return
		}
	}
}

// Relocate records that block b, written at lsn, has moved on disk. It does so only if the index
// still has the block at location from (compare-and-set), and reports whether it did. If the
// block's leaf is evicted, that is decided only when the leaf is reloaded.
func (x *Index) Relocate(b block.Index, lsn block.LSN, from, to format.Location) bool {
	recent, evicted := x.Recent.LiesAt(b, from.Packed()), x.Settled.Evicted(b)
	if recent != nil {
		recent.Place, lsn = to.Packed(), recent.LSN
	} else if !evicted && x.Settled.Move(b, from.Packed(), to.Packed()) {
		x.accountMove(from, to)
		return true
	}
	moved := false
	x.Chain.Edit(lsn, func(v *Version) { moved = v.Move(int(b)-int(v.Block), from, to) })
	if moved {
		x.accountMove(from, to)
	} else if recent == nil && evicted {
		x.Settled.MoveLater(b, from.Packed(), to.Packed(), 0)
		x.account(to, 1)
	}
	return moved
}

// Refill applies a RELOC record whose source is in blockmap.LostFile. It gives the blocks that are
// still lost their new locations and their checksums.
func (x *Index) Refill(d *format.Descriptor, sums []block.Sum, to format.Location) {
	for i, sum := range sums {
		b, at := block.Index(d.Block)+block.Index(i), to.Plus(i)
		if x.Settled.Evicted(b) {
			x.Settled.MoveLater(b, d.Source.Plus(i).Packed(), at.Packed(), sum)
		} else if !x.Settled.Refill(b, at.Packed(), sum) {
			continue
		}
		x.account(at, 1)
	}
}

// RelocateRun applies a RELOC record, which the cleaner logs when it moves blocks. It skips blocks
// that the index no longer has at the record's source location.
func (x *Index) RelocateRun(d *format.Descriptor, to format.Location) {
	for i := range int(d.Count) {
		x.Relocate(block.Index(d.Block)+block.Index(i), d.LSN, d.Source.Plus(i), to.Plus(i))
	}
}

func (x *Index) accountMove(from, to format.Location) {
	x.account(from, -1)
	x.account(to, 1)
}

// PointsAt reports whether the data at l is still live: whether the index uses it for block b, in
// the record at lsn or in any other version, such as a repaired one. It needs b's leaf in memory
// only if the segment has settled blocks in l's file.
func (x *Index) PointsAt(b block.Index, lsn block.LSN, l format.Location) bool {
	if x.HasSettledIn(l.File) {
		if p, _ := x.Settled.Get(b); p == l.Packed() {
			return true
		}
	}
	if x.Recent.LiesAt(b, l.Packed()) != nil {
		return true
	}
	e, ok := x.Chain.Get(lsn)
	i := int(b) - int(e.Value.Block)
	return ok && e.Value.Type == format.TypeWrite && i >= 0 && i < int(e.Value.Count) && e.Value.Place(i) == l
}

// HasSettledIn reports whether log file f may hold settled blocks of the segment.
func (x *Index) HasSettledIn(f format.FileSeq) bool { return x.Settled.Files().In(uint32(f)) > 0 }

// MayBeNewest reports whether the newest version of block b is at l. It returns true if only an
// evicted leaf could tell.
func (x *Index) MayBeNewest(b block.Index, l format.Location) bool {
	if !x.Settled.Evicted(b) {
		return x.Newest(b).At == l
	}
	v := x.Recent.Find(b, x.Chain.SCL())
	return v == nil || v.Place == l.Packed()
}

// Newest returns the version of block b as of the SCL, the LSN up to which no record is missing.
func (x *Index) Newest(b block.Index) (f Found) {
	x.Resolve(x.Chain.SCL(), b, 1, func(_ block.Index, at Found) bool {
		f = at
		return true
	})
	return f
}

// WrittenBy returns the LSN that wrote the newest version of block b, which is stored at l. For a
// version at or below the oldest readable LSN the index keeps no LSN, so it returns an upper bound.
func (x *Index) WrittenBy(b block.Index, l format.Location) block.LSN {
	if hot := x.Recent.LiesAt(b, l.Packed()); hot != nil {
		return hot.LSN
	}
	return x.Hydration.Newest(x.Chain.Floor())
}

// SettledUpTo returns the highest LSN at which index leaf i may have changed, ignoring records
// above the floor (the oldest readable LSN).
func (x *Index) SettledUpTo(i int) block.LSN { return max(x.Settled.MaxLSN(i), x.Settled.Since) }

// Weigh reports x's memory use to x.Accounts.
func (x *Index) Weigh() {
	if x.Accounts != nil {
		x.Accounts.Weigh(x.Settled.Memory() + x.Recent.Memory())
	}
}

func (x *Index) account(l format.Location, n int) {
	if x.Accounts != nil {
		x.Accounts.Add(l, n)
	}
}

// References calls fn for each range of n contiguous blocks that the index points to. All leaves
// must be in memory.
func (x *Index) References(fn func(l format.Location, n int)) {
	x.Settled.Each(func(_ block.Index, p blockmap.Location, _ block.Sum) { fn(format.Unpacked(p), 1) })
	x.recordReferences(fn)
}

// Counts is like References, but needs no leaf in memory. Only the file of each location is valid.
func (x *Index) Counts(fn func(l format.Location, n int)) {
	for _, c := range x.Settled.Files() {
		fn(format.DataAt(format.FileSeq(c.File), 0), int(c.Blocks))
	}
	x.recordReferences(fn)
}

func (x *Index) recordReferences(fn func(l format.Location, n int)) {
	for _, e := range x.Chain.Path() {
		e.Value.References(fn)
	}
	x.Chain.OffPath(func(e chain.Entry[Version]) { e.Value.References(fn) })
}

// Readable returns the lowest LSN at which the segment can be read consistently.
func (x *Index) Readable() block.LSN { return x.Hydration.Lowest(x.Chain.Floor()) }

// Spoil invalidates all blocks that were copied from other segments, so that they must be copied again.
func (x *Index) Spoil() { x.Hydration.Spoil(leafIndex{x}) }

type leafIndex struct{ x *Index }

func (l leafIndex) Floor() block.LSN { return l.x.Chain.Floor() }

func (l leafIndex) Raise(lsn block.LSN) bool {
	return l.x.Chain.OnPath(lsn) && l.x.Chain.SetFloor(lsn, l.x)
}

func (l leafIndex) Jump(lsn block.LSN) bool { return l.x.Chain.Jump(lsn, l.x) }

func (l leafIndex) Forget() { l.x.Settled.Forget() }

func (l leafIndex) Mixed(leaf int) { l.Whole(leaf, 0) }

func (l leafIndex) Whole(leaf int, lsn block.LSN) {
	if lsn >= l.x.Settled.MaxLSN(leaf) || !mutant.On(mutant.OverwrittenLeafKeepsLSN) {
		l.x.Settled.SetMaxLSN(leaf, lsn)
	}
}

// CopyRun adds blocks that were copied from a peer (a COPY record), whose payload starts at loc.
func (x *Index) CopyRun(d *format.Descriptor, sums []block.Sum, loc format.Location) {
	first := block.Index(d.Block)
	switch {
	case d.Flags&format.FlagZero != 0:
		x.Settled.Wipe(first, block.Count(d.Count), blockmap.Zero, 0)
	case d.Flags&format.FlagHole != 0:
		x.Settled.Wipe(first, block.Count(d.Count), blockmap.Trimmed, 0)
	case d.Flags&format.FlagLost != 0:
		for b := first; b < first+block.Index(d.Count); b++ {
			x.Settled.Set(b, blockmap.At(blockmap.LostFile, uint16(b%blockmap.LeafBlocks)), 0, 0)
		}
	default:
		x.account(loc, int(d.Count))
		for i := range int(d.Count) {
			x.Settled.Set(first+block.Index(i), loc.Plus(i).Packed(), sums[i], 0)
		}
	}
	x.Hydration.Copy(leafIndex{x}, hydration.Run{
		Leaf: int(first / blockmap.LeafBlocks), At: block.Count(first % blockmap.LeafBlocks), Count: block.Count(d.Count), Of: blockmap.LeafBlocks,
		Cut: d.Prev, MaxLSN: d.LSN,
	})
}

// Hydrate applies a HYDRATE log record, which begins or ends the copying of blocks from peers.
func (x *Index) Hydrate(d *format.Descriptor) {
	m := hydration.Mark{LSN: d.LSN, Copies: d.Count, Round: hydration.Round(d.Block)}
	if d.Flags&format.FlagBegin != 0 {
		x.Hydration.Begin(leafIndex{x}, m)
		return
	}
	x.Hydration.End(leafIndex{x}, m)
}
