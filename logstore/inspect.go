package logstore

import (
	"cmp"
	"errors"
	"io/fs"
	"path"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/internal/blockmap"
)

// FileInfo describes a log file that Inspect has found.
type FileInfo struct {
	Name       string          `json:"name"`
	Kind       string          `json:"kind"` // hot or cold
	Disk       string          `json:"disk"`
	Size       block.ByteCount `json:"size"`
	FullSize   block.ByteCount `json:"full_size"` // the length that it may grow to
	Previous   string          `json:"previous,omitempty"`
	PrevValid  block.ByteCount `json:"previous_valid"` // where the previous file ended
	BadHeaders int             `json:"bad_headers"`
	FooterEnd  block.ByteCount `json:"footer_end,omitempty"` // where the footer says the batches end; 0 without an intact footer
	Footer     int             `json:"footer_batches,omitempty"`
	Version    uint32          `json:"version"`
}

// BatchInfo describes one group commit.
type BatchInfo struct {
	File    string          `json:"file"`
	Offset  block.ByteCount `json:"offset"`
	Batch   int             `json:"batch"`
	Header  block.ByteCount `json:"header_bytes"`
	Payload block.ByteCount `json:"payload_bytes"`
	Records int             `json:"records"`
}

// RecordInfo describes one record of the most recently reported batch.
type RecordInfo struct {
	Type      string            `json:"type"`
	Segment   int               `json:"segment_number"`
	LSN       string            `json:"lsn,omitempty"`
	Prev      string            `json:"prev,omitempty"`
	Block     block.Index       `json:"block"`
	Count     block.Count       `json:"count"`
	Flags     int               `json:"flags"`
	Payload   block.ByteCount   `json:"payload_offset,omitempty"`
	Sums      []block.Sum       `json:"sums,omitempty"`
	Encrypted bool              `json:"encrypted,omitempty"`
	Epoch     block.VolumeEpoch `json:"epoch,omitempty"` // the promised epoch, for promise, config and status
	Source    string            `json:"source,omitempty"`
	// File is the log file that the record declares emptied (FREE) or ended (SEAL). A FREE record also
	// has the number of remaining log files, and the last batch of the cleaner's output log. A SEAL
	// record has the offset at which the file ended.
	File      string          `json:"file,omitempty"`
	Remain    int             `json:"files_remaining,omitempty"`
	ColdBatch int             `json:"cold_batch,omitempty"`
	End       block.ByteCount `json:"end,omitempty"`
	// SegmentID is set for config records.
	SegmentID string `json:"segment,omitempty"`
	Config    []byte `json:"config,omitempty"`
}

// LogSummary is the result of Inspect.
type LogSummary struct {
	LastFile string          `json:"last_file"`
	End      block.ByteCount `json:"end"`                      // where the log ends in LastFile
	LastCold string          `json:"last_cold_file,omitempty"` // the same for the cold log
	ColdEnd  block.ByteCount `json:"cold_end,omitempty"`
	Torn     bool            `json:"torn"`
	Marked   bool            `json:"marked"` // the last batch is a SYNCMARK, so the one before was durable
	Files    int             `json:"files"`
	Batches  int             `json:"batches"`
	Records  int             `json:"records"`
	Damages  int             `json:"damages"`
}

// Inspector receives the contents of a log, in log order. Nil functions are skipped. An error from
// any function ends the inspection.
type Inspector struct {
	File   func(FileInfo) error
	Batch  func(BatchInfo) error
	Record func(RecordInfo) error
	Damage func(Damage) error
}

// Inspect reads the log in dir, using the same decoder and decisions as Open, and changes nothing.
// No daemon may have the log open. Error kinds: NotFound (dir has no log), Version, Unavailable.
func Inspect(fsys vfs.FS, dir string, in Inspector) (LogSummary, error) {
	lock, err := fsys.Lock(path.Join(dir, format.LockName))
	if errors.Is(err, fs.ErrNotExist) {
		return LogSummary{}, block.Wrap(block.NotFound, err, "there is no log store in %s", dir)
	}
	if err != nil {
		return LogSummary{}, block.Wrap(block.Unavailable, err, "log store %s cannot be locked: stop its daemon first", dir)
	}
	defer lock.Close()
	parts, err := openForInspection(fsys, dir)
	defer closeFound(parts)
	if err != nil {
		return LogSummary{}, err
	}
	newest, err := readNewest(fsys, dir, diskOf(parts))
	if err != nil {
		return LogSummary{}, err
	}
	v := inspection{Inspector: in, freed: newFreed()}
	hot, cold := byKind(parts)
	w := walker{parts: hot, v: &v, ignoreFooters: true, open: func(name string) (vfs.File, error) { return fsys.OpenFile(path.Join(dir, name), vfs.Direct) }}
	c := w
	c.parts, w.newest = cold, newest.file
	if err := w.walk(); err != nil {
		return v.sum, err
	}
	v.sum.LastFile, v.sum.End = format.LogName(w.end.seq), w.end.page.Bytes()
	v.sum.Torn, v.sum.Marked = w.end.torn, w.end.marked
	if len(cold) > 0 {
		if err := c.walk(); err != nil {
			return v.sum, err
		}
		v.sum.LastCold, v.sum.ColdEnd = format.LogName(c.end.seq), c.end.page.Bytes()
	}
	return v.sum, v.reportMissing()
}

// Identify returns the disk id from the first readable log file header in dir, so that the caller
// can open the log with ReadOnly. Error kinds: any from Inspect, Corrupt.
func Identify(fsys vfs.FS, dir string) (block.DiskID, error) {
	parts, err := openForInspection(fsys, dir)
	defer closeFound(parts)
	if err != nil {
		return block.DiskID{}, err
	}
	for _, p := range parts {
		if p.file != nil {
			return p.file.header.Disk, nil
		}
	}
	return block.DiskID{}, block.Errorf(block.Corrupt, "no log file in %s has a readable header", dir)
}

// Present reports whether dir holds log files, readable or not. A dir that
// does not exist holds none. Error kind: Unavailable.
func Present(fsys vfs.FS, dir string) (bool, error) {
	names, err := fsys.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, diskError(err, "listing", dir)
	}
	return slices.ContainsFunc(names, func(name string) bool {
		seq, ok := format.ParseName(format.LogPrefix, name)
		return ok && seq != 0
	}), nil
}

func openForInspection(fsys vfs.FS, dir string) (parts []foundFile, err error) {
	names, err := fsys.List(dir)
	if err != nil {
		return nil, block.Wrap(block.NotFound, err, "no log store can be read in %s", dir)
	}
	pool := vfs.NewPool(fsys, DefaultOpenFiles)
	for _, name := range names {
		seq, ok := format.ParseName(format.LogPrefix, name)
		if !ok || seq == 0 {
			continue
		}
		p := foundFile{seq: format.FileSeq(seq), name: name}
		if p.size, err = fsys.Stat(path.Join(dir, name)); err != nil {
			return parts, diskError(err, "examining", name)
		}
		p.file, p.bad, err = openLogFile(pool, dir, name)
		if err != nil && block.KindOf(err) != block.Corrupt {
			return parts, err
		}
		parts = append(parts, p)
	}
	if len(parts) == 0 {
		return nil, block.Errorf(block.NotFound, "there is no log in %s", dir)
	}
	slices.SortFunc(parts, bySeq)
	return parts, nil
}

type inspection struct {
	Inspector
	sum   LogSummary
	freed freedFiles
	gone  []Damage // missing files, which later FREEs may explain
}

// reportMissing reports the files that are missing and were not freed.
func (v *inspection) reportMissing() error {
	for _, d := range v.gone {
		if n, ok := format.ParseName(format.LogPrefix, d.File); ok && v.freed.files[format.FileSeq(n)] {
			continue
		}
		v.sum.Damages++
		if err := call(v.Damage, d); err != nil {
			return err
		}
	}
	return nil
}

func (v *inspection) file(f *logFile, bad int) error {
	v.sum.Files++
	h := &f.header
	size, err := f.reader.Size()
	if err != nil {
		return diskError(err, "examining", f.name)
	}
	info := FileInfo{Name: f.name, Kind: h.Kind.String(), Disk: h.Disk.String(), Size: size,
		FullSize: h.Pages.Bytes(), PrevValid: h.PrevValid.Bytes(), BadHeaders: bad, Version: h.Version}
	if h.PrevSeq != 0 {
		info.Previous = format.LogName(h.PrevSeq)
	}
	if t := readFooter(f, f.reader); t != nil {
		info.FooterEnd, info.Footer = t.End.Bytes(), t.Batches
	}
	if bad > 0 {
		if err := v.damage(Damage{Kind: DamageHeader, File: f.name, Length: format.PageSize}); err != nil {
			return err
		}
	}
	return call(v.File, info)
}

func call[T any](fn func(T) error, what T) error {
	if fn == nil {
		return nil
	}
	return fn(what)
}

func (v *inspection) damage(d Damage) error {
	if d.Kind == DamageFile && d.Length == 0 {
		v.gone = append(v.gone, d)
		return nil
	}
	v.sum.Damages++
	return call(v.Damage, d)
}

func (v *inspection) batch(f *logFile, fr *format.Frame, rd *frameReader) error {
	v.sum.Batches++
	v.sum.Records += len(fr.Recs)
	for i := range fr.Recs {
		if fr.Recs[i].Type == format.TypeFree {
			v.freed.add(&fr.Recs[i])
		}
	}
	err := call(v.Batch, BatchInfo{
		File: f.name, Offset: fr.Page.Bytes(), Batch: int(fr.Seq), Header: format.PageNo(fr.HeaderPages).Bytes(),
		Payload: fr.PayloadPages.Bytes(), Records: len(fr.Recs),
	})
	if err != nil || v.Record == nil {
		return err
	}
	for _, r := range fr.Each() {
		info, err := describeRecord(r.Desc, r.Sums, r.At, rd)
		if err != nil {
			return err
		}
		if err := v.Record(info); err != nil {
			return err
		}
	}
	return nil
}

func describeRecord(d *format.Descriptor, sums []block.Sum, at format.PageNo, rd *frameReader) (RecordInfo, error) {
	info := RecordInfo{Type: d.Type.String(), Segment: int(d.Seg), Flags: int(d.Flags)}
	if d.Payload() > 0 {
		info.Payload, info.Sums, info.Encrypted = at.Bytes(), slices.Clone(sums), d.Encrypted
	}
	switch d.Type {
	case format.TypePromise, format.TypeStatus, format.TypeConfig:
		info.Epoch = block.VolumeEpoch(d.Block)
	case format.TypeFree:
		info.File, info.Remain, info.ColdBatch = format.LogName(format.FileSeq(d.Block)), int(d.Count), int(d.LSN)
		return info, nil
	case format.TypeSeal:
		info.File, info.End = format.LogName(format.FileSeq(d.Block)), format.PageNo(d.Count).Bytes()
		return info, nil
	case format.TypeHydrate:
		info.Count = block.Count(d.Count)
	default:
		info.Block, info.Count = block.Index(d.Block), block.Count(d.Count)
	}
	if d.LSN != 0 {
		info.LSN, info.Prev = d.LSN.String(), d.Prev.String()
	}
	switch d.Type {
	case format.TypeReloc:
		info.Source = format.LogName(d.Source.File) + " at " + format.PageNo(d.Source.Page).Bytes().String()
	case format.TypeConfig:
		p, _, err := rd.config(at, sums)
		if err != nil {
			return info, err
		}
		if id, config, ok := format.DecodeConfig(p); ok {
			info.SegmentID, info.Config = id.String(), config
		}
	}
	return info, nil
}

// CheckpointInfo describes one of a store's two checkpoints, as Open would find it.
type CheckpointInfo struct {
	Manifest string `json:"manifest"`
	// Used reports whether Open would start from this checkpoint. Why gives the reason.
	Used        bool             `json:"used"`
	Why         string           `json:"why"`
	Damage      string           `json:"damage,omitempty"` // set if it cannot be read
	Version     uint32           `json:"version,omitempty"`
	Generation  uint32           `json:"generation,omitempty"`
	Disk        string           `json:"disk,omitempty"`
	Hot         *CheckpointPlace `json:"hot,omitempty"`
	Cold        *CheckpointPlace `json:"cold,omitempty"` // nil if no block was ever moved
	NextSegment int              `json:"next_segment_number,omitempty"`
	LogFiles    int              `json:"log_files,omitempty"`
	State       *PartInfo        `json:"state,omitempty"`
	Parts       []PartInfo       `json:"parts,omitempty"`
	Segments    []SavedSegment   `json:"segments,omitempty"`
}

// CheckpointPlace is the position up to which a checkpoint covers a log.
type CheckpointPlace struct {
	File   string          `json:"file"`
	Offset block.ByteCount `json:"offset"`
	Batch  int             `json:"batch"`
}

// PartInfo describes one of a checkpoint's files.
type PartInfo struct {
	File   string          `json:"file"`
	Size   block.ByteCount `json:"size"`
	Leaves int             `json:"leaves,omitempty"` // leaves in the file
	Used   int             `json:"used,omitempty"`   // leaves that this checkpoint uses
}

// SavedSegment describes a segment in a checkpoint.
type SavedSegment struct {
	Segment  string            `json:"segment"`
	Number   int               `json:"segment_number"`
	SCL      string            `json:"scl"`
	Floor    string            `json:"floor"`
	Promised block.VolumeEpoch `json:"promised"`
	Damaged  bool              `json:"damaged"`
	Records  int               `json:"records"` // above the floor, on the chain or off it
	Leaves   int               `json:"leaves"`
	Batch    int               `json:"batch"` // the last hot log batch that this state includes
}

// InspectCheckpoints reads the checkpoints in dir, using the same decoder and decisions as Open,
// and changes nothing. No daemon may have the log open. An unreadable checkpoint is reported in its
// Damage field. Error kinds: any from Inspect.
func InspectCheckpoints(fsys vfs.FS, dir string) ([]CheckpointInfo, error) {
	parts, err := openForInspection(fsys, dir)
	defer closeFound(parts)
	if err != nil {
		return nil, err
	}
	lock, err := fsys.Lock(path.Join(dir, format.LockName))
	if err != nil {
		return nil, block.Wrap(block.Unavailable, err, "log store %s cannot be locked: stop its daemon first", dir)
	}
	defer lock.Close()
	cfg, err := Config{ReadOnly: true}.withDefaults()
	if err != nil {
		return nil, err
	}
	s := newStore(fsys, dir, diskOf(parts), cfg, lock)
	var all []slotInfo
	for slot := range s.ckpt.manifests {
		all = append(all, opener{s}.inspectSlot(slot))
	}
	slices.SortStableFunc(all, func(a, b slotInfo) int { return cmp.Compare(b.Generation, a.Generation) })
	return chooseCheckpoint(all, parts), nil
}

type slotInfo struct {
	CheckpointInfo
	manifest *ckpt.Manifest // nil if the checkpoint is absent or unreadable
}

// diskOf returns the disk id from the first readable file header.
func diskOf(parts []foundFile) (disk block.DiskID) {
	for _, p := range parts {
		if p.file != nil {
			return p.file.header.Disk
		}
	}
	return disk
}

// inspectSlot reads one of the two manifests, and the files that it names.
func (o opener) inspectSlot(slot int) slotInfo {
	info := slotInfo{CheckpointInfo: CheckpointInfo{Manifest: ckpt.ManifestName(slot)}}
	m, err := o.loadManifest(slot)
	if err != nil {
		info.Damage = err.Error()
	}
	if m == nil {
		return info
	}
	info.describe(m)
	r, err := o.load(m)
	if err != nil {
		info.Damage = err.Error()
		return info
	}
	info.manifest = m
	info.contents(r)
	return info
}

func (c *slotInfo) describe(m *ckpt.Manifest) {
	c.Version, c.Generation, c.Disk, c.NextSegment, c.LogFiles = m.Version, uint32(m.Generation), m.Disk.String(), int(m.NextSegment), len(m.Files)
	c.Hot, c.Cold = placeOf(m.At.Hot), placeOf(m.At.Cold)
	c.State = &PartInfo{File: ckpt.StateName(m.Generation), Size: m.StateLength}
	for _, p := range m.Parts {
		c.Parts = append(c.Parts, PartInfo{File: ckpt.LeavesName(p.Generation), Size: ckpt.LeavesSize(p.Leaves), Leaves: p.Leaves})
	}
}

func placeOf(p ckpt.Position) *CheckpointPlace {
	if p.File == 0 {
		return nil
	}
	return &CheckpointPlace{File: format.LogName(p.File), Offset: p.Page.Bytes(), Batch: int(p.Batch)}
}

// contents fills in a checkpoint's segments, and how much of each of its index files is in use.
func (c *slotInfo) contents(r *restored) {
	used := make(map[string]int)
	for _, g := range r.segs {
		x := &g.mu.index
		seg := SavedSegment{
			Segment: g.id.String(), Number: int(g.idx), SCL: x.Chain.SCL().String(), Floor: x.Chain.Floor().String(), Promised: g.mu.promised,
			Damaged: g.mu.health.declared, Records: len(x.Chain.Path()) + x.Chain.Annulled() + x.Chain.Pending(), Batch: int(g.mu.applied.Batch),
		}
		x.Settled.EachSaved(func(at blockmap.Saved) {
			seg.Leaves++
			used[ckpt.LeavesName(ckpt.Generation(at.Part))]++
		})
		c.Segments = append(c.Segments, seg)
	}
	slices.SortFunc(c.Segments, func(a, b SavedSegment) int { return cmp.Compare(a.Number, b.Number) })
	for i := range c.Parts {
		c.Parts[i].Used = used[c.Parts[i].File]
	}
}

// chooseCheckpoint marks the checkpoint that Open would start from. all is sorted newest first.
func chooseCheckpoint(all []slotInfo, parts []foundFile) (infos []CheckpointInfo) {
	used, newest := false, true
	for _, c := range all {
		switch {
		case c.Damage != "":
			c.Why = "it is damaged"
		case c.manifest == nil:
			c.Why = "there is none"
		case used:
			c.Why = "a newer checkpoint is intact"
		case !newest && !tailIntact(parts, c.manifest.At):
			c.Why = "it needs log files that were freed after the newer checkpoint; it is used only if the log alone is damaged"
		default:
			c.Used, used, c.Why = true, true, "it is the newest intact checkpoint"
		}
		newest = newest && c.Generation == 0
		infos = append(infos, c.CheckpointInfo)
	}
	return infos
}
