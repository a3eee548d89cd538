package ckpt

import (
	"encoding/binary"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/format"
)

const manifestMagic = "SXTCKP\r\n"

// Version is the checkpoint format version, which each manifest records. A store refuses a higher
// one (kind Version) instead of replaying the log, whose older files may have been freed.
//
//	1  two alternating manifests, a state file, and files of index leaves
//	2  a segment's state ends with the progress of its hydration (bulk copy from peers)
//	3  that progress includes the number of the hydration round
const Version = 3

// Generation numbers the checkpoints of a store, and the files of each. A generation is never
// reused. 0 means none.
type Generation uint32

// Position is a point in a log between two batches, just after the batch numbered Batch. The zero
// value is the start of the log.
type Position struct {
	File     format.FileSeq  // the file of that batch, or of the next one
	Page     format.PageNo   // the first page after that batch
	LastPage format.PageNo   // where that batch starts, or 0 if File has no batch
	Batch    format.BatchSeq // the batch's number
}

// Positions holds a position in each of a store's two logs.
type Positions struct{ Hot, Cold Position }

// Part identifies a checkpoint file of index leaves, and says how many leaves it has room for.
type Part struct {
	Generation Generation
	Leaves     int
}

// Manifest defines a checkpoint. It names all the checkpoint's files, and the log position that the
// checkpoint covers. Contents and position are one unit: a checkpoint exists only through a
// manifest whose checksums all match. Manifests are written to two files alternately, so that a
// torn write loses nothing.
//
// A manifest takes whole pages. Bytes that are not listed are zero:
//
//	 0  8  magic
//	 8  4  version
//	12  4  crc32c of all pages, with this field zero. Magic, version and crc
//	       are at the same offsets in all versions
//	16 16  disk         the disk that this checkpoint belongs to
//	32  4  pages        length of this manifest
//	36  4  generation   of two valid manifests, the higher one is current
//	40  8  state length in bytes
//	48  4  state crc32c
//	52  4  next segment the lowest number that was never assigned
//	56 20  hot          position: file 4, page 4, last page 4, batch 8
//	76 20  cold         position in the cold log
//	96  4  parts        how many follow: generation 4, leaves 4 each
//	100 4  files        how many follow: number 4 each, ascending. These are the
//	                    log files that existed. If one is missing, and nothing
//	                    records that it was cleaned, it is lost
type Manifest struct {
	Version     uint32 // as decoded; Encode always writes the newest version
	Disk        block.DiskID
	Generation  Generation
	StateLength block.ByteCount
	StateSum    block.Sum
	NextSegment format.SegIndex
	At          Positions
	Parts       []Part           // ascending
	Files       []format.FileSeq // ascending
}

const (
	manifestHead = 104
	partUseSize  = 8
	// MaxManifest is the size of the largest manifest that is read: about 500,000 log files.
	MaxManifest = 2 * block.MiB
)

// Encode returns the manifest as whole pages. The buffer need not be aligned in memory.
func (m *Manifest) Encode() []byte {
	var w Writer
	w.bytes([]byte(manifestMagic))
	w.u32(Version)
	w.u32(0)
	w.bytes(m.Disk[:])
	n := manifestHead + partUseSize*len(m.Parts) + 4*len(m.Files)
	pages := (n + format.PageSize - 1) / format.PageSize
	w.count(pages)
	w.u32(uint32(m.Generation))
	w.u64(uint64(m.StateLength))
	w.sum(m.StateSum)
	w.u32(uint32(m.NextSegment))
	for _, at := range []Position{m.At.Hot, m.At.Cold} {
		w.u32(uint32(at.File))
		w.u32(uint32(at.Page))
		w.u32(uint32(at.LastPage))
		w.u64(uint64(at.Batch))
	}
	w.count(len(m.Parts))
	w.count(len(m.Files))
	for _, p := range m.Parts {
		w.u32(uint32(p.Generation))
		w.count(p.Leaves)
	}
	for _, f := range m.Files {
		w.u32(uint32(f))
	}
	p := append(w.p, make([]byte, pages*format.PageSize-len(w.p))...)
	binary.LittleEndian.PutUint32(p[12:], uint32(format.SumWithout(p, 12)))
	return p
}

// DecodeManifest decodes the contents of a manifest file. Error kinds: Corrupt, Version.
func DecodeManifest(p []byte) (*Manifest, error) {
	if len(p) < format.PageSize || string(p[:8]) != manifestMagic {
		return nil, block.Errorf(block.Corrupt, "not a checkpoint manifest: bad magic number")
	}
	le := binary.LittleEndian
	pages := int(le.Uint32(p[32:]))
	if pages == 0 || pages > len(p)/format.PageSize {
		return nil, block.Errorf(block.Corrupt, "checkpoint manifest claims %d pages, but its file has %d pages", pages, len(p)/format.PageSize)
	}
	p = p[:pages*format.PageSize]
	if want, got := block.Sum(le.Uint32(p[12:])), format.SumWithout(p, 12); want != got {
		return nil, block.Errorf(block.Corrupt, "checkpoint manifest has checksum %08x instead of %08x", uint32(got), uint32(want))
	}
	v := le.Uint32(p[8:])
	if v == 0 || v > Version {
		return nil, block.Errorf(block.Version,
			"checkpoint format %d is newer than format %d, the newest that this build supports; run a newer build", v, Version)
	}
	r := Reader{p: p[16:]}
	m := &Manifest{Version: v}
	m.decode(&r)
	if r.bad || !format.AllZero(r.p) {
		return nil, block.Errorf(block.Corrupt, "checkpoint manifest has contents that are invalid in format %d", Version)
	}
	return m, nil
}

func (m *Manifest) decode(r *Reader) {
	copy(m.Disk[:], r.next(len(m.Disk)))
	r.u32() // pages
	m.Generation = Generation(r.u32())
	m.StateLength = block.ByteCount(r.u64())
	m.StateSum = r.sum()
	m.NextSegment = format.SegIndex(r.u32())
	for _, at := range []*Position{&m.At.Hot, &m.At.Cold} {
		*at = Position{format.FileSeq(r.u32()), format.PageNo(r.u32()), format.PageNo(r.u32()), format.BatchSeq(r.u64())}
		r.check(at.LastPage <= at.Page && at.Page.Bytes() <= format.MaxFileSize)
	}
	parts, files := int(r.u32()), int(r.u32())
	r.check(parts <= len(r.p)/partUseSize && files <= (len(r.p)-parts*partUseSize)/4)
	if r.bad {
		return
	}
	for range parts {
		m.Parts = append(m.Parts, Part{Generation(r.u32()), int(r.u32())})
	}
	for range files {
		m.Files = append(m.Files, format.FileSeq(r.u32()))
	}
	r.check(m.Generation != 0 && m.ordered() && (parts == 0 || m.Parts[parts-1].Generation <= m.Generation))
}

func (m *Manifest) ordered() bool {
	for i := range m.Parts {
		if i > 0 && m.Parts[i].Generation <= m.Parts[i-1].Generation || m.Parts[i].Leaves > maxLeaves {
			return false
		}
	}
	for i := range m.Files {
		if i > 0 && m.Files[i] <= m.Files[i-1] {
			return false
		}
	}
	return true
}

// ManifestName returns the file name of the manifest in slot 0 or 1.
func ManifestName(slot int) string { return format.FileName(format.ManifestPrefix, uint32(slot)) }

// StateName returns the file name of the state of checkpoint g.
func StateName(g Generation) string { return format.FileName(format.StatePrefix, uint32(g)) }

// LeavesName returns the name of the file of index leaves that checkpoint g wrote.
func LeavesName(g Generation) string { return format.FileName(format.LeavesPrefix, uint32(g)) }

// CountsName returns the name of the file with the block counts of checkpoint g.
func CountsName(g Generation) string { return format.FileName(format.CountsPrefix, uint32(g)) }

// Names returns the names of the files that the checkpoint needs, except for the manifest itself.
func (m *Manifest) Names() []string {
	names := []string{StateName(m.Generation)}
	for _, p := range m.Parts {
		names = append(names, LeavesName(p.Generation))
	}
	return names
}

// Highest returns the highest log file number that m mentions. It is at least the highest that
// existed when the checkpoint was taken.
func (m *Manifest) Highest() format.FileSeq {
	top := max(m.At.Hot.File, m.At.Cold.File)
	if n := len(m.Files); n > 0 {
		top = max(top, m.Files[n-1])
	}
	return top
}

// Behind reports whether the log file with header h lies entirely before the checkpoint position p.
func (p *Positions) Behind(h *format.FileHeader) bool {
	if h.Kind == format.Cold {
		return h.Seq < p.Cold.File
	}
	return h.Seq < p.Hot.File
}
