package wire

import (
	"encoding/binary"

	"github.com/sextantdisk/sextant/internal/block"
)

// Write carries records for one segment in chain order (rule R5). RECORDS, the reply to FETCH, has
// the same layout with a zero Progress.
//
//	 0 64  identity
//	64 24  progress
//	88  2  records    1 to MaxRecords (RECORDS: 0 to MaxRecords)
//	90  .  the records; their payloads follow as the frame's payload
type Write struct {
	Identity
	Progress
	Records []Record
}

// Append adds the frame's header and meta part to b. The caller must send the payloads of the
// records right after it, in order. typ is TypeWrite or TypeRecords.
func (m *Write) Append(b []byte, typ Type, tag Tag) []byte {
	var batch Batch
	for i := range m.Records {
		batch.Add(&m.Records[i])
	}
	return batch.Append(b, typ, tag, &m.Identity, &m.Progress)
}

// Batch is a sequence of records that is encoded once and sent to several segments. The frames
// differ only in their identity.
type Batch struct {
	meta    []byte
	records int
	payload int
}

// Reset empties the batch and keeps its memory.
func (t *Batch) Reset() { t.meta, t.records, t.payload = t.meta[:0], 0, 0 }

// Add encodes a record at the end of the batch. The caller must check Room first.
func (t *Batch) Add(r *Record) {
	t.meta = r.append(t.meta)
	t.records++
	t.payload += len(r.Payload)
}

// Append adds the header and meta part of a frame with the batch's records to b. The caller must
// send their payloads right after it, in order.
func (t *Batch) Append(b []byte, typ Type, tag Tag, id *Identity, p *Progress) []byte {
	start := len(b)
	b = appendHeader(b, typ, tag)
	b = id.append(b)
	b = p.append(b)
	b = binary.LittleEndian.AppendUint16(b, uint16(t.records))
	b = append(b, t.meta...)
	return finish(b, start, t.payload)
}

// Decode reads the meta part of a frame. The records' payloads point into payload. Decode reuses
// the record slices in m. Error kind: Invalid.
func (m *Write) Decode(meta, payload []byte) error {
	d := decoder{b: meta}
	m.Identity.decode(&d)
	m.Progress.decode(&d)
	n := int(d.u16())
	if n > MaxRecords {
		d.fail("%d records in one frame, at most %d are allowed", n, MaxRecords)
	}
	if d.err == nil && n*recordSize > len(d.b) {
		d.fail("frame announces %d records, but has only %d bytes left", n, len(d.b))
	}
	if d.err != nil {
		return d.err
	}
	if cap(m.Records) < n {
		m.Records = append(m.Records[:cap(m.Records)], make([]Record, n-cap(m.Records))...)
	}
	m.Records = m.Records[:n]
	for i := range m.Records {
		r := &m.Records[i]
		r.Payload, r.Sums, r.Seals = nil, r.Sums[:0], r.Seals[:0]
		r.decode(&d, &payload)
		if d.err != nil {
			return d.err
		}
	}
	if len(payload) > 0 {
		d.fail("%d bytes of payload belong to no record", len(payload))
	}
	return d.end()
}

// Room reports whether r fits in a frame that already holds n records, which take meta bytes of the
// meta part and payload bytes of the payload.
func Room(n, meta, payload int, r *Record) bool {
	const fixed = identitySize + 24 + 2
	return n < MaxRecords &&
		fixed+meta+r.MetaSize() <= MaxMeta &&
		payload+len(r.Payload) <= MaxPayload
}

// Mend repairs blocks that are damaged in the segment, with good data from another copy (B3, S2). The
// segment accepts a block only if its damaged version was the current one at LSN At (L8).
//
//	 0 64  identity
//	64  4  block
//	68  4  blocks
//	72     sums; the blocks follow as payload
//	       sealed: a seal for each block
//	    8  at       omitted if zero
type Mend struct {
	Identity
	Block block.Index
	Count block.Count
	Sums  []block.Sum
	Seals []block.CipherMeta // empty if the volume is not encrypted
	// At is the LSN as of which the good blocks were read. The daemon must support VersionsLevel.
	// If At is zero, the segment only verifies its own blocks, and repairs them from its peers.
	At block.LSN
}

// Append adds the frame's header and meta part to b. The caller must send Count payload blocks
// right after it.
func (m *Mend) Append(b []byte, tag Tag) []byte {
	start, typ := len(b), TypeMend
	if len(m.Seals) > 0 {
		typ = TypeSealedMend
	}
	b = appendHeader(b, typ, tag)
	b = m.Identity.append(b)
	b = binary.LittleEndian.AppendUint32(b, uint32(m.Block))
	b = binary.LittleEndian.AppendUint32(b, uint32(m.Count))
	b = appendSeals(appendSums(b, m.Sums), m.Seals)
	if m.At != 0 {
		b = binary.LittleEndian.AppendUint64(b, uint64(m.At))
	}
	return finish(b, start, int(m.Count)*block.Size)
}

// Decode reads the meta part of a frame with payloadLen bytes of payload.
// Error kind: Invalid.
func (m *Mend) Decode(meta []byte, typ Type, payloadLen int) error {
	d := decoder{b: meta}
	m.Identity.decode(&d)
	m.Block = block.Index(d.u32())
	m.Count = block.Count(d.u32())
	if d.err == nil && (m.Count == 0 || m.Count > block.MaxRecordBlocks || int(m.Count)*block.Size != payloadLen ||
		uint64(m.Block)+uint64(m.Count) > 1<<32) {
		d.fail("invalid range of %d blocks at block %d, or it does not match the %d bytes of payload", m.Count, m.Block, payloadLen)
	}
	if d.err == nil {
		m.Sums, m.Seals = d.sums(m.Sums[:0], int(m.Count)), m.Seals[:0]
		if typ == TypeSealedMend {
			m.Seals = d.seals(m.Seals, int(m.Count))
		}
	}
	if m.At = 0; d.err == nil && len(d.b) > 0 {
		if m.At = block.LSN(d.u64()); d.err == nil && m.At == 0 {
			d.fail("the LSN to read at must not be zero")
		}
	}
	return d.end()
}
