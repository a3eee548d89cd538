package format

import (
	"encoding/binary"

	"github.com/sextantdisk/sextant/internal/block"
)

// Footer repeats the headers of all batches at the end of a sealed file, so that a replay reads
// about 2 MiB instead of 256. It is written in the background, after the next file has been
// started. If a file has no footer, or a damaged one, a replay reads its batch headers instead.
//
//	batches │ … │ body │ map │ trailer, the last page of the file
//
// The body is the used bytes of each batch header (BatchHeader.Used), back to back. It starts on a
// page boundary, and is placed so that it ends in the page before the map.
//
// Only files that may contain encrypted blocks have a map. It has one bit per page of the file,
// least significant bit first, which is set for the header pages of batches with payload. With the
// map, a read can find a block's cipher metadata without loading the body.
//
// The trailer is little-endian, and bytes that are not listed are zero:
//
//	 0  8  magic
//	 8  4  crc32c of the page, with this field zero
//	12  4  file number
//	16  8  nonce of the file; detects a footer from before it was recycled
//	24  4  end: the first page after the last batch
//	28  4  batches
//	32  4  length of the body, in bytes
//	36  4  crc32c of the body
//	40  4  crc32c of the map, if there is one
//
// A footer becomes durable only after the next file of the same log has. So if the last file of the
// hot log has a footer, its successor has been lost.
type Footer struct {
	End     PageNo
	Batches int
	Body    []byte
	Sum     block.Sum // of Body
	Length  int       // of Body
	MapSum  block.Sum // of the map
}

const (
	// FooterMagic begins a footer's last page.
	FooterMagic = "SXTFOOT\n"
	// A file gets no footer if its batch headers take more than 1/footerShare of it. They are then
	// read in place.
	footerShare = 8
)

// FooterRoom returns the pages that a footer with the given body size, in bytes, takes at the end
// of h's file. It returns 0 if the file gets no footer.
func (h *FileHeader) FooterRoom(body int) PageNo {
	if PagesFor(body) > h.Pages/footerShare {
		return 0
	}
	return PagesFor(body) + h.MapPages() + 1
}

// MapPages returns the size, in pages, of the footer's bitmap of batch header pages (see Footer).
func (h *FileHeader) MapPages() PageNo {
	if !h.Seals() {
		return 0
	}
	return PagesFor(int(h.Pages+7) / 8)
}

// PagesFor returns the number of pages that n bytes take.
func PagesFor(n int) PageNo { return PageNo((n + PageSize - 1) / PageSize) }

// Encode writes the footer of the log file with header h to p, a zeroed buffer of FooterRoom pages.
func (t *Footer) Encode(p []byte, h *FileHeader) {
	le := binary.LittleEndian
	copy(p, t.Body)
	bits, p := p[int(PagesFor(len(t.Body)))*PageSize:len(p)-PageSize], p[len(p)-PageSize:]
	if h.Seals() {
		t.mapHeaders(bits, h)
		le.PutUint32(p[40:], uint32(block.Checksum(bits)))
	}
	copy(p, FooterMagic)
	le.PutUint32(p[12:], uint32(h.Seq))
	le.PutUint64(p[16:], uint64(h.Nonce))
	le.PutUint32(p[24:], uint32(t.End))
	le.PutUint32(p[28:], uint32(t.Batches))
	le.PutUint32(p[32:], uint32(len(t.Body)))
	le.PutUint32(p[36:], uint32(block.Checksum(t.Body)))
	le.PutUint32(p[8:], uint32(SumWithout(p, 8)))
}

// mapHeaders fills in the footer's bitmap: it marks the header pages of each batch that has data.
func (t *Footer) mapHeaders(bits []byte, h *FileHeader) {
	for rest := t.Body; len(rest) > 0; {
		b, ok := footerEntry(rest, h)
		if !ok {
			return
		}
		for at := b.Page; b.PayloadPages > 0 && at < b.Page+PageNo(b.HeaderPages); at++ {
			bits[at/8] |= 1 << (at % 8)
		}
		rest = rest[b.Used:]
	}
}

// DecodeTrailer decodes the last page of h's file. It returns false if there is no footer.
func DecodeTrailer(p []byte, h *FileHeader) (t Footer, ok bool) {
	le := binary.LittleEndian
	if len(p) != PageSize || string(p[:8]) != FooterMagic || block.Sum(le.Uint32(p[8:])) != SumWithout(p, 8) ||
		FileSeq(le.Uint32(p[12:])) != h.Seq || Nonce(le.Uint64(p[16:])) != h.Nonce || !AllZero(p[44:]) {
		return t, false
	}
	t = Footer{
		End: PageNo(le.Uint32(p[24:])), Batches: int(le.Uint32(p[28:])),
		Length: int(le.Uint32(p[32:])), Sum: block.Sum(le.Uint32(p[36:])), MapSum: block.Sum(le.Uint32(p[40:])),
	}
	return t, (t.MapSum == 0 || h.Seals()) && t.End >= HeaderCopies && t.End < h.Pages && PagesFor(t.Length)+h.MapPages() < h.Pages-t.End
}

// LeadsTo reports whether the footer is consistent: its batch headers decode, and end at t.End.
func (t *Footer) LeadsTo(h *FileHeader) bool {
	end, n := PageNo(HeaderCopies), 0
	for rest := t.Body; len(rest) > 0; n++ {
		b, ok := footerEntry(rest, h)
		if !ok || b.Page < end {
			return false
		}
		end, rest = b.End(), rest[b.Used:]
	}
	return n == t.Batches && end == t.End
}

// footerEntry decodes the fixed part of a batch header in a footer.
func footerEntry(p []byte, file *FileHeader) (h BatchHeader, ok bool) {
	if len(p) < BatchHeaderSize {
		return h, false
	}
	h.Decode(p)
	ok = string(p[:4]) == BatchMagic && h.Nonce == file.Nonce && h.File == file.Seq && h.Used >= BatchHeaderSize && h.Used <= len(p) &&
		h.HeaderPages > 0 && h.HeaderPages <= MaxHeaderPages && h.Page < file.Pages && h.PayloadPages < file.Pages && h.End() <= file.Pages
	return h, ok
}

// DecodeFooter decodes the next batch header that a log file's footer repeats, and returns the
// remaining bytes. It relies on the footer's checksum: the header's own also covers padding, which
// the footer omits.
func (f *Frame) DecodeFooter(p []byte, file *FileHeader) (rest []byte, st FrameState) {
	h, ok := footerEntry(p, file)
	if !ok {
		return nil, FrameBad
	}
	f.BatchHeader = h
	return p[h.Used:], f.decodeRecords(p[:h.Used])
}
