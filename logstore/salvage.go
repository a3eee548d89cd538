package logstore

import (
	"errors"
	"maps"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/internal/blockmap"
)

// This file lets peers copy the intact blocks of a damaged range (rule S5).

// RunLost is the kind of a run of blocks that cannot be read. Only ReadSettledExcept returns it. A
// segment that stores one treats the blocks like those whose index entries are lost: reads fail, Bad
// lists them, and a Refill or an overwrite ends that.
const RunLost = format.RunLost

// DamagedBlock is a block whose version as of the floor (the oldest readable LSN) cannot be read.
type DamagedBlock struct {
	Block block.Index
	// Unindexed is set if the version is unknown, so that only Refill can repair it.
	Unindexed bool
	// Certain is set if the block is wrong or missing. Otherwise the disk may only have failed to read it.
	Certain bool
	// AsOf is a committed LSN at which the version was current: that of its leaf's last change.
	AsOf block.LSN
	at   format.Location
}

// FindDamaged reads n blocks of one index leaf as ReadSettled does, but one at a time, and returns
// those that are damaged. Error kinds: any from ReadSettled; Corrupt means that the leaf is damaged.
func (g *Segment) FindDamaged(first block.Index, n block.Count) (damaged []DamagedBlock, err error) {
	buf := slab.Get(block.Size)
	defer buf.Release()
	dst := ReadResult{Buf: buf.Bytes()}
	for b := first; b < first+block.Index(n); b++ {
		var at format.Location
		var asOf block.LSN
		dst.reset(g, b)
		files := g.store.files.Load()
		err := dst.complete(g.withLeaves(b, 1, mayWait, func() error {
			if err := g.canServeLeavesLocked(); err != nil {
				return err
			}
			at, asOf = g.settledVersionLocked(b).At, g.mu.index.SettledUpTo(int(b/leafBlocks))
			return g.planExceptLocked(files, b, 1, nil, &dst)
		}))
		if err == nil {
			continue
		}
		if block.KindOf(err) != block.Corrupt || !at.HasData() {
			return nil, err
		}
		var d Damage
		unindexed := at.File == blockmap.LostFile
		certain := unindexed || errors.As(err, &d) && (d.Kind == DamagePayload || d.Kind == DamageFile)
		damaged = append(damaged, DamagedBlock{Block: b, Unindexed: unindexed, Certain: certain, AsOf: asOf, at: at})
	}
	return damaged, nil
}

func (g *Segment) settledVersionLocked(b block.Index) version {
	return g.versionLocked(g.mu.index.Chain.Floor(), b)
}

// planExceptLocked plans a read as of the floor that leaves out the damaged blocks, which must be in
// ascending order.
func (g *Segment) planExceptLocked(files *fileTable, first block.Index, n block.Count, damaged []DamagedBlock, dst *ReadResult) error {
	floor, end := g.mu.index.Chain.Floor(), first+block.Index(n)
	planUpTo := func(b block.Index) error {
		if b == first {
			return nil
		}
		return g.planReadLocked(files, floor, first, block.Count(b-first), dst)
	}
	for _, d := range damaged {
		if d.Block < first || d.Block >= end || g.settledVersionLocked(d.Block).At != d.at {
			continue
		}
		if err := planUpTo(d.Block); err != nil {
			return err
		}
		addRun(&dst.Runs, RunLost, 1)
		first = d.Block + 1
	}
	return planUpTo(end)
}

// noteLostRun lists the blocks of a lost run as damaged, once its record d has been applied.
func (g *Segment) noteLostRun(d *format.Descriptor) {
	g.mu.Lock()
	defer g.mu.Unlock()
	gone := map[format.FileSeq]bool{blockmap.LostFile: true}
	maps.Copy(gone, g.mu.gone) // segments share the map
	g.mu.gone = gone
	for b := block.Index(d.Block); b < block.Index(d.Block+d.Count); b++ {
		g.noteBadLocked(b, format.DataAt(blockmap.LostFile, format.PageNo(b%leafBlocks)))
	}
}
