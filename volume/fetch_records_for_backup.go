package volume

import (
	"context"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// donor connects to a segment that has every record up to upTo. The backup uses it to fetch records
// that are no longer in the gateway's memory, like a segment that catches up (R20, R21). Error kinds:
// Unavailable.
func (t *Tap) donor(ctx context.Context, i block.PGIndex, upTo block.LSN) (*wireclient.Conn, error) {
	g := t.v.groups.get(i)
	if g == nil {
		return nil, block.Errorf(block.NotFound, "volume %s has no group %v", t.v.info.Name, i)
	}
	g.mu.Lock()
	r := g.membership.Load()
	var has []quorum.Member
	for m, l := range r.links {
		if l != nil && g.mu.machine.Serves(quorum.Member(m), upTo) && !g.mu.machine.Member(quorum.Member(m)).Damaged {
			has = append(has, quorum.Member(m))
		}
	}
	g.mu.Unlock()
	err := block.Errorf(block.Unavailable, "volume %s, group %v: no complete copy can be reached", t.v.info.Name, i)
	for k := range has {
		m := has[(k+int(g.readCount.Load()))%len(has)]
		nc, read, failed := r.links[m].dial(ctx, wire.ForPeers)
		if failed != nil {
			err = failed
			continue
		}
		return wireclient.NewConn(ctx, nc, read, g.identity(r.members[m].ID), t.v.cfg.Pool.cfg.Clock), nil
	}
	return nil, err
}

// Fetch reads a group's committed records in (after, upTo] from a segment's log. It passes them
// page by page to visit, which must release each page. Error kinds: NotFound or Corrupt (the log
// does not reach back that far); Mismatch (the group has no such record); Unavailable.
func (t *Tap) Fetch(ctx context.Context, i block.PGIndex, after, upTo block.LSN, visit func(Records) error) error {
	d, err := t.donor(ctx, i, upTo)
	if err != nil {
		return err
	}
	defer d.Close()
	for after < upTo {
		meta, payload, err := d.Exchange((&wire.Fetch{Identity: d.Ident, After: after, UpTo: upTo}).Append(nil, 1), wire.TypeRecords)
		if err != nil {
			return err
		}
		page := Records{After: after}
		var data []byte
		if payload != nil {
			page.buffers, data = []*slab.Buffer{payload}, payload.Bytes()
		}
		var m wire.Write
		err = m.Decode(meta, data)
		for k := range m.Records {
			if err == nil {
				err = m.Records[k].Verify()
			}
		}
		switch {
		case err != nil:
		case len(m.Records) == 0 || m.Records[0].Prev > after:
			err = block.Errorf(block.NotFound, "the segment's log does not have the record that follows %v", after)
		case m.Records[0].Prev < after:
			err = block.Errorf(block.Mismatch, "record %v is not in this group's history, where record %v follows record %v", after, m.Records[0].LSN, m.Records[0].Prev)
		}
		if err != nil {
			page.Release()
			return err
		}
		page.All, page.UpTo = m.Records, m.Records[len(m.Records)-1].LSN
		after = page.UpTo
		if err := visit(page); err != nil {
			return err
		}
	}
	return nil
}

// Changed returns the index leaves (ranges of wire.LeafBlocks blocks) of a group that changed after
// an LSN, and the LSN up to which the list is complete. Each leaf is identified by its first block.
// Error kind: Unavailable.
func (t *Tap) Changed(ctx context.Context, i block.PGIndex, after block.LSN) (leaves []block.Index, upTo block.LSN, err error) {
	d, err := t.donor(ctx, i, 0)
	if err != nil {
		return nil, 0, err
	}
	defer d.Close()
	upTo = ^block.LSN(0)
	for next := block.Index(0); ; {
		meta, payload, err := d.Exchange((&wire.Leaves{Identity: d.Ident, After: after, Block: next}).Append(nil, 1), wire.TypeMarks)
		if err != nil {
			return nil, 0, err
		}
		releaseBuffer(payload)
		var m wire.Marks
		if err := m.Decode(meta); err != nil {
			return nil, 0, err
		}
		upTo = min(upTo, m.Cut)
		for _, k := range m.Marks {
			leaves = append(leaves, k.Block)
			next = k.Block + block.Index(wire.LeafBlocks)
		}
		if len(m.Marks) < wire.MaxMarks {
			return leaves, upTo, nil
		}
	}
}

// readResult receives the result of a read for the backup.
type readResult chan error

func (r readResult) pieceDone(_ *outbox, err error) { r <- err }

// Read reads up to block.MaxRecordBlocks of a group, and returns the LSN as of which they were
// read. A group that has no segments yet is read from the volume's origin (the restore point that
// it was created from), and the LSN is then 0. Error kinds: the same as for a client's read;
// Unavailable if there is neither a group nor an origin.
func (t *Tap) Read(i block.PGIndex, first block.Index, data []byte) (at block.LSN, err error) {
	l := t.v.currentOrigin()
	g := t.v.groups.get(i)
	done := make(readResult, 1)
	if g == nil {
		if l == nil {
			return 0, block.Errorf(block.Unavailable, "volume %s has no group %v", t.v.info.Name, i)
		}
		l.read(i, first, data, done.pieceDone)
		return 0, <-done
	}
	o := &readOp{g: g, owner: done, block: first, count: block.Count(len(data) / block.Size), dst: data, began: t.v.now()}
	o.point = &at
	if l != nil {
		l.fillGaps(o)
	}
	var b outbox
	o.begin(&b)
	b.run()
	err = <-done
	return at, err
}

// Seal encrypts blocks of a group in place, in the form that segments store, and returns their
// cipher metadata. It returns no cipher metadata if the volume is not encrypted. Error kind:
// Closed.
func (t *Tap) Seal(i block.PGIndex, first block.Index, blocks []byte) ([]block.CipherMeta, error) {
	metas := t.v.encryptor.encrypt(i, first, blocks)
	if t.v.encryptor != nil && len(metas) != len(blocks)/block.Size {
		return nil, block.Errorf(block.Closed, "volume %s can no longer encrypt data", t.v.info.Name)
	}
	return metas, nil
}

// Keys returns the wrapped keys for all of the volume's data, or nil if it is not encrypted.
func (t *Tap) Keys() *metadata.Keys {
	if t.v.encryptor == nil {
		return nil
	}
	return t.v.encryptor.wrapped.Load()
}
