package format

import (
	"encoding/binary"

	"github.com/sextantdisk/sextant/internal/block"
)

const (
	// NewestName is the file that holds a Newest in each of its NewestSlots pages.
	NewestName = "newest"
	// NewestSlots is the number of those pages. They are written alternately, so that a torn write
	// leaves the previous value.
	NewestSlots = 2

	newestMagic = "SXTNEW\r\n"
)

// Newest names the newest file of the hot log, which no other log file refers to. It is a lower
// bound, because older builds do not update it. Bytes that are not listed are zero.
//
//	 0  8  magic
//	 8  4  crc32c of the page, with this field zero
//	12  4  file
//	16 16  disk
type Newest struct {
	File FileSeq
	Disk block.DiskID
}

// Encode writes n to p, which must be a zeroed page.
func (n Newest) Encode(p []byte) {
	copy(p, newestMagic)
	binary.LittleEndian.PutUint32(p[12:], uint32(n.File))
	copy(p[16:], n.Disk[:])
	binary.LittleEndian.PutUint32(p[8:], uint32(SumWithout(p, 8)))
}

// DecodeNewest is the inverse of Newest.Encode. It returns false if p is not intact.
func DecodeNewest(p []byte) (n Newest, ok bool) {
	le := binary.LittleEndian
	if len(p) != PageSize || string(p[:8]) != newestMagic || block.Sum(le.Uint32(p[8:])) != SumWithout(p, 8) || !AllZero(p[32:]) {
		return n, false
	}
	n.File = FileSeq(le.Uint32(p[12:]))
	copy(n.Disk[:], p[16:])
	return n, true
}
