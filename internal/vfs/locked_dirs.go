package vfs

import (
	"errors"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"
)

// lockedDirs tracks the directories in which this process holds a lock. Each directory stays open
// as long as its lock is held, so that syncing it needs no new file descriptor. Otherwise a process
// that ran out of descriptors after a rename could neither make the rename durable nor undo it.
type lockedDirs struct {
	mu   sync.Mutex
	open map[string]*lockedDir
}

var locked = lockedDirs{open: map[string]*lockedDir{}}

// lockedDir is an open directory, together with the lock that keeps it open.
type lockedDir struct {
	lock *os.File
	dir  *os.File
	name string
	// users is read-locked while the directory is being synced. Close removes the directory from
	// the map before it write-locks users, so a holder of lockedDirs.mu never blocks here.
	users sync.RWMutex
}

// add takes ownership of a lock that was acquired in dir, and opens dir.
func (l *lockedDirs) add(lock *os.File, dir string) (*lockedDir, error) {
	d, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	f := &lockedDir{lock: lock, dir: d, name: filepath.Clean(dir)}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open[f.name] == nil { // otherwise another lock already keeps it open
		l.open[f.name] = f
	}
	return f, nil
}

// use returns the open directory dir, or nil if there is none. It stays open until the caller calls
// users.RUnlock.
func (l *lockedDirs) use(dir string) *lockedDir {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.open[filepath.Clean(dir)]
	if f != nil {
		f.users.RLock()
	}
	return f
}

func (l *lockedDirs) remove(f *lockedDir) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open[f.name] == f {
		delete(l.open, f.name)
	}
}

// Close releases the lock. Closing the file is not enough, because a child process that is being
// started briefly shares the open file.
func (f *lockedDir) Close() error {
	locked.remove(f)
	f.users.Lock()
	defer f.users.Unlock()
	err := RetryEINTR(func() error { return unix.Flock(int(f.lock.Fd()), unix.LOCK_UN) })
	return errors.Join(err, f.dir.Close(), f.lock.Close())
}
