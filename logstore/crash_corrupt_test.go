package logstore

import (
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/logstore/format"
)

// corruption is silent corruption of durable data on a disk: flipped bits, a write that the disk
// acknowledged but misdirected, lost or truncated, or a lost directory entry.
type corruption struct {
	c     *crasher
	what  string
	disk  *memfs.FS
	clean *Store // a store on an uncorrupted copy of the disk
	all   []framed
	// hit is the set of corrupted batch pages, and gone the set of entirely unreadable log files.
	hit  map[spot]bool
	gone map[format.FileSeq]bool
}

// spot is a page of a log file.
type spot struct {
	file format.FileSeq
	page format.PageNo
}

// framed is a batch on the uncorrupted disk.
type framed struct {
	file    *logFile
	at, end format.PageNo
	payload format.PageNo // first page of the payload
	recs    []format.Descriptor
	// proven is set if the batch is followed by something that was written after it was durable.
	// The loss of any other batch cannot be detected (rules E to G of the decision table).
	proven bool
}

// corrupt corrupts disk in a random way. It returns nil if there is nothing to corrupt.
func (c *crasher) corrupt(disk *memfs.FS, r *rand.Rand) *corruption {
	cfg := c.config()
	cfg.ReadOnly = true
	clean, err := Open(disk.CrashClone(r, 1), "/store", diskA, cfg)
	if err != nil {
		c.fatalf("looking at what a cut has left: %v", err)
	}
	h := &corruption{c: c, disk: disk, clean: clean, hit: map[spot]bool{}, gone: map[format.FileSeq]bool{}}
	for _, f := range clean.files.Load().all {
		h.frames(f)
	}
	kinds := []func(*rand.Rand) bool{
		h.corruptBatch, h.corruptBatch, h.corruptCheckpoint, h.corruptCheckpoint, h.corruptHeader, h.corruptBothHeaders, h.corruptFooter,
		h.loseWrite, h.cutWrite, h.misdirect, h.misdirect, h.loseName,
	}
	if c.plan.paged && r.IntN(2) == 0 {
		kinds = []func(*rand.Rand) bool{h.corruptCheckpoint}
	}
	if len(h.all) == 0 || !kinds[r.IntN(len(kinds))](r) {
		h.close()
		return nil
	}
	return h
}

func (h *corruption) close() { _ = h.clean.Close() }

// frames records the batches of a file.
func (h *corruption) frames(f *logFile) {
	rd := newFrameReader(f, f.reader, format.PageNo(f.end.Load()))
	defer rd.close()
	for at := format.PageNo(format.HeaderCopies); at < rd.size; {
		st, err := rd.decode(at)
		must(h.c.t, err)
		if st != format.FrameGood {
			h.c.fatalf("%s has no batch at page %d of %d", f.name, at, rd.size)
		}
		fr := &rd.frame
		h.all = append(h.all, framed{
			file: f, at: at, end: fr.End(), payload: at + format.PageNo(fr.HeaderPages), recs: slices.Clone(fr.Recs),
			proven: fr.End() < rd.size || !h.newest(f),
		})
		at = fr.End()
	}
}

// newest reports whether f is the last file of its log.
func (h *corruption) newest(f *logFile) bool {
	return !slices.ContainsFunc(h.clean.files.Load().all, func(o *logFile) bool {
		return o.header.Kind == f.header.Kind && o.header.Seq > f.header.Seq
	})
}

// cleaned reports whether files have been cleaned, so that the log no longer has all records.
func (h *corruption) cleaned() bool {
	files := h.clean.files.Load()
	return slices.ContainsFunc(files.all, func(f *logFile) bool {
		return f.header.Kind == format.Cold || f.header.PrevSeq != 0 && files.find(f.header.PrevSeq) == nil
	})
}

// lossy reports whether the log itself has lost anything.
func (h *corruption) lossy() bool { return len(h.hit) > 0 || len(h.gone) > 0 }

// loses reports whether the log may have lost the records of a batch.
func (h *corruption) loses(b *framed) bool {
	for at := b.at; at < b.payload; at++ {
		if h.hit[spot{b.file.header.Seq, at}] {
			return true
		}
	}
	return h.gone[b.file.header.Seq]
}

// payloadOnly reports whether nothing but data blocks was corrupted.
func (h *corruption) payloadOnly() bool {
	return len(h.gone) == 0 && !slices.ContainsFunc(h.all, func(b framed) bool { return h.loses(&b) || h.losesConfig(&b) })
}

func (h *corruption) losesConfig(b *framed) bool {
	at := b.payload
	for i := range b.recs {
		for range b.recs[i].Payload() {
			if b.recs[i].Type == format.TypeConfig && h.hit[spot{b.file.header.Seq, at}] {
				return true
			}
			at++
		}
	}
	return false
}

// losesBirth reports whether a configuration of the segment is lost.
func (h *corruption) losesBirth(seg format.SegIndex) bool {
	return slices.ContainsFunc(h.all, func(b framed) bool {
		return (h.loses(&b) || h.losesConfig(&b)) &&
			slices.ContainsFunc(b.recs, func(d format.Descriptor) bool { return d.Seg == seg && d.Type == format.TypeConfig })
	})
}

// lost reports whether every copy of a record in the hot log is corrupted. The cold log does not
// count: it only gives the blocks' current locations, and serves a rebuild from the logs alone.
func (h *corruption) lost(seg format.SegIndex, l block.LSN) bool {
	return !slices.ContainsFunc(h.all, func(b framed) bool {
		return b.file.header.Kind == format.Hot && !h.loses(&b) && slices.ContainsFunc(b.recs, func(d format.Descriptor) bool {
			return d.Seg == seg && d.LSN == l && d.Type.IsChange()
		})
	})
}

// excuses reports whether a read of the block at l may fail. It may in these cases:
//
//   - The block's page or file was corrupted.
//   - Its file was cleaned, and the record that moved or overwrote it is lost.
//   - Its batch was torn, which goes unnoticed if a lost file may have followed it.
//   - Its cipher metadata is lost.
func (h *corruption) excuses(s *Store, l format.Location) bool {
	if h.hit[spot{l.File, format.PageNo(l.Page)}] || h.gone[l.File] {
		return true
	}
	at := slices.IndexFunc(h.all, func(b framed) bool {
		return b.file.header.Seq == l.File && b.at <= format.PageNo(l.Page) && format.PageNo(l.Page) < b.end
	})
	if at < 0 && len(h.gone) > 0 || at >= 0 && l.Flags == format.LocEncrypted && h.loses(&h.all[at]) {
		return true
	}
	lost := slices.ContainsFunc(h.all, func(b framed) bool { return h.loses(&b) })
	return lost && s.files.Load().find(l.File) == nil
}

// damage records that pages [from, to) of a log file are corrupted, as far as they hold batches.
func (h *corruption) damage(f *logFile, from, to format.PageNo) {
	if from == 0 && to >= format.HeaderCopies {
		h.gone[f.header.Seq] = true
	}
	for i := range h.all {
		b := &h.all[i]
		for at := max(from, b.at); b.file == f && at < min(to, b.end); at++ {
			h.hit[spot{f.header.Seq, at}] = true
		}
	}
}

// oneOf returns a random proven batch.
func (h *corruption) oneOf(r *rand.Rand) (framed, bool) {
	proven := slices.DeleteFunc(slices.Clone(h.all), func(b framed) bool { return !b.proven })
	if len(proven) == 0 {
		return framed{}, false
	}
	return proven[r.IntN(len(proven))], true
}

func (h *corruption) anyFile(r *rand.Rand) *logFile {
	all := h.clean.files.Load().all
	return all[r.IntN(len(all))]
}

func (h *corruption) flip(r *rand.Rand, name string, at int) bool {
	mask := byte(1) << r.IntN(8)
	h.what += fmt.Sprintf("bit flip of %02x at %d of %s ", mask, at, name)
	return h.disk.Damage("/store/"+name, at, mask)
}

// write writes p to a file. Zeroes make the pages look as if they were never written.
func (h *corruption) write(name string, at format.PageNo, p []byte) {
	w, err := h.disk.OpenFile("/store/"+name, vfs.ReadWrite)
	must(h.c.t, err)
	must(h.c.t, w.WritevAt([][]byte{p}, offset(at)))
	must(h.c.t, w.SyncMeta())
	must(h.c.t, w.Close())
}

// corruptBatch flips a bit in a proven batch.
func (h *corruption) corruptBatch(r *rand.Rand) bool {
	b, ok := h.oneOf(r)
	if !ok {
		return false
	}
	page := b.at + format.PageNo(r.IntN(int(b.end-b.at)))
	at := int(page) * format.PageSize
	if r.IntN(2) == 0 {
		at += r.IntN(256) // where headers have most of their content
	} else {
		at += r.IntN(format.PageSize)
	}
	h.damage(b.file, page, page+1)
	return h.flip(r, b.file.name, at)
}

// corruptCheckpoint flips a bit in one checkpoint file, or in each.
func (h *corruption) corruptCheckpoint(r *rand.Rand) bool {
	names, err := h.disk.List("/store")
	must(h.c.t, err)
	names = slices.DeleteFunc(names, func(name string) bool {
		_, manifest := format.ParseName(format.ManifestPrefix, name)
		size, err := h.disk.Stat(path.Join("/store", name))
		return err != nil || size == 0 || !manifest && !isCheckpointData(name)
	})
	if len(names) == 0 {
		return false
	}
	r.Shuffle(len(names), func(i, k int) { names[i], names[k] = names[k], names[i] })
	if kind := []string{format.LeavesPrefix, format.StatePrefix, format.ManifestPrefix, ""}[r.IntN(4)]; kind != "" {
		names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, kind) })
		names = names[:min(1, len(names))]
	}
	for _, name := range names {
		size, err := h.disk.Stat(path.Join("/store", name))
		must(h.c.t, err)
		if r.IntN(4) > 0 {
			size = min(size, 8*crashBlocks) // the first places of a leaf, or a manifest's fields
		}
		h.flip(r, name, r.IntN(int(size)))
	}
	return len(names) > 0
}

// corruptHeader flips a bit in one copy of a log file's header.
func (h *corruption) corruptHeader(r *rand.Rand) bool {
	return h.flip(r, h.anyFile(r).name, r.IntN(format.HeaderCopies)*format.PageSize+r.IntN(80))
}

// corruptBothHeaders corrupts both copies of a header, so that the file's batches can no longer be
// recognized.
func (h *corruption) corruptBothHeaders(r *rand.Rand) bool {
	f := h.anyFile(r)
	h.damage(f, 0, format.HeaderCopies)
	return h.flip(r, f.name, r.IntN(80)) && h.flip(r, f.name, format.PageSize+r.IntN(80))
}

// corruptFooter flips a bit in a footer. The batches still have the same information.
func (h *corruption) corruptFooter(r *rand.Rand) bool {
	with := slices.DeleteFunc(slices.Clone(h.clean.files.Load().all), func(f *logFile) bool { return readFooter(f, f.reader) == nil })
	if len(with) == 0 {
		return false
	}
	f := with[r.IntN(len(with))]
	t := readFooter(f, f.reader)
	trailer := int(f.header.Pages-1) * format.PageSize
	if t.Length == 0 || r.IntN(4) == 0 {
		return h.flip(r, f.name, trailer+r.IntN(40))
	}
	return h.flip(r, f.name, trailer-int(format.PagesFor(t.Length))*format.PageSize+r.IntN(t.Length))
}

// loseWrite simulates a batch that the disk acknowledged but did not write.
func (h *corruption) loseWrite(r *rand.Rand) bool {
	b, ok := h.oneOf(r)
	if ok {
		h.unwrite(b, b.at)
	}
	return ok
}

// cutWrite simulates a batch of which the disk wrote only the first pages.
func (h *corruption) cutWrite(r *rand.Rand) bool {
	b, ok := h.oneOf(r)
	if !ok || b.end-b.at < 2 {
		return false
	}
	h.unwrite(b, b.at+1+format.PageNo(r.IntN(int(b.end-b.at)-1)))
	return true
}

func (h *corruption) unwrite(b framed, from format.PageNo) {
	h.what += fmt.Sprintf("pages %d to %d of %s were not written ", from, b.end, b.file.name)
	h.write(b.file.name, from, zeroes()[:int(b.end-from)*format.PageSize])
	h.damage(b.file, from, b.end)
}

// misdirect simulates a batch that the disk wrote elsewhere, in any log file, but not over an
// unproven batch.
func (h *corruption) misdirect(r *rand.Rand) bool {
	b, ok := h.oneOf(r)
	if !ok {
		return false
	}
	n := b.end - b.at
	buf := slab.Get(int(n) * format.PageSize)
	defer buf.Release()
	must(h.c.t, b.file.read(buf.Bytes(), b.at))
	to := h.anyFile(r)
	at := format.PageNo(r.IntN(int(to.header.Pages - n + 1)))
	if r.IntN(6) == 0 {
		at = 0
	}
	if slices.ContainsFunc(h.all, func(o framed) bool { return o.file == to && !o.proven && at < o.end && o.at < at+n }) {
		return false
	}
	h.unwrite(b, b.at)
	h.what += fmt.Sprintf("but over page %d of %s ", at, to.name)
	h.write(to.name, at, buf.Bytes())
	h.damage(to, at, at+n)
	return true
}

// loseName removes a log file from the directory. The loss of the last hot file can be detected
// only from the marker or the previous file's footer.
func (h *corruption) loseName(r *rand.Rand) bool {
	f := h.anyFile(r)
	if f.header.Kind == format.Hot && h.newest(f) && h.clean.hot.newest.file != f.header.Seq {
		before := h.clean.files.Load().find(f.header.PrevSeq)
		if before == nil || readFooter(before, before.reader) == nil {
			return false
		}
	}
	h.what += f.name + " is gone "
	h.gone[f.header.Seq] = true
	must(h.c.t, h.disk.Remove("/store/"+f.name))
	must(h.c.t, h.disk.SyncDir("/store"))
	return true
}
