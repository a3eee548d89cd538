package volume

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/wire"
)

// When a group's disks are full, overwrites are still accepted, because garbage collection reclaims the
// old version and a file system must write its journal in order to delete files. Only the segments know
// which blocks exist, so the gateway asks one of them first, which costs a round trip.
//
// A journal that has not wrapped around yet contains blocks that were never written. So short writes to
// new blocks are accepted too, up to a limit: file systems use long writes for files.

const (
	// shortWrite is 128 KiB, the size into which the kernel splits longer writes. A shorter write may
	// be to a file system's journal, so it may allocate space even on full disks.
	shortWrite block.Count = 32
	// newBlockShare limits the space that short writes may add while the disks are full to
	// 1/newBlockShare of the group's size. That keeps one group from taking all of the disks'
	// margin. The disks limit the total, by reporting that they are critical (protocol §2.9).
	newBlockShare = 64
)

// overwriteCheck is a write that is waiting to learn whether its blocks already exist.
type overwriteCheck struct {
	g      *group
	op     *writeOp
	change change // its buffer is retained
	runs   []wire.Run
}

// checkOverwriteLocked asks a segment whether the blocks of a record already exist, after the
// record was refused for lack of space. The state machine frees the record itself.
func (g *group) checkOverwriteLocked(r *record) {
	o := &overwriteCheck{g: g, op: r.op, change: change{
		typ: r.Type, block: r.Block, count: r.Count, data: r.Payload, cipherMeta: r.Seals, buf: r.buf.Retain(), checked: true,
	}}
	read := &readOp{g: g, owner: o, block: r.Block, count: r.Count, began: g.v.now()}
	read.runs = func(runs []wire.Run) { o.runs = append(o.runs, runs...) }
	g.v.jobs.add(read.begin) // deferred, because the group's lock is held
}

// pieceDone receives the segment's answer on which blocks exist. The group's lock may be held.
func (o *overwriteCheck) pieceDone(_ *outbox, err error) {
	o.g.v.jobs.add(func(b *outbox) { o.issue(b, err) })
}

// issue retries a write that was refused for lack of space, once a segment has reported which of
// its blocks already exist. A second refusal is final.
func (o *overwriteCheck) issue(b *outbox, err error) {
	g := o.g
	g.mu.Lock()
	defer g.mu.Unlock()
	defer o.change.buf.Release()
	if err != nil {
		o.op.pieceDone(b, err)
		return
	}
	o.change.overwrites = g.fitsLocked(o.runs, o.change.count)
	g.issueLocked(b, o.op, o.change)
	if !g.mu.gone {
		g.stepLocked(b, pg.Input{Kind: pg.Collect})
	}
}

// fitsLocked reports whether n blocks may be written although the disks are full. runs says which
// of the blocks already hold data. If the write is allowed, its new blocks are charged against the
// limit (see newBlockShare).
func (g *group) fitsLocked(runs []wire.Run, n block.Count) bool {
	if g.mu.machine.HasRoom() {
		return false // no exception is needed
	}
	fresh := n
	for _, r := range runs {
		if r.Kind == wire.RunData {
			fresh -= min(fresh, r.Count)
		}
	}
	if fresh == 0 {
		return true
	}
	added := g.mu.fresh + block.ByteCount(fresh)*block.Size
	if n >= shortWrite || !g.mu.machine.HasMargin() || added > g.v.info.Geometry.PGSize/newBlockShare {
		return false
	}
	g.mu.fresh = added
	return true
}
