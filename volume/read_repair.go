package volume

import (
	"slices"

	"github.com/sextantdisk/sextant/internal/batchwriter"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// readRepair holds the unmodified reply of a good copy, for repairing members whose copy is damaged
// (B3, S2, E6). It covers the whole read, because a member reports only its first damaged block.
// The member then rewrites the blocks that are damaged.
type readRepair struct {
	o          *readOp
	damaged    quorum.Votes
	runs       []wire.Run
	sums       []block.Sum
	cipherMeta []block.CipherMeta
	data       *slab.Buffer // the blocks that have data, without holes and zeroes
}

// newRepair copies a reply before it is decrypted and unpacked. It returns nil if no member needs
// repair.
func (o *readOp) newRepair(d *wire.Data, data []byte) *readRepair {
	o.mu.Lock()
	damaged := o.mu.corrupt
	o.mu.Unlock()
	if damaged == 0 || len(data) == 0 {
		return nil
	}
	c := &readRepair{o: o, damaged: damaged, runs: slices.Clone(d.Runs), sums: slices.Clone(d.Sums), cipherMeta: slices.Clone(d.Seals),
		data: slab.Get(len(data))}
	copy(c.data.Bytes(), data)
	return c
}

func (r *readRepair) release() {
	if r != nil {
		r.data.Release()
	}
}

func (r *readRepair) send(b *outbox) {
	if r == nil {
		return
	}
	for m := range r.o.membership.links {
		if r.damaged.Has(quorum.Member(m)) {
			r.sendTo(b, quorum.Member(m))
		}
	}
}

// sendTo sends the data to member m, one MEND (repair message) per range of data blocks. A daemon
// that is too old to check which version of a block it receives (L8) is sent nothing, and repairs
// the block from its peers.
func (r *readRepair) sendTo(b *outbox, m quorum.Member) {
	l, first, at := r.o.membership.links[m], r.o.block, 0
	if wire.Level(l.level.Load()) < wire.VersionsLevel {
		return
	}
	for _, run := range r.runs {
		if run.Kind == wire.RunData {
			n := int(run.Count)
			op := &repairOp{g: r.o.g, segment: r.o.membership.members[m].ID, at: r.o.at, block: first,
				sums: r.sums[at:][:n], good: r.data.Bytes()[at*block.Size:][:n*block.Size], buf: r.data}
			if len(r.cipherMeta) > 0 {
				op.cipherMeta = r.cipherMeta[at:][:n]
			}
			if l.reads.submit(op, op.encode) {
				b.link(l)
			}
			at += n
		}
		first += block.Index(run.Count)
	}
}

// repairOp sends good data to a segment whose copy is damaged. No caller waits for it. If it fails,
// the next read tries again.
type repairOp struct {
	g          *group
	segment    block.SegmentID
	at         block.LSN // the read point
	block      block.Index
	sums       []block.Sum
	cipherMeta []block.CipherMeta
	good       []byte
	buf        *slab.Buffer // backs good
}

func (o *repairOp) encode(tag wire.Tag) []batchwriter.Piece {
	m := wire.Mend{Identity: o.g.identity(o.segment), Block: o.block, Count: block.Count(len(o.sums)), Sums: o.sums, Seals: o.cipherMeta, At: o.at}
	return []batchwriter.Piece{{Head: m.Append(nil, tag)}, {Body: o.good, Owner: o.buf.Retain()}}
}

func (o *repairOp) claim() bool { return true }
func (o *repairOp) unclaim()    {}

func (o *repairOp) data(*outbox, *link, wire.Type, *wire.Data, *wire.Reader) error {
	o.g.v.counters.Mended.Add(1)
	return nil
}

func (o *repairOp) failed(_ *outbox, l *link, err error, _ *wire.Refuse) {
	o.g.v.cfg.Pool.cfg.Logger.Warn("cannot repair damaged blocks", "node", string(l.node), "segment", o.segment, "err", err)
}

func (o *repairOp) skipped(*outbox, *link) {}

func (o *repairOp) overdue(*outbox, *link) {}
