package format

import (
	"cmp"
	"encoding/binary"

	"github.com/sextantdisk/sextant/internal/block"
)

// fileMagic begins each log file. Its line ending reveals a transfer in text mode.
const fileMagic = "SXTLOG\r\n"

// FileKind identifies which of a store's two logs a file belongs to.
type FileKind uint8

// The two logs of a store.
const (
	Hot  FileKind = 1 // client writes and catch-up
	Cold FileKind = 2 // blocks moved by the cleaner
)

func (k FileKind) String() string {
	if k == Cold {
		return "cold"
	}
	return "hot"
}

// FileHeader is stored twice, in the first two pages of a log file. All integers are little-endian,
// and bytes that are not listed are zero.
//
//	 0  8  magic
//	 8  4  version
//	12  4  crc32c of the page, with this field zero. Magic, version and crc
//	       are at the same offsets in all versions
//	16 16  disk         the owning disk; files cannot move between disks
//	32  4  seq          the file's own number
//	36  1  kind
//	37  1  Plain        from version 5: 1 if the file holds no encrypted blocks
//	40  4  PrevSeq      the previous file of the same kind, or 0 for the first.
//	                    It may have been cleaned since
//	44  4  PrevValid    where that file ended, in pages. Anything after that
//	                    must be ignored, torn or not (trap T17)
//	48  8  nonce        random, and repeated in each frame, so that neither client
//	                    data nor a recycled page can be mistaken for a frame
//	56  8  FirstBatch   number of the first batch; shows what a damaged start lost
//	64  4  pages        full length of the file
//	68  4  prevFooter   page of the previous file's footer, or 0 if it has none
type FileHeader struct {
	Version    uint32 // 0 means PlainVersion
	Disk       block.DiskID
	Seq        FileSeq
	Kind       FileKind
	PrevSeq    FileSeq
	PrevValid  PageNo
	Nonce      Nonce
	FirstBatch BatchSeq
	Pages      PageNo
	prevFooter PageNo
	Plain      bool
}

// Seals reports whether the file may contain encrypted blocks.
func (h *FileHeader) Seals() bool { return h.Version > PlainVersion && !h.Plain }

// Checked reports whether the file's batches have a PayloadCheck.
func (h *FileHeader) Checked() bool { return h.Version > EncryptedVersion }

// Encode writes h to p, which must be a zeroed page.
func (h *FileHeader) Encode(p []byte) {
	le := binary.LittleEndian
	copy(p, fileMagic)
	le.PutUint32(p[8:], cmp.Or(h.Version, PlainVersion))
	copy(p[16:], h.Disk[:])
	le.PutUint32(p[32:], uint32(h.Seq))
	p[36] = byte(h.Kind)
	if h.Plain {
		p[37] = 1
	}
	le.PutUint32(p[40:], uint32(h.PrevSeq))
	le.PutUint32(p[44:], uint32(h.PrevValid))
	le.PutUint64(p[48:], uint64(h.Nonce))
	le.PutUint64(p[56:], uint64(h.FirstBatch))
	le.PutUint32(p[64:], uint32(h.Pages))
	le.PutUint32(p[68:], uint32(h.prevFooter))
	le.PutUint32(p[12:], uint32(SumWithout(p, 12)))
}

var noSum [4]byte

// SumWithout returns the checksum of p, treating the four bytes at off as zero.
func SumWithout(p []byte, off int) block.Sum {
	return block.Checksum(p[:off]).Extend(noSum[:]).Extend(p[off+4:])
}

// DecodeFileHeader decodes one header page. Error kinds: Corrupt, Version.
func DecodeFileHeader(p []byte) (h FileHeader, err error) {
	le := binary.LittleEndian
	if len(p) != PageSize || string(p[:8]) != fileMagic {
		return h, block.Errorf(block.Corrupt, "not a log file: bad magic number")
	}
	if want, got := block.Sum(le.Uint32(p[12:])), SumWithout(p, 12); want != got {
		return h, block.Errorf(block.Corrupt, "log file header has checksum %08x instead of %08x", uint32(got), uint32(want))
	}
	if v := le.Uint32(p[8:]); v == 0 || v > Version {
		return h, block.Errorf(block.Version, "log format %d is newer than format %d, the newest that this build supports; run a newer build", v, Version)
	}
	h.Version = le.Uint32(p[8:])
	copy(h.Disk[:], p[16:])
	h.Seq = FileSeq(le.Uint32(p[32:]))
	h.Kind = FileKind(p[36])
	h.PrevSeq = FileSeq(le.Uint32(p[40:]))
	h.PrevValid = PageNo(le.Uint32(p[44:]))
	h.Nonce = Nonce(le.Uint64(p[48:]))
	h.FirstBatch = BatchSeq(le.Uint64(p[56:]))
	h.Pages = PageNo(le.Uint32(p[64:]))
	h.prevFooter = PageNo(le.Uint32(p[68:]))
	h.Plain = h.Checked() && p[37] == 1
	if h.Kind != Hot && h.Kind != Cold || p[37] != 0 && !h.Plain || !AllZero(p[38:40]) || !AllZero(p[72:]) {
		return h, block.Errorf(block.Corrupt, "header of log file %d has contents that are invalid in format %d", h.Seq, Version)
	}
	if h.Seq == 0 || h.PrevSeq >= h.Seq || h.Pages < HeaderCopies || h.Pages.Bytes() > MaxFileSize {
		return h, block.Errorf(block.Corrupt, "header of log file %d is invalid: its previous file is %d, and its length is %d pages", h.Seq, h.PrevSeq, h.Pages)
	}
	return h, nil
}
