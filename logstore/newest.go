package logstore

import (
	"errors"
	"io/fs"
	"path"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/logstore/format"
)

// newestMarker is the state of the file that names the hot log's newest file, so that Open notices
// if that one has disappeared. A log file is named after its own name is durable, and before its
// first batch is written. The marker is overwritten in place, so a full disk can update it.
type newestMarker struct {
	file   format.FileSeq // the highest number in any slot, or 0
	slot   int            // the slot to write next: not the one with file
	exists bool
	whole  bool // all slots are allocated
}

// readNewest reads the marker in dir. One that is missing or damaged names no file. It returns only
// transient errors.
func readNewest(fsys vfs.FS, dir string, disk block.DiskID) (m newestMarker, err error) {
	f, err := fsys.OpenFile(path.Join(dir, format.NewestName), vfs.ReadOnly)
	m.exists = !errors.Is(err, fs.ErrNotExist)
	if err != nil {
		return m, onlyTransient(diskError(err, "opening", format.NewestName))
	}
	defer func() { _ = f.Close() }() // read-only
	p := make([]byte, format.PageSize)
	for slot := range format.NewestSlots {
		err := readPages(f, format.NewestName, p, format.PageNo(slot))
		if isTransient(err) {
			return m, err
		}
		m.whole = err == nil
		if n, ok := format.DecodeNewest(p); err == nil && ok && n.Disk == disk && n.File > m.file {
			m.file, m.slot = n.File, (slot+1)%format.NewestSlots
		}
	}
	return m, nil
}

// markNewest durably names the head's file in the marker. If the disk has no room to create the
// marker, the log continues without it until its next file. Error kind: Unavailable.
func (w *hotLog) markNewest() error {
	if mutant.On(mutant.NewestFileUnnamed) {
		return nil
	}
	err := w.newest.write(w.store.allocator, w.head.file.header.Seq)
	if err == nil || isFatal(err) {
		return err
	}
	w.store.cfg.Logger.Warn("cannot record which log file is the newest; its loss might go unnoticed", "file", w.head.file.name, "err", err)
	return nil
}

func (m *newestMarker) write(a *allocator, file format.FileSeq) error {
	mode, from, n := a.mode, m.slot, 1
	if !m.exists {
		mode |= vfs.Create
	}
	if !m.whole {
		from, n = 0, format.NewestSlots
	}
	p := alignedPages(n)
	for i := range n {
		format.Newest{File: file, Disk: a.disk}.Encode(p[i*format.PageSize:][:format.PageSize])
	}
	err := a.withFile(format.NewestName, mode, func(f vfs.File) error {
		m.exists = true
		if err := f.WritevAt([][]byte{p}, offset(format.PageNo(from))); err != nil {
			return diskError(err, "writing", format.NewestName)
		}
		if m.whole {
			return flushError(f.Sync(), "syncing", format.NewestName)
		}
		if err := f.SyncMeta(); err != nil {
			return flushError(err, "syncing", format.NewestName)
		}
		return flushError(a.fs.SyncDir(a.dir), "syncing", a.dir)
	})
	if err == nil {
		m.file, m.slot, m.whole = file, (from+1)%format.NewestSlots, true
	}
	return err
}

// checkNewest reports damage if the hot log ends before the file that the marker names. The log then
// continues after that file, so each replay finds the gap again until a checkpoint has passed it.
func (w *walker) checkNewest() error {
	if w.end.seq >= w.newest {
		return nil
	}
	reported := w.end.lost // by a footer
	w.end = logEnd{seq: w.newest, batch: w.end.batch, page: format.HeaderCopies, torn: true, lost: true}
	if reported {
		return nil
	}
	return w.v.damage(Damage{Kind: DamageFile, File: format.LogName(w.newest)})
}
