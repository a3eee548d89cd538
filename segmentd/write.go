package segmentd

import (
	"errors"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/segmentd/segment"
	"github.com/sextantdisk/sextant/wire"
)

func (c *conn) handleWrite(h wire.Header, meta []byte) error {
	f := c.round.newFrame(h.PayloadLen)
	if err := c.r.Payload(bufferBytes(f.payload)); err != nil {
		return err
	}
	return c.admitWrite(h.Tag, meta, f)
}

// admitWrite admits a WRITE whose payload is in f, enqueues its records in the log, and schedules an ack.
func (c *conn) admitWrite(tag wire.Tag, meta []byte, f *frame) error {
	f.tag = tag
	if err := f.write.Decode(meta, bufferBytes(f.payload)); err != nil {
		return err
	}
	w := &f.write
	if err := c.authorizeWrite(w.Records); err != nil {
		c.refuse(tag, err)
		return nil
	}
	rep, ok := c.s.segments.find(w.Segment)
	if !ok {
		c.refuseNotFound(tag, &w.Identity)
		return nil
	}
	if err := c.convert(f); err != nil {
		c.s.counters.CorruptOnArrival.Add(1)
		c.log.Error("records failed their checksum on arrival", "segment", w.Segment, "err", err)
		c.refuse(tag, err)
		return nil
	}
	f.replica = rep
	rep.mu.Lock()
	v := segment.Verdict{Refuse: rep.mu.core.Hears(&w.Identity, c.serial)}
	if v.Refuse == nil {
		v = rep.mu.core.Admit(&w.Identity)
	}
	if v.Refuse == nil {
		f.ticket = rep.enqueueLocked(ops(rep, v, f.recs))
	}
	rep.mu.Unlock()
	if v.Refuse != nil {
		c.refuseWith(tag, v.Refuse)
		return nil
	}
	c.round.scheduleAck(pendingAck{rep, tag, w.Epoch, w.Progress})
	return nil
}

// convert verifies the checksums of the frame's records (B3), and converts them into f.recs.
func (c *conn) convert(f *frame) error {
	f.recs = f.recs[:0]
	for i := range f.write.Records {
		r := &f.write.Records[i]
		if err := r.Verify(); err != nil {
			return block.Wrap(block.Corrupt, err, "record %v", r.LSN)
		}
		f.recs = append(f.recs, logRecord(r))
	}
	return nil
}

var recordTypes = [...]logstore.RecordType{
	wire.RecordWrite: logstore.TypeWrite,
	wire.RecordZero:  logstore.TypeZero,
	wire.RecordTrim:  logstore.TypeTrim,
	wire.RecordOpen:  logstore.TypeEpochOpen,
}

func logRecord(r *wire.Record) logstore.Record {
	return logstore.Record{
		Type: recordTypes[r.Type], LSN: r.LSN, Prev: r.Prev,
		Block: r.Block, Count: r.Count, Sums: r.Sums, Seals: r.Seals, Payload: r.Payload,
	}
}

// ops returns the log operations for one message, in order. A new fencing epoch is logged before
// everything that is done under it (R2).
func ops(h *replica, v segment.Verdict, recs []logstore.Record) []logstore.Op {
	steps := make([]logstore.Op, 0, 3)
	if v.Promise != 0 {
		steps = append(steps, logstore.Op{Segment: h.log, Promise: v.Promise})
	}
	if v.Meta != nil {
		steps = append(steps, logstore.Op{Segment: h.log, Config: v.Meta.Encode()})
	}
	if len(recs) > 0 {
		steps = append(steps, logstore.Op{Segment: h.log, Records: recs})
	}
	return steps
}

// handleJoin fences earlier writers (protocol §2.5 step 2). The new epoch is enqueued in the log
// after everything admitted before it, and the reply is sent once that epoch is durable.
func (c *conn) handleJoin(h wire.Header, meta []byte) error {
	var m wire.Join
	if err := decodePlain(h, meta, m.Decode); err != nil {
		return err
	}
	rep, ok := c.s.segments.find(m.Segment)
	if !ok {
		c.handleCreate(h.Tag, &m)
		return nil
	}
	c.admitPlain(c.round, rep, h.Tag, &m.Identity, m.Progress, true)
	return nil
}

// handlePing replies with the segment's position.
func (c *conn) handlePing(h wire.Header, meta []byte) error {
	var m wire.Ping
	if err := decodePlain(h, meta, m.Decode); err != nil {
		return err
	}
	rep, ok := c.s.segments.find(m.Segment)
	if !ok {
		c.refuseNotFound(h.Tag, &m.Identity)
		return nil
	}
	c.admitPlain(c.round, rep, h.Tag, &m.Identity, m.Progress, false)
	return nil
}

// admitPlain handles a PING, or a JOIN if joins is set. It adds the reply to r, a batch of replies
// that is sent only once the message's volume epoch is durable on this segment.
func (c *conn) admitPlain(r *round, rep *replica, tag wire.Tag, id *wire.Identity, p wire.Progress, joins bool) {
	rep.mu.Lock()
	v := segment.Verdict{Refuse: rep.mu.core.Hears(id, c.serial)}
	if v.Refuse == nil {
		v = rep.mu.core.AdmitBare(id, rep.log.State().Promised)
	}
	if v.Refuse == nil {
		if joins {
			rep.mu.core.Joined(c.serial)
		}
		if steps := ops(rep, v, nil); len(steps) > 0 {
			f := r.newFrame(0)
			f.tag, f.replica, f.ticket = tag, rep, rep.enqueueLocked(steps)
		}
	}
	rep.mu.Unlock()
	if v.Refuse != nil {
		c.countRefusal(v.Refuse)
		r.send(v.Refuse.Append(r.head[:0], tag))
		return
	}
	r.scheduleAck(pendingAck{rep, tag, id.Epoch, p})
}

// handleMend repairs damaged blocks with the good data that a gateway sent in a MEND message (S2).
// If the message has no LSN, the data could be an outdated version (L8). It is then ignored, and
// the segment only verifies its own blocks.
func (c *conn) handleMend(h wire.Header, meta []byte) error {
	f := c.round.newFrame(h.PayloadLen)
	var m wire.Mend
	if err := m.Decode(meta, h.Type, h.PayloadLen); err != nil {
		return err
	}
	payload := f.payload.Bytes()
	if err := c.r.Payload(payload); err != nil {
		return err
	}
	rep := c.admit(h.Tag, &m.Identity, (*segment.Core).AdmitJoined)
	if rep == nil {
		return nil
	}
	if err := wire.VerifyBlocks(payload, m.Sums); err != nil {
		c.refuse(h.Tag, err)
		return nil
	}
	for i := range m.Count {
		if m.At == 0 {
			_ = rep.log.Verify(m.Block + block.Index(i)) // damage wakes the scrubber, which asks the peers
			continue
		}
		var seal block.CipherMeta
		if len(m.Seals) > 0 {
			seal = m.Seals[i]
		}
		err := rep.log.RepairAt(m.At, m.Block+block.Index(i), payload[int(i)*block.Size:(int(i)+1)*block.Size], seal)
		// Mismatch or NotFound: the block was overwritten or trimmed, and needs no repair.
		if err != nil && !errors.Is(err, block.Mismatch) && !errors.Is(err, block.NotFound) {
			c.refuse(h.Tag, err)
			return nil
		}
		if err == nil {
			c.s.counters.Mended.Add(1)
			c.log.Info("repaired a damaged block", "segment", m.Segment, "block", m.Block+block.Index(i))
		}
	}
	c.send(rep.appendAck(c.head[:0], c.level, h.Tag, m.Epoch, 0), nil, nil)
	return nil
}

func decodePlain(h wire.Header, meta []byte, decode func([]byte) error) error {
	if h.PayloadLen != 0 {
		return block.Errorf(block.Invalid, "%v frame must have no payload, but has %d bytes", h.Type, h.PayloadLen)
	}
	return decode(meta)
}
