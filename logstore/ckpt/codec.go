package ckpt

import (
	"encoding/binary"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/format"
)

// SpillFrom is the chunk size, in bytes, for writing and reading a checkpoint's state file.
const SpillFrom = LeavesPerWrite * LeafSize

// Writer encodes the fields of a checkpoint's state in little-endian order. It hands its output to
// Out in chunks, so that a large state need not fit in memory.
type Writer struct {
	p   []byte
	Out func(p []byte) error // receives the next chunk; if nil, everything stays in p
	err error                // first error from Out
}

// spill passes the buffered whole pages to Out once there are SpillFrom bytes. If end is set, it
// passes everything.
func (w *Writer) spill(end bool) {
	n := len(w.p)
	if w.Out == nil || n < SpillFrom && !end {
		return
	}
	if !end {
		n -= n % format.PageSize
	}
	if w.err == nil {
		w.err = w.Out(w.p[:n])
	}
	w.p = append(w.p[:0], w.p[n:]...)
}

func (w *Writer) u8(v uint8)      { w.p = append(w.p, v) }
func (w *Writer) u16(v uint16)    { w.p = binary.LittleEndian.AppendUint16(w.p, v) }
func (w *Writer) u32(v uint32)    { w.p = binary.LittleEndian.AppendUint32(w.p, v) }
func (w *Writer) u64(v uint64)    { w.p = binary.LittleEndian.AppendUint64(w.p, v) }
func (w *Writer) lsn(l block.LSN) { w.u64(uint64(l)) }
func (w *Writer) sum(s block.Sum) { w.u32(uint32(s)) }
func (w *Writer) count(n int)     { w.u32(uint32(n)) }
func (w *Writer) bytes(p []byte)  { w.p = append(w.p, p...) }
func (w *Writer) location(l format.Location) {
	w.u32(uint32(l.File))
	w.u16(l.Page)
	w.u16(l.Flags)
}

func (w *Writer) zeroes(n int) { w.p = append(w.p, make([]byte, n)...) }

func (w *Writer) flag(is bool) {
	if is {
		w.u8(1)
		return
	}
	w.u8(0)
}

// Reader decodes what Writer wrote. Once a field is missing, it sets bad and returns zeroes.
type Reader struct {
	p    []byte // buffered bytes
	Left int    // bytes still to be read from In
	In   func(p []byte) error
	err  error // error from In
	bad  bool
}

var noBytes [16]byte

// next returns the next n bytes, which are valid until the next call. If the input is too short, it
// returns at most 16 zero bytes.
func (r *Reader) next(n int) []byte {
	if n > len(r.p) && r.Left > 0 {
		r.refill(n)
	}
	if n > len(r.p) {
		r.check(false)
		return noBytes[:min(n, len(noBytes))]
	}
	p := r.p[:n]
	r.p = r.p[n:]
	return p
}

// refill reads more input, so that n bytes are buffered if the state is that long.
func (r *Reader) refill(n int) {
	have := len(r.p)
	more := min(r.Left, max(n-have, SpillFrom))
	p := make([]byte, have+more)
	copy(p, r.p)
	if r.err = r.In(p[have:]); r.err != nil {
		r.check(false)
		return
	}
	r.p, r.Left = p, r.Left-more
}

// over reports whether all input has been read, and was valid.
func (r *Reader) over() bool { return !r.bad && len(r.p) == 0 && r.Left == 0 }

func (r *Reader) u8() uint8      { return r.next(1)[0] }
func (r *Reader) u16() uint16    { return binary.LittleEndian.Uint16(r.next(2)) }
func (r *Reader) u32() uint32    { return binary.LittleEndian.Uint32(r.next(4)) }
func (r *Reader) u64() uint64    { return binary.LittleEndian.Uint64(r.next(8)) }
func (r *Reader) lsn() block.LSN { return block.LSN(r.u64()) }
func (r *Reader) sum() block.Sum { return block.Sum(r.u32()) }

func (r *Reader) location() format.Location {
	return format.Location{File: format.FileSeq(r.u32()), Page: r.u16(), Flags: r.u16()}
}

// flag reads a byte that must be 0 or 1.
func (r *Reader) flag() bool {
	v := r.u8()
	r.check(v <= 1)
	return v == 1
}

// count reads the length of a list whose elements take at least size bytes each. It rejects a
// length that the remaining input cannot hold, so that the caller does not allocate for it.
func (r *Reader) count(size int) int {
	n := int(r.u32())
	if n > (len(r.p)+r.Left)/size {
		r.check(false)
		return 0
	}
	return n
}

func (r *Reader) check(ok bool) {
	if !ok {
		r.p, r.Left, r.bad = nil, 0, true
	}
}
