package format

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/internal/blockmap"
)

// Version is the highest format version that is written to a file's header. A store refuses files
// with a higher one (kind Version).
//
//	1  files with two header copies; batch frames; 4 bytes of metadata per
//	   block; no footers (a footer is announced in the successor's header).
//	   Checkpoints are separate files, with their own version
//	2  cleaning: cold files, which form their own chain with their own batch
//	   numbers; FREE records; predecessors that no longer exist
//	3  hydration: COPY and HYDRATE records
//	4  encrypted blocks, with 32 bytes of metadata each; footers map the pages
//	   that are batch headers. Written only by a store that has such blocks
//	5  batches have a PayloadCheck; COPY records may mark blocks as lost; a
//	   flag in the file header says whether blocks may be encrypted
const Version = 5

// A store writes these versions until it is told that no older build will open it again.
const (
	PlainVersion     = 3 // as long as it has no encrypted blocks
	EncryptedVersion = 4
)

// FileSeq numbers the log files of a store in the order of their use. A number is never reused,
// even when the file's space is, because the file may still contain stale frames. 0 means none.
type FileSeq uint32

// PageNo is a position in a log file, in pages of 4 KiB.
type PageNo uint32

// SegIndex is the number of a segment within its store, starting at 1. It is never reused.
type SegIndex uint32

// BatchSeq numbers the batches of one log consecutively, across all of its files.
type BatchSeq uint64

// Nonce is chosen at random each time a file is put to use, to expose pages from an earlier use.
type Nonce uint64

const (
	// PageSize is the unit of log files.
	PageSize = block.Size

	// HeaderCopies is the number of pages at the start of a file that each hold a copy of its
	// header, so that one damaged page does not lose the file.
	HeaderCopies = 2

	// MaxFileSize keeps a page number within 16 bits.
	MaxFileSize = 256 * block.MiB

	// MaxHeaderPages limits the length of a batch's header, which describes each of its records.
	MaxHeaderPages = 32
	// MaxBatchRecords keeps a batch within one pwritev, which takes up to 1,024 buffers.
	MaxBatchRecords = 1000
)

// Bytes returns p in bytes.
func (p PageNo) Bytes() block.ByteCount { return block.ByteCount(p) * PageSize }

// Location says where a block is stored, as a file and a page, or that it reads as zeroes. It takes
// 8 bytes in the log and in index leaves:
//
//	0  4  file   FileSeq; 0 if the flags alone describe the block
//	4  2  page
//	6  2  flags  0 never written, 1 data, 2 zero, 3 trimmed, 4 encrypted data
type Location struct {
	File  FileSeq
	Page  uint16
	Flags uint16
}

// The flags of a Location.
const (
	LocData      = uint16(blockmap.Data)
	LocZero      = uint16(blockmap.Zero)
	LocTrim      = uint16(blockmap.Trimmed)
	LocEncrypted = uint16(blockmap.Encrypted)
)

// DataAt returns the location of a data block at page p of file f.
func DataAt(f FileSeq, p PageNo) Location {
	return Location{File: f, Page: uint16(p), Flags: LocData}
}

// HasData reports whether l points into a log file.
func (l Location) HasData() bool { return blockmap.Kind(l.Flags).HasData() }

// Plus returns the location n pages later in the same file.
func (l Location) Plus(n int) Location {
	l.Page += uint16(n)
	return l
}

// Packed returns l in the form that the index, the log and index leaves use.
func (l Location) Packed() blockmap.Location {
	return blockmap.Location(l.File) | blockmap.Location(l.Page)<<32 | blockmap.Location(l.Flags)<<48
}

// Unpacked is the inverse of Location.Packed.
func Unpacked(p blockmap.Location) Location {
	return Location{File: FileSeq(p.File()), Page: p.Page(), Flags: uint16(p.Kind())}
}

// Kind returns whether a block at l reads as data, zeroes or a hole.
func (l Location) Kind() RunKind {
	switch l.Flags {
	case LocData, LocEncrypted:
		return RunData
	case LocZero:
		return RunZero
	}
	return RunHole
}

// The names of a store's files.
const (
	LockName    = "LOCK"
	LogPrefix   = "log-"   // log-0000001a: the log file with FileSeq 26
	SparePrefix = "spare-" // a former log file, waiting to be reused
	NewPrefix   = "new-"   // being created; useless after a crash

	ManifestPrefix = "manifest-" // manifest-00000000 and -00000001, alternately
	StatePrefix    = "state-"    // state-00000007: the state of checkpoint 7
	LeavesPrefix   = "leaves-"   // leaves-00000007: the leaves that checkpoint 7 wrote
	CountsPrefix   = "counts-"   // counts-00000007: the settled blocks of checkpoint 7 in each log file
)

// FileName returns a store file's name: the prefix and n as eight hexadecimal digits.
func FileName(prefix string, n uint32) string { return fmt.Sprintf("%s%08x", prefix, n) }

// LogName returns the name of log file s.
func LogName(s FileSeq) string { return FileName(LogPrefix, uint32(s)) }

// ParseName is the inverse of FileName. It returns false if name does not have that form.
func ParseName(prefix, name string) (uint32, bool) {
	digits, ok := strings.CutPrefix(name, prefix)
	if !ok || len(digits) != 8 {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 16, 32)
	return uint32(n), err == nil && fmt.Sprintf("%08x", n) == digits
}

// RunKind says whether a range of consecutive blocks holds data, zeroes or a hole.
type RunKind uint8

// The kinds of runs of blocks. RunZero and RunHole both read as zeroes. For a range that never held
// data, the distinction is only advisory.
const (
	RunHole RunKind = iota // nothing is allocated
	RunZero                // written as zeroes
	RunData                // blocks of data
	RunLost                // blocks of data that cannot be read; only between peers
)

func (k RunKind) String() string { return [...]string{"hole", "zero", "data", "lost"}[k] }

// RecordType is the type of a descriptor in the log. The values are part of the on-disk format.
type RecordType uint8

// The record types. TypeWrite to TypeEpochOpen are changes to a segment, made by the volume's
// writer. The others are internal to the store.
const (
	TypeNone      RecordType = iota // never written
	TypeWrite                       // replaces 1 to block.MaxRecordBlocks blocks
	TypeZero                        // the range reads as zeroes and stays allocated
	TypeTrim                        // the range reads as zeroes and is deallocated
	TypeEpochOpen                   // a writer's first record; annuls those between Prev and LSN (rule R16)
	TypePromise                     // the segment refuses volume epochs below this one (rule R2)
	TypeConfig                      // a segment's id and full configuration; the first one creates the segment
	TypeStatus                      // oldest readable LSN, highest LSN and promised epoch, as of the previous batch
	TypeDrop                        // deletes the segment
	TypeReloc                       // blocks that were moved or repaired; names their old location
	TypeSyncMark                    // proof that everything before it was durable (trap T14)
	TypeFree                        // a log file was emptied and may be reused, so its absence is not damage
	TypeCopy                        // blocks copied from a peer, as of its oldest readable LSN (rule R21)
	TypeHydrate                     // copying from peers starts, resumes or is done
	TypeSeal                        // where a log file ended; replaces the header of its freed successor
	typeEnd
)

var typeNames = [...]string{
	"none", "write", "zero", "trim", "epoch-open", "promise", "config", "status", "drop", "reloc", "syncmark", "free", "copy", "hydrate", "seal",
}

func (t RecordType) String() string {
	if int(t) < len(typeNames) {
		return typeNames[t]
	}
	return "unknown"
}

// IsChange reports whether type t is written by a gateway, and so has an LSN in the record chain.
func (t RecordType) IsChange() bool { return t >= TypeWrite && t <= TypeEpochOpen }

// MaxBlocks is the number of blocks in the largest protection group.
const MaxBlocks = uint64(block.MaxPGSize / block.Size)

// The payload of a CONFIG record is a segment's configuration, padded to whole pages:
//
//	 0 16  segment id
//	16  4  length of the configuration
//	20     configuration, then zeroes
const configHead = 20

// MaxConfigBytes limits the size of one segment's configuration.
const MaxConfigBytes = 16 << 10

// ConfigPages returns the number of pages that a configuration takes.
func ConfigPages(config []byte) int { return (configHead + len(config) + PageSize - 1) / PageSize }

// EncodeConfig writes a configuration to p, which must be ConfigPages zeroed pages.
func EncodeConfig(p []byte, id block.SegmentID, config []byte) {
	copy(p, id[:])
	p[16], p[17], p[18] = byte(len(config)), byte(len(config)>>8), byte(len(config)>>16)
	copy(p[configHead:], config)
}

// DecodeConfig is the inverse of EncodeConfig.
func DecodeConfig(p []byte) (id block.SegmentID, config []byte, ok bool) {
	if len(p) < configHead {
		return id, nil, false
	}
	copy(id[:], p)
	n := int(p[16]) | int(p[17])<<8 | int(p[18])<<16
	if p[19] != 0 || n > MaxConfigBytes || configHead+n > len(p) || id.IsZero() {
		return id, nil, false
	}
	return id, append([]byte{}, p[configHead:configHead+n]...), true
}
