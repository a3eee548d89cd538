package wire

import (
	"encoding/binary"
	"errors"
	"io"

	"github.com/sextantdisk/sextant/internal/block"
)

const (
	// readBuffer is the size of the buffer, and so the most that one read call can read ahead.
	readBuffer = 128 << 10
	// longPayload is the threshold for bypassing the buffer. If at least this many bytes of a
	// payload are missing, they are read from the socket directly into the destination.
	longPayload = 16 << 10
	// shortRead limits how far the reader reads ahead after a large payload. The next payload is
	// probably large too, and whatever part of it lands in the buffer must be copied again.
	shortRead = 4 << 10
)

// Reader reads frames from a connection. It is not safe for concurrent use.
type Reader struct {
	conn io.Reader
	buf  []byte // buf[from:to] has been read but not consumed
	from int
	to   int
	long bool // the last payload was long
	meta []byte
	// within is true if the latest read from conn began in the middle of a frame.
	within bool
}

// Within reports whether the read in progress is for the rest of a frame. If such a read takes
// long, the peer has stopped in the middle of the frame.
func (r *Reader) Within() bool { return r.within }

// NewReader returns a Reader that reads frames from r.
func NewReader(r io.Reader) *Reader {
	return &Reader{conn: r, buf: make([]byte, readBuffer)}
}

// From switches r to conn, which must be another handle for the same connection. The position in
// the stream is preserved.
func (r *Reader) From(conn io.Reader) { r.conn = conn }

// Fetch reads once from a non-blocking connection into the buffer, from which Whole then takes
// frames. It returns the connection's errors, and io.EOF only between frames.
func (r *Reader) Fetch() error {
	within := r.to > r.from
	err := r.readMore(within)
	if within {
		return noEOF(err)
	}
	return err
}

// Whole returns the next frame if it is completely buffered. It never reads from the connection: if
// it returns false, the caller should call Fetch. It is for connections with short frames, since a
// frame longer than the buffer is an error of kind Invalid.
func (r *Reader) Whole() (h Header, meta []byte, whole bool, err error) {
	if !r.Buffered() {
		if r.to-r.from < HeaderSize {
			return Header{}, nil, false, nil
		}
		h, err = ParseHeader(r.buf[r.from:][:HeaderSize])
		if n := HeaderSize + h.MetaLen + h.PayloadLen; err == nil && n > len(r.buf) {
			err = block.Errorf(block.Invalid, "%v frame of %d bytes exceeds the limit of %d", h.Type, n, len(r.buf))
		}
		return Header{}, nil, false, err
	}
	h, meta, err = r.Next()
	return h, meta, err == nil, err
}

// Next reads and checks a header and its meta part. The meta slice is valid until the next call. If
// the frame has a payload, the caller must read it with Payload before calling Next again.
//
// Next returns the connection's errors, io.EOF between frames, or an error of kind Invalid, Version
// or Corrupt, after which the stream is unusable.
func (r *Reader) Next() (Header, []byte, error) {
	for r.to-r.from < HeaderSize {
		if err := r.Fetch(); err != nil {
			return Header{}, nil, err
		}
	}
	h, err := ParseHeader(r.buf[r.from:][:HeaderSize])
	if err != nil {
		return Header{}, nil, err
	}
	r.from += HeaderSize
	if cap(r.meta) < h.MetaLen {
		r.meta = make([]byte, h.MetaLen)
	}
	r.meta = r.meta[:h.MetaLen]
	if err := r.fill(r.meta); err != nil {
		return Header{}, nil, err
	}
	r.long = h.PayloadLen >= longPayload
	return h, r.meta, h.CheckMeta(r.meta)
}

// readMore reads once into the buffer. The argument is true if a frame is partly received.
func (r *Reader) readMore(within bool) error {
	r.within = within
	if r.from > 0 {
		r.from, r.to = 0, copy(r.buf, r.buf[r.from:r.to])
	}
	room := r.buf[r.to:]
	if r.long && len(room) > shortRead {
		room = room[:shortRead]
	}
	n, err := r.conn.Read(room)
	r.to += n
	switch {
	case n > 0:
		return nil // the next read will return any error again
	case err == nil:
		return io.ErrNoProgress
	}
	return err
}

// fill reads len(dst) bytes into dst. Large reads bypass the buffer.
func (r *Reader) fill(dst []byte) error {
	for {
		n := copy(dst, r.buf[r.from:r.to])
		r.from += n
		if dst = dst[n:]; len(dst) == 0 {
			return nil
		}
		if len(dst) >= longPayload {
			r.within = true
			_, err := io.ReadFull(r.conn, dst)
			return noEOF(err)
		}
		if err := r.readMore(true); err != nil {
			return noEOF(err)
		}
	}
}

// Payload reads len(dst) bytes of the last frame's payload.
func (r *Reader) Payload(dst []byte) error { return r.fill(dst) }

// Skip discards n bytes of payload.
func (r *Reader) Skip(n int) error {
	r.long = false // discard through the full buffer, which takes fewer reads
	for {
		k := min(n, r.to-r.from)
		r.from += k
		if n -= k; n == 0 {
			return nil
		}
		if err := r.readMore(true); err != nil {
			return noEOF(err)
		}
	}
}

// Buffered reports whether a complete frame is buffered, so that Next and Payload will not block on
// the network. A caller that has batched up work must flush it before waiting for a frame, because
// the rest of that frame may never arrive.
func (r *Reader) Buffered() bool {
	n := r.to - r.from
	if n < HeaderSize {
		return false
	}
	head := r.buf[r.from:]
	meta := binary.LittleEndian.Uint32(head[8:])
	payload := binary.LittleEndian.Uint32(head[12:])
	return uint64(n) >= HeaderSize+uint64(meta)+uint64(payload)
}

func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
