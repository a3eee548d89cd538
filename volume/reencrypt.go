package volume

import (
	"errors"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/volume/rmw"
	"github.com/sextantdisk/sextant/wire"
)

// If a key rotation asks for a rewrite, the gateway slowly re-encrypts old data with the newest
// data key, from the start of the volume to its end, and then scans the whole volume again. Once a
// scan finds no old data, the metadata service can drop the other keys (E8).

const (
	// reencryptBlocks is the number of blocks that are read and written together. Encrypting them
	// under the group's lock takes less than 0.1 ms.
	reencryptBlocks block.Count = 64
	// reencryptReportInterval is how often progress is reported to the metadata service.
	// reencryptRetry is the delay after an error.
	reencryptReportInterval = reencryptRetry
	reencryptRetry          = 10 * time.Second
)

// reencryptIdleRatio is the ratio of idle time to working time, which leaves the disks to other
// work. Tests lower it.
var reencryptIdleRatio pg.Time = 9

type reencryptor struct {
	*Volume
	enc *encryptor
}

func (r *reencryptor) run() {
	for {
		select {
		case <-r.ctx.Done():
			return
		case <-r.enc.keysChanged:
		}
		for r.ctx.Err() == nil {
			err := r.reencryptAll()
			if err == nil || errors.Is(err, block.Stale) { // newer keys exist, so keysChanged is or will be signaled
				break
			}
			if r.ctx.Err() == nil {
				r.log.Warn("cannot re-encrypt old data with the newest data key; retrying", "err", err)
				r.sleep(reencryptRetry)
			}
		}
	}
}

// reencryptAll runs until no data needs an old key. Error kinds: Stale (there are newer keys), or
// any error of a read or write.
func (r *reencryptor) reencryptAll() error {
	k := r.enc.wrapped.Load()
	if !k.Rewrite {
		return nil
	}
	if o := r.currentOrigin(); o != nil {
		select {
		case <-r.ctx.Done():
			return r.ended()
		case <-o.filled:
		}
	}
	for from := block.ByteCount(r.enc.rewritten.Load()); ; from = 0 {
		found, err := r.pass(k.Newest(), from)
		if err != nil {
			return err
		}
		if !found && from == 0 || mutant.On(mutant.DeleteKeyInUse) {
			r.log.Info("all data is encrypted with the newest data key", "data_key", uint32(k.Newest()))
			return r.cfg.Metadata.NoteRewritten(r.ctx, r.info.ID, r.epoch, k.Newest(), r.Size(), true)
		}
	}
}

// pass re-encrypts the old data from the given offset on, and reports whether it found any.
func (r *reencryptor) pass(key block.KeyNumber, from block.ByteCount) (found bool, err error) {
	size, lastReport := r.info.Geometry.PGSize, r.now()
	note := func(upTo block.ByteCount) error {
		lastReport = r.now()
		return r.cfg.Metadata.NoteRewritten(r.ctx, r.info.ID, r.epoch, key, upTo, false)
	}
	for i := block.PGIndex(from / size); block.ByteCount(i)*size < r.Size(); i++ {
		g := r.groups.get(i)
		if g == nil {
			continue
		}
		data, err := r.blockRanges(i, false)
		if err != nil {
			return found, err
		}
		start := block.ByteCount(i) * size
		for _, s := range data {
			for at := s.Block; at < s.end(); at += block.Index(reencryptBlocks) {
				here := start + block.ByteCount(at)*block.Size
				if here < from {
					continue
				}
				old, err := r.reencryptRange(g, at, min(reencryptBlocks, block.Count(s.end()-at)))
				found = found || old
				if err == nil && r.now()-lastReport > reencryptReportInterval {
					err = note(here)
				}
				if err != nil {
					return found, err
				}
			}
		}
	}
	return found, note(r.Size())
}

// reencryptRange re-encrypts the blocks in a range that have an old key, and then pauses.
func (r *reencryptor) reencryptRange(g *group, first block.Index, n block.Count) (old bool, err error) {
	for r.lowOnSpace.Load() && r.ctx.Err() == nil {
		r.sleep(reencryptRetry)
	}
	began, results := r.now(), make(chanWaiter, 1)
	a := newRewriteOp(g, r.newWriteOp(results, 0), first, n, false)
	var b outbox
	g.beginRMW(&b, &a.Item)
	b.run()
	if err := <-results; err != nil {
		return false, err
	}
	r.sleep(reencryptIdleRatio * (r.now() - began))
	return a.wrote, nil
}

// rewriteOp rewrites a range of blocks with their current contents. It is a read-modify-write that
// modifies nothing (B1).
type rewriteOp struct {
	rmw.Item
	g          *group
	op         *writeOp
	all        bool         // if false, only blocks with an old data key are rewritten
	buf        *slab.Buffer // the blocks; nil until they are read
	runs       []wire.Run
	cipherMeta []block.CipherMeta // nonces and tags of the blocks that have data
	wrote      bool
}

func newRewriteOp(g *group, op *writeOp, first block.Index, n block.Count, all bool) *rewriteOp {
	a := &rewriteOp{g: g, op: op, all: all}
	a.Item = rmw.Item{Block: first, Count: n, Owner: a}
	return a
}

func (w *rewriteOp) read() *readOp {
	w.buf = slab.Get(int(w.Count) * block.Size)
	r := &readOp{g: w.g, owner: w, block: w.Block, count: w.Count, dst: w.buf.Bytes(), began: w.Began, cipherMeta: &w.cipherMeta}
	r.runs = func(runs []wire.Run) { w.runs = append(w.runs[:0], runs...) }
	return r
}

func (w *rewriteOp) pieceDone(_ *outbox, err error) { w.g.readDone(&w.Item, err) }

func (w *rewriteOp) resumeLocked(b *outbox, err error) {
	if err == nil {
		w.writeLocked(b)
	}
	w.end(b, err)
}

// writeLocked issues records for the blocks that need rewriting.
func (w *rewriteOp) writeLocked(b *outbox) {
	cipher, metas, at := w.g.v.encryptor.cipher.Load(), w.cipherMeta, 0
	for _, r := range w.runs {
		n := int(r.Count)
		if r.Kind == wire.RunData {
			for from := 0; from < n; from++ {
				to := from
				for to < n && (w.all || !cipher.Newest(&metas[to])) {
					to++
				}
				if to > from {
					w.recordLocked(b, at+from, to-from)
				}
				from = to
			}
			metas = metas[n:]
		}
		at += n
	}
}

func (w *rewriteOp) recordLocked(b *outbox, at, n int) {
	w.wrote = true
	w.op.left.Add(1)
	first, count, data := w.Block+block.Index(at), block.Count(n), w.buf.Bytes()[at*block.Size:][:n*block.Size]
	w.g.recordLocked(b, w.op, change{
		typ: wire.RecordWrite, block: first, count: count, data: data, cipherMeta: w.g.v.encryptor.encrypt(w.g.index, first, data),
		buf: w.buf, checked: true, overwrites: w.g.fitsLocked([]wire.Run{{Count: count, Kind: wire.RunData}}, count),
	})
}

func (w *rewriteOp) end(b *outbox, err error) {
	w.op.pieceDone(b, err)
	releaseBuffer(w.buf)
	w.buf = nil
}
