package volume

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/wire"
)

// A volume that was restored or cloned has an origin: a moment in the backup. What its copies do not
// have yet comes from there. With each read and each map they tell which blocks they have: such a block
// is the volume's own, and any other one is as in the origin (K15). There is no second list of what was
// brought over, which could be lost, or disagree with the data.
//
// That holds as long as nothing makes a hole where the origin has data. So until all of it is there,
// zeroes are written to such blocks as data, and a trim leaves them alone (K16).

// Origin gives what a volume was made from. Its methods may be called by many goroutines. Error kinds:
// those of a store.
type Origin interface {
	// Groups are those of which it may have data, rising.
	Groups(ctx context.Context) ([]block.PGIndex, error)
	// Data tells for which blocks of a range it has data, rising.
	Data(ctx context.Context, g block.PGIndex, first block.Index, n block.Count) ([]Stretch, error)
	// Read reads whole blocks. Where it has no data they are zeroes.
	Read(ctx context.Context, g block.PGIndex, first block.Index, to []byte) error
	// Close is called when nobody asks any more.
	Close()
}

// bulkOrigin is an Origin that can serve filling more cheaply than a client's read (K42).
type bulkOrigin interface {
	// Fill is Read at a lower priority, for blocks that are read once and in order.
	Fill(ctx context.Context, g block.PGIndex, first block.Index, to []byte) error
	// ReadCached reads those blocks that need no request, and returns them in order.
	ReadCached(ctx context.Context, g block.PGIndex, first block.Index, to []byte) ([]Stretch, error)
}

// Stretch is neighbouring blocks of a group.
type Stretch struct {
	Block block.Index
	Count block.Count
}

func (s Stretch) end() block.Index { return s.Block + block.Index(s.Count) }

// origin is a volume's part in where it comes from, until it has all its data.
type origin struct {
	v       *Volume
	from    Origin
	tasks   sync.WaitGroup
	touched chan unit // what clients have read is brought over first
	failed  atomic.Pointer[error]
	stuckAt atomic.Uint64 // how much was brought over when it failed
	reads   atomic.Uint64 // of clients, when busy was asked last
	filled  chan struct{} // closed when the volume has all its data

	mu struct {
		sync.Mutex
		over bool
	}
}

// lower is the volume's origin; nil if it has all its data. It is looked up before a group is: once a
// group is not placed, only the origin as of before can tell what is there.
func (v *Volume) lower() *origin { return v.origin.Load() }

func newOrigin(v *Volume, from Origin) *origin {
	return &origin{v: v, from: from, touched: make(chan unit, touchedMax), filled: make(chan struct{})}
}

// close waits until nobody asks the origin any more. The volume has ended.
func (o *origin) close() {
	if o == nil {
		return
	}
	o.mu.Lock()
	again := o.mu.over
	o.mu.over = true
	o.mu.Unlock()
	o.tasks.Wait()
	if !again {
		o.from.Close()
	}
}

// run has do ask the origin, on a goroutine of its own and for the hold time at most (B5), and tells done
// how it has ended. Locks may be held.
func (o *origin) run(do func(ctx context.Context) error, done func(b *outbox, err error)) {
	v := o.v
	o.mu.Lock()
	over := o.mu.over
	if !over {
		o.tasks.Add(1)
	}
	o.mu.Unlock()
	if over {
		v.later(func(b *outbox) { done(b, v.ended()) })
		return
	}
	go func() {
		defer o.tasks.Done()
		ctx, cancel := context.WithTimeout(v.ctx, v.hold())
		defer cancel()
		err := do(ctx)
		if ended := v.ended(); ended != nil {
			err = ended
		}
		v.later(func(b *outbox) { done(b, err) })
	}()
}

// away says why a request has failed that needed the origin.
func (o *origin) away(err error) error {
	if err == nil {
		return nil
	}
	return block.Wrap(block.Unavailable, err, "volume %s has not all its data yet, and the backup that it was made from does not give the rest", o.v.info.Name)
}

// read reads blocks of a group that is not placed.
func (o *origin) read(g block.PGIndex, first block.Index, to []byte, done func(b *outbox, err error)) {
	o.run(func(ctx context.Context) error {
		defer o.touch(g, first)
		return o.away(o.from.Read(ctx, g, first, to))
	}, done)
}

// through completes a read of the copies: what they lack comes from the origin. It stands between the
// read and who waits for it.
type through struct {
	*origin
	owner pieceOwner
	pg    block.PGIndex
	first block.Index
	to    []byte
	lacks []Stretch
}

// complete has a read be completed.
func (o *origin) complete(r *readOp) {
	t := &through{origin: o, owner: r.owner, pg: r.g.index, first: r.block, to: r.dst}
	known := r.runs
	r.owner, r.runs = t, func(runs []wire.Run) {
		if known != nil {
			known(runs)
		}
		if t.lacks = lacking(t.first, runs); mutant.On(mutant.OriginWins) {
			t.lacks = []Stretch{{t.first, r.count}}
		}
	}
}

// lacking are the blocks that a copy does not have, by its answer for those from first on.
func lacking(first block.Index, runs []wire.Run) (lacks []Stretch) {
	for _, r := range runs {
		if r.Kind != wire.RunData {
			if k := len(lacks) - 1; k >= 0 && lacks[k].end() == first {
				lacks[k].Count += r.Count
			} else {
				lacks = append(lacks, Stretch{first, r.Count})
			}
		}
		first += block.Index(r.Count)
	}
	return lacks
}

func (t *through) pieceDone(b *outbox, err error) {
	if err != nil || len(t.lacks) == 0 {
		t.owner.pieceDone(b, err)
		return
	}
	t.run(func(ctx context.Context) error {
		for _, s := range t.lacks {
			at := int(s.Block-t.first) * block.Size
			if err := t.from.Read(ctx, t.pg, s.Block, t.to[at:at+int(s.Count)*block.Size]); err != nil {
				return t.away(err)
			}
			t.touch(t.pg, s.Block)
		}
		return nil
	}, t.owner.pieceDone)
}

// clear zeroes a range, or gives it back (K16): where the origin has data zeroes are written, or, for a
// trim, nothing is done. All else is as for any volume.
func (o *origin) clear(off block.Offset, n block.ByteCount, typ wire.RecordType, edges bool, w Waiter) {
	o.run(func(ctx context.Context) (err error) {
		p := newParts(o.v, w)
		o.v.info.Geometry.Split(off, n, func(piece block.Piece) {
			if err == nil {
				err = o.clearPiece(ctx, p, piece, typ, edges)
			}
		})
		if waited := p.wait(); err == nil {
			err = waited
		}
		return err
	}, func(b *outbox, err error) { b.tell(w, err) })
}

func (o *origin) clearPiece(ctx context.Context, p *parts, piece block.Piece, typ wire.RecordType, edges bool) error {
	start := block.Offset(piece.PG) * block.Offset(o.v.info.Geometry.PGSize)
	err := o.each(ctx, piece, func(at, end block.ByteCount, has bool) {
		switch {
		case !has || mutant.On(mutant.HoleInOrigin):
			p.begin(func(h *Handle) { h.clearOwn(start+block.Offset(at), end-at, typ, edges, p) })
		case edges:
			for at < end {
				n := min(end-at, block.MaxRecordBytes)
				p.begin(func(h *Handle) { h.Write(start+block.Offset(at), p.zeroes(n), p) })
				at += n
			}
		}
	})
	if !edges {
		return nil // a trim need not be done
	}
	return err
}

// each gives visit the parts of a piece in turn, from and to places in its group, and whether the origin has
// data there.
func (o *origin) each(ctx context.Context, p block.Piece, visit func(at, end block.ByteCount, has bool)) error {
	at, end := p.Start, p.Start+p.Length
	first := block.Index(at / block.Size)
	all, err := o.from.Data(ctx, p.PG, first, block.Count((end+block.Size-1)/block.Size)-block.Count(first))
	if err != nil {
		return o.away(err)
	}
	for _, s := range all {
		from, until := max(at, block.ByteCount(s.Block)*block.Size), min(end, block.ByteCount(s.end())*block.Size)
		if from > at {
			visit(at, from, false)
		}
		visit(from, until, true)
		at = until
	}
	if end > at {
		visit(at, end, false)
	}
	return nil
}

// mapped is Handle.Map: where the copies lack something it tells what the origin has.
func (o *origin) mapped(off block.Offset, n block.ByteCount, set func([]Extent), w Waiter) {
	o.run(func(ctx context.Context) error {
		var own, all []Extent
		p := newParts(o.v, w)
		p.begin(func(h *Handle) { h.mapOwn(off, n, func(e []Extent) { own = e }, p) })
		err := p.wait()
		for _, e := range own {
			if err != nil || len(all) >= maxExtents {
				break
			}
			if e.Zero {
				var below []Extent
				below, err = o.below(ctx, off, e)
				all = append(all, below...)
			} else {
				all = append(all, e)
			}
			off += block.Offset(e.Length)
		}
		if err == nil {
			set(all)
		}
		return err
	}, func(b *outbox, err error) { b.tell(w, err) })
}

// maxExtents bounds one answer about a volume that takes its data over still.
const maxExtents = 4096

// below is what the origin has in an extent that the copies lack.
func (o *origin) below(ctx context.Context, off block.Offset, e Extent) (all []Extent, err error) {
	o.v.info.Geometry.Split(off, e.Length, func(p block.Piece) {
		if err == nil {
			err = o.each(ctx, p, func(at, end block.ByteCount, has bool) {
				all = append(all, Extent{Length: end - at, Hole: !has && e.Hole, Zero: !has})
			})
		}
	})
	return all, err
}
