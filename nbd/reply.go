package nbd

import (
	"encoding/binary"
	"fmt"

	"github.com/sextantdisk/sextant/internal/batchwriter"
	"github.com/sextantdisk/sextant/internal/block"
)

const (
	// holeMin is the shortest run of zeroes that is sent as a hole.
	holeMin = 4096
	// holesMax bounds the holes in one reply; further zeroes are sent as
	// data.
	holesMax = 32
	// extentsMax limits the extents in one block status reply. The client asks again from where the
	// reply ends (rule 32).
	extentsMax = 8192
)

// reply queues the reply to t, and passes ownership of t to the write queue. Errors from Queue are
// ignored: they mean that the connection has ended, which the reader also detects.
func (c *conn) reply(t *task, e Errno, cause error) {
	switch {
	case t.req.Op == OpRead && e == OK:
		c.replyData(t)
	case t.req.Op == OpBlockStatus && e == OK:
		c.replyStatus(t)
	case c.structured && (t.req.Op == OpRead || t.req.Op == OpBlockStatus):
		c.replyError(t, e, cause)
	default:
		t.dropData()
		c.replySimple(t, e, nil)
	}
}

// replySimple queues a simple reply. Only a successful read may have data (rule 28).
func (c *conn) replySimple(t *task, e Errno, data []byte) {
	var head [simpleReplyBytes]byte
	putSimpleReply(&head, t.cookie, e)
	_ = c.w.Queue(head[:], data, t)
}

func (c *conn) replyData(t *task) {
	var data []byte
	if t.req.Data != nil {
		data = t.req.Data.Bytes()
	}
	if len(t.req.Extents) > 0 && data != nil {
		t.findHoles(data, c.structured && t.flags&cmdFlagDF == 0)
		if len(t.holes) > 0 {
			c.replySparse(t, data)
			return
		}
	}
	if !c.structured {
		c.replySimple(t, OK, data)
		return
	}
	var scratch [dataChunkBytes]byte
	head := scratch[:0]
	if len(data) == 0 { // a data chunk must not be empty (rule 29)
		head = appendChunk(head, chunkFlagDone, chunkNone, t.cookie, 0)
	} else {
		head = appendChunk(head, chunkFlagDone, chunkOffsetData, t.cookie, 8+len(data))
		head = binary.BigEndian.AppendUint64(head, uint64(t.req.Offset))
	}
	_ = c.w.Queue(head, data, t)
}

type byteRange struct{ start, end int }

// findHoles stores in t.holes the zero ranges of a read that are long enough to send as NBD hole
// chunks, merged and in order. It writes zeroes to data for the other zero ranges, or for all of
// them if wanted is false (for simple replies or the DF flag, rule 31).
func (t *task) findHoles(data []byte, wanted bool) {
	t.holes = t.holes[:0]
	pos := 0
	zero := byteRange{}
	flush := func() {
		if wanted && zero.end-zero.start >= holeMin && len(t.holes) < holesMax {
			t.holes = append(t.holes, zero)
		} else {
			clear(data[zero.start:zero.end])
		}
	}
	for _, x := range t.req.Extents {
		end := pos + int(min(x.Length, block.ByteCount(len(data)-pos)))
		if x.Zero {
			if zero.end != pos {
				flush()
				zero = byteRange{start: pos}
			}
			zero.end = end
		}
		pos = end
	}
	flush()
}

// replySparse queues a read's data as data and hole chunks, and marks the last chunk as final (rule
// 29).
func (c *conn) replySparse(t *task, data []byte) {
	most := 2*len(t.holes) + 1
	if cap(t.head) < most*holeChunkBytes {
		t.head = make([]byte, 0, most*holeChunkBytes) // so that the appends below do not reallocate
	}
	t.head, t.pieces = t.head[:0], t.pieces[:0]
	pos := 0
	for _, hole := range t.holes {
		if pos < hole.start {
			t.addDataChunk(data, byteRange{pos, hole.start})
		}
		t.addHoleChunk(hole, hole.end == len(data))
		pos = hole.end
	}
	if pos < len(data) {
		t.addDataChunk(data, byteRange{pos, len(data)})
	}
	t.pieces[len(t.pieces)-1].Owner = t
	_ = c.w.QueueAll(t.pieces)
}

func doneFlag(last bool) uint16 {
	if last {
		return chunkFlagDone
	}
	return 0
}

func (t *task) addDataChunk(data []byte, r byteRange) {
	at := len(t.head)
	t.head = appendChunk(t.head, doneFlag(r.end == len(data)), chunkOffsetData, t.cookie, 8+r.end-r.start)
	t.head = binary.BigEndian.AppendUint64(t.head, uint64(t.req.Offset)+uint64(r.start))
	t.pieces = append(t.pieces, batchwriter.Piece{Head: t.head[at:], Body: data[r.start:r.end]})
}

func (t *task) addHoleChunk(r byteRange, last bool) {
	at := len(t.head)
	t.head = appendChunk(t.head, doneFlag(last), chunkOffsetHole, t.cookie, 12)
	t.head = binary.BigEndian.AppendUint64(t.head, uint64(t.req.Offset)+uint64(r.start))
	t.head = binary.BigEndian.AppendUint32(t.head, uint32(r.end-r.start))
	t.pieces = append(t.pieces, batchwriter.Piece{Head: t.head[at:]})
}

// replyStatus queues a block status reply as one chunk, for the only context. It merges adjacent
// extents of the same kind, and reports nothing beyond the request. With NBD_CMD_FLAG_REQ_ONE it
// sends only the first extent (rule 32).
func (c *conn) replyStatus(t *task) {
	const fixed = chunkBytes + 4
	limit := extentsMax
	if t.flags&cmdFlagReqOne != 0 {
		limit = 1
	}
	p := append(t.head[:0], make([]byte, fixed)...)
	left := t.req.Length
	lastFlags := ^uint32(0)
	count := 0
	for _, x := range t.req.Extents {
		n := min(x.Length, left)
		if n == 0 {
			continue
		}
		flags := statusFlags(x)
		if flags == lastFlags {
			at := len(p) - extentBytes
			binary.BigEndian.PutUint32(p[at:], binary.BigEndian.Uint32(p[at:])+uint32(n))
		} else {
			if count == limit {
				break
			}
			count++
			p = appendExtent(p, n, flags)
			lastFlags = flags
		}
		left -= n
	}
	if count == 0 { // the device returned no extents, so report everything as data
		p = appendExtent(p, left, 0)
	}
	appendChunk(p[:0], chunkFlagDone, chunkBlockStatus, t.cookie, len(p)-chunkBytes)
	binary.BigEndian.PutUint32(p[chunkBytes:], allocationID)
	t.head = p
	_ = c.w.Queue(p, nil, t)
}

func appendExtent(p []byte, n block.ByteCount, flags uint32) []byte {
	p = binary.BigEndian.AppendUint32(p, uint32(n))
	return binary.BigEndian.AppendUint32(p, flags)
}

func statusFlags(x Extent) (f uint32) {
	if x.Hole {
		f |= statusHole
	}
	if x.Zero {
		f |= statusZero
	}
	return f
}

// replyError queues an error chunk, with the cause as its message (rule 30).
func (c *conn) replyError(t *task, e Errno, cause error) {
	t.dropData()
	message := ""
	if cause != nil {
		message = clip(cause.Error(), messageBytesMax)
	}
	p := appendChunk(t.head[:0], chunkFlagDone, chunkError, t.cookie, 6+len(message))
	p = binary.BigEndian.AppendUint32(p, uint32(e))
	p = binary.BigEndian.AppendUint16(p, uint16(len(message)))
	p = append(p, message...)
	t.head = p
	_ = c.w.Queue(p, nil, t)
}

// Errno is an error number of the protocol (NBD spec, "Error values").
type Errno uint32

// The error numbers that a server may send; 0 is success.
const (
	OK        Errno = 0
	EPERM     Errno = 1
	EIO       Errno = 5
	ENOMEM    Errno = 12
	EINVAL    Errno = 22
	ENOSPC    Errno = 28
	EOVERFLOW Errno = 75
	ENOTSUP   Errno = 95
	ESHUTDOWN Errno = 108
)

var errnoNames = map[Errno]string{
	OK: "OK", EPERM: "EPERM", EIO: "EIO", ENOMEM: "ENOMEM", EINVAL: "EINVAL", ENOSPC: "ENOSPC",
	EOVERFLOW: "EOVERFLOW", ENOTSUP: "ENOTSUP", ESHUTDOWN: "ESHUTDOWN",
}

// String returns the name that the specification uses.
func (e Errno) String() string {
	if name, known := errnoNames[e]; known {
		return name
	}
	return fmt.Sprintf("errno(%d)", uint32(e))
}

// errnoOf maps a Device's error to the errno for the client (rule 34). It is never called with an
// error for which closesConn returns true.
func errnoOf(err error) Errno {
	if err == nil {
		return OK
	}
	switch block.KindOf(err) {
	case block.Invalid:
		return EINVAL
	case block.NoSpace:
		return ENOSPC
	case block.ReadOnly:
		return EPERM
	}
	return EIO
}

// closesConn reports whether err closes the connection without a reply, because this gateway has
// lost the volume; see Request.Complete (T32).
func closesConn(err error) bool {
	if err == nil {
		return false
	}
	switch block.KindOf(err) {
	case block.Fenced, block.Held, block.Closed:
		return true
	}
	return false
}

// optionErrorOf maps a Backend error to an option reply. A volume that is temporarily unavailable
// must not be reported as unknown, because clients then print "no such export", and some stop
// retrying.
func optionErrorOf(err error) replyType {
	switch block.KindOf(err) {
	case block.Invalid, block.Stale:
		return repErrInvalid
	case block.Held, block.ReadOnly:
		return repErrPolicy
	case block.Closed, block.Unavailable:
		return repErrShutdown
	}
	return repErrUnknown
}
