package logstore

import "github.com/sextantdisk/sextant/logstore/format"

// UpgradeFormat lets the store write log format 5, which builds before v0.4.0 refuse to open. The
// next batch begins a new file, and the cleaner follows when its current file is full. Once the store
// has such a file, it keeps the format after a restart.
//
// The upgrade takes no file from the space reserve. If there is no other, the store continues in its
// current file, and tries again after the next call. UpgradeFormat does not block.
func (s *Store) UpgradeFormat() {
	s.allocator.checked.Store(true)
	s.hot.upgradeDue.Store(true)
}

// upgrade begins a new file if UpgradeFormat has asked for one. Error kind: Unavailable.
func (w *hotLog) upgrade() error {
	if !w.upgradeDue.Load() {
		return nil
	}
	w.upgradeDue.Store(false)
	if w.head.file == nil || w.head.file.header.Version == format.Version {
		return nil
	}
	if err := w.rollOver(classClient); isFatal(err) {
		return err
	}
	return nil
}

// StoresLostRuns reports whether the log has reached a format in which EnqueueCopy accepts a RunLost.
func (s *Store) StoresLostRuns() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.files.Load().find(s.mu.applied.Hot.File)
	return f != nil && f.header.Checked()
}
