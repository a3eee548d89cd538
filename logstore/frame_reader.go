package logstore

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/logstore/format"
)

const (
	// bigWindow is how many pages of a log file are read at once when scanning small batches. One read
	// then gets many batch headers, along with the payload between them.
	bigWindow = 256
	// smallWindow is the read size in pages when scanning long batches, to skip their payload.
	smallWindow = 2
	// longBatch is the length in pages from which a batch counts as long.
	longBatch = 64
)

// frameReader decodes the frames (batch headers) of one log file.
type frameReader struct {
	file *logFile
	// reader is the log file, opened with or without the page cache. With the cache, the kernel reads
	// ahead up to 8 MiB each time, even the payload that frameReader skips.
	reader vfs.File
	size   format.PageNo // no frame extends beyond this page
	buf    *slab.Buffer
	from   format.PageNo // buf holds n pages, starting at from
	n      int
	long   bool // the last batch was long
	sparse bool // the caller skips most batches, so nothing is read ahead
	// frame is the result of decode, and is valid until the next decode.
	frame format.Frame
}

func newFrameReader(f *logFile, reader vfs.File, size format.PageNo) *frameReader {
	return &frameReader{file: f, reader: reader, size: size, buf: slab.Get(bigWindow * format.PageSize)}
}

func (rd *frameReader) close() { rd.buf.Release() }

// window returns n pages from the given one on, or fewer if the file ends first.
func (rd *frameReader) window(at format.PageNo, n int) ([]byte, error) {
	n = min(n, int(rd.size)-int(at))
	if n <= 0 {
		return nil, nil
	}
	if at < rd.from || int(at)+n > int(rd.from)+rd.n {
		want := bigWindow
		if rd.sparse {
			want = n
		} else if rd.long {
			want = max(n, smallWindow)
		}
		want = min(want, int(rd.size)-int(at))
		rd.n = 0
		if err := readPages(rd.reader, rd.file.name, rd.buf.Bytes()[:want*format.PageSize], at); err != nil {
			return nil, err
		}
		rd.from, rd.n = at, want
	}
	off := int(at-rd.from) * format.PageSize
	return rd.buf.Bytes()[off : off+n*format.PageSize], nil
}

// decode decodes the frame at page at into rd.frame.
func (rd *frameReader) decode(at format.PageNo) (format.FrameState, error) {
	p, err := rd.window(at, 1)
	if err != nil {
		return format.FrameNone, err
	}
	st := rd.frame.Decode(p, rd.file.id(at))
	if st == format.FrameShort {
		if p, err = rd.window(at, rd.frame.HeaderPages); err != nil {
			return format.FrameNone, err
		}
		st = rd.frame.Decode(p, rd.file.id(at))
	}
	if st == format.FrameShort || (st == format.FrameGood && rd.frame.End() > rd.size) {
		return format.FrameBad, nil
	}
	if st == format.FrameGood {
		rd.long = rd.frame.End()-at >= longBatch
	}
	return st, nil
}

// findNext finds the next valid batch header past the given page with a batch number above after.
func (rd *frameReader) findNext(at format.PageNo, after format.BatchSeq) (format.PageNo, bool, error) {
	rd.long = false
	id := rd.file.id(0)
	for at++; at < rd.size; at++ {
		p, err := rd.window(at, 1)
		if err != nil {
			return 0, false, err
		}
		if !id.Begun(p) {
			continue
		}
		st, err := rd.decode(at)
		if err != nil {
			return 0, false, err
		}
		if st == format.FrameGood && rd.frame.Seq > after {
			return at, true, nil
		}
	}
	return 0, false, nil
}

// payload calls fn for each of n payload pages, starting at the given page, until fn returns false.
func (rd *frameReader) payload(at format.PageNo, n int, fn func(p []byte, i int) bool) error {
	for i := range n {
		p, err := rd.window(at+format.PageNo(i), 1)
		if err != nil {
			return err
		}
		if !fn(p, i) {
			return nil
		}
	}
	return nil
}

// payloadIntact reports whether all of fr's payload matches its checksums: those of the blocks and,
// if the file's format has it, that of the batch.
func (rd *frameReader) payloadIntact(fr *format.Frame) (bool, error) {
	rd.long = false
	var batch format.PayloadCheck
	for _, r := range fr.Each() {
		if len(r.Sums) == 0 {
			continue
		}
		ok, record := true, format.RecordCheck(0)
		err := rd.payload(r.At, len(r.Sums), func(p []byte, i int) bool {
			ok, record = block.Checksum(p) == r.Sums[i], record.Extend(p)
			return ok
		})
		if err != nil || !ok {
			return false, err
		}
		batch = batch.Add(record)
	}
	return batch == fr.Check || !rd.file.header.Checked() || mutant.On(mutant.TornByOneChecksum), nil
}

// config reads the payload of a segment configuration record. good is false on a checksum mismatch.
func (rd *frameReader) config(at format.PageNo, sums []block.Sum) (p []byte, good bool, err error) {
	good = true
	err = rd.payload(at, len(sums), func(page []byte, i int) bool {
		good = len(page) == format.PageSize && block.Checksum(page) == sums[i]
		p = append(p, page...)
		return good
	})
	return p, good, err
}
