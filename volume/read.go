package volume

import (
	"sync/atomic"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/wire"
)

// maxReadBytes is the maximum size of one READ. A record and a MEND (block repair) have the same
// limit. A longer read is split into concurrent pieces. One piece can then be read from disk while
// another is in transit, and received data is still in the CPU cache when its checksum is verified
// (docs/internals/benchmarks.md).
const maxReadBytes = int(block.MaxRecordBytes)

// readReq tracks one client read until all its pieces are done. Segments return whole blocks, so a
// partial block is read into a separate buffer and the requested part is copied out.
type readReq struct {
	waiter Waiter
	left   atomic.Int32
	err    atomic.Pointer[error]
	parts  [2]partRead // for the first and the last block, or one for the whole read
}

// partRead is a buffer of whole blocks, and the part of it that the client requested.
type partRead struct {
	blocks *slab.Buffer // nil if unused
	skip   int          // bytes before the requested part
	to     []byte       // the client's buffer for that part
}

func (r *readReq) pieceDone(b *outbox, err error) {
	if err != nil {
		r.err.CompareAndSwap(nil, new(err)) // &err would allocate in every call
	}
	if r.left.Add(-1) > 0 {
		return
	}
	var first error
	if p := r.err.Load(); p != nil {
		first = *p
	}
	for _, p := range r.parts {
		if p.blocks == nil {
			continue
		}
		if first == nil {
			copy(p.to, p.blocks.Bytes()[p.skip:])
		}
		p.blocks.Release()
	}
	b.notify(r.waiter, first)
}

// Read fills data with the bytes at off. The request is batched until the caller calls Kick.
func (h *Handle) Read(off block.Offset, data *slab.Buffer, w Waiter) {
	n := block.ByteCount(data.Len())
	if err := h.v.check(off, n); err != nil {
		h.reject(w, err)
		return
	}
	req := &readReq{waiter: w}
	req.left.Store(1)
	to := data.Bytes()
	skip := int(off % block.Size)
	switch whole := (skip + len(to) + block.Size - 1) / block.Size * block.Size; {
	case whole == len(to): // skip is 0
		h.readBlocks(req, off, to)
	case whole <= maxReadBytes: // a single READ: copy everything
		h.readPart(req, &req.parts[0], off, to)
	default: // a long read: copy only its ends
		if skip > 0 {
			n := block.Size - skip
			h.readPart(req, &req.parts[0], off, to[:n])
			off, to = off+block.Offset(n), to[n:]
		}
		tail := len(to) % block.Size
		middle := len(to) - tail
		h.readBlocks(req, off, to[:middle])
		if tail > 0 {
			h.readPart(req, &req.parts[1], off+block.Offset(middle), to[middle:])
		}
	}
	req.pieceDone(&h.b, nil)
}

func (h *Handle) readPart(req *readReq, p *partRead, off block.Offset, to []byte) {
	p.skip, p.to = int(off%block.Size), to
	p.blocks = slab.Get((p.skip + len(to) + block.Size - 1) / block.Size * block.Size)
	h.readBlocks(req, off-block.Offset(p.skip), p.blocks.Bytes())
}

func (h *Handle) readBlocks(req *readReq, off block.Offset, to []byte) {
	h.v.info.Geometry.Split(off, block.ByteCount(len(to)), func(p block.Piece) {
		h.readPiece(req, p, to[:p.Length])
		to = to[p.Length:]
	})
}

// readPiece reads the part of a request that lies in one group.
func (h *Handle) readPiece(req *readReq, p block.Piece, dst []byte) {
	o, g := h.v.currentOrigin(), h.v.groups.get(p.PG)
	first := block.Index(p.Start / block.Size)
	if g == nil {
		h.readUnallocated(req, o, p.PG, first, dst)
		return
	}
	for len(dst) > 0 {
		n := min(len(dst), maxReadBytes)
		req.left.Add(1)
		h.v.counters.Reads.Add(1)
		h.v.hedgeBudget.earn()
		r := &readOp{g: g, owner: req, block: first, count: block.Count(n / block.Size), dst: dst[:n:n], began: h.v.now()}
		if o != nil {
			o.fillGaps(r)
		}
		r.begin(&h.b)
		first += block.Index(n / block.Size)
		dst = dst[n:]
	}
}

// readUnallocated reads from a group that has no segments yet. It reads as zeroes (B4), or as the data
// of the restore point o that the volume was created from (K18).
func (h *Handle) readUnallocated(req *readReq, o *origin, group block.PGIndex, first block.Index, dst []byte) {
	req.left.Add(1)
	if o != nil && mutant.On(mutant.OriginReadWithoutLease) {
		o.read(group, first, dst, req.pieceDone)
		return
	}
	h.v.whenKnownEmpty(&h.b, func(b *outbox, err error) {
		if o != nil && err == nil {
			o.read(group, first, dst, req.pieceDone)
			return
		}
		clear(dst)
		req.pieceDone(b, err)
	})
}

// mapReq is a request for the allocation map from an offset on, within one group.
type mapReq struct {
	waiter  Waiter
	extents func([]Extent)
	skip    block.ByteCount // bytes to skip in the first block
	limit   block.ByteCount
	runs    []wire.Run
}

func (r *mapReq) pieceDone(b *outbox, err error) {
	if err == nil {
		r.extents(r.convert())
	}
	b.notify(r.waiter, err)
}

// convert turns the segment's block ranges into extents, trimmed to the requested byte range.
func (r *mapReq) convert() []Extent {
	var out []Extent
	skip, left := r.skip, r.limit
	for _, run := range r.runs {
		n := block.ByteCount(run.Count)*block.Size - skip
		skip = 0
		n = min(n, left)
		if n == 0 {
			break
		}
		out = append(out, Extent{Length: n, Hole: run.Kind == wire.RunHole, Zero: run.Kind != wire.RunData})
		left -= n
	}
	return out
}

// Map finds which bytes from off on are allocated. It passes at least one extent, covering at most
// n bytes, to set before it notifies w. Consecutive groups that were never written form one hole.
// The request is batched until the caller calls Kick.
func (h *Handle) Map(off block.Offset, n block.ByteCount, set func([]Extent), w Waiter) {
	o, err := h.v.currentOrigin(), h.v.check(off, n)
	if o == nil || err != nil {
		h.mapLocal(off, n, set, w)
		return
	}
	o.mapExtents(off, n, set, w)
}

// mapLocal is like Map, but reports only what the segments have. It ignores data that is still to
// be copied from the backup.
func (h *Handle) mapLocal(off block.Offset, n block.ByteCount, set func([]Extent), w Waiter) {
	if err := h.v.check(off, n); err != nil {
		h.reject(w, err)
		return
	}
	i, start := h.v.info.Geometry.Locate(off)
	g := h.v.groups.get(i)
	if g == nil {
		length := h.holeAt(off, n)
		h.v.whenKnownEmpty(&h.b, func(b *outbox, err error) {
			if err == nil {
				set([]Extent{{Length: length, Hole: true, Zero: true}})
			}
			b.notify(w, err)
		})
		h.b.run()
		return
	}
	length := min(n, h.v.info.Geometry.PGSize-start)
	first := block.Index(start / block.Size)
	end := (start + length + block.Size - 1) / block.Size
	req := &mapReq{waiter: w, extents: set, skip: start % block.Size, limit: length}
	o := &readOp{g: g, owner: req, block: first, count: block.Count(uint64(end) - uint64(first)), began: h.v.now()}
	o.runs = func(runs []wire.Run) { req.runs = append(req.runs, runs...) }
	o.begin(&h.b)
}

// holeAt returns how many bytes from off on lie in groups that do not exist, up to n.
func (h *Handle) holeAt(off block.Offset, n block.ByteCount) (hole block.ByteCount) {
	open := true
	h.v.info.Geometry.Split(off, n, func(p block.Piece) {
		if open = open && h.v.groups.get(p.PG) == nil; open {
			hole += p.Length
		}
	})
	return hole
}
