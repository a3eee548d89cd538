package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
)

// OS returns the operating system's file system.
func OS() FS { return osFS{} }

type osFS struct{}

const (
	filePerm = 0o640
	dirPerm  = 0o750
	// maxIovecs is the maximum number of buffers in one pwritev.
	maxIovecs = MaxPieces
)

func pathError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: name, Err: err}
}

// RetryEINTR repeats a system call while a signal interrupts it, as happens on network mounts.
func RetryEINTR(fn func() error) error {
	for {
		if err := fn(); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

func (osFS) OpenFile(name string, mode Mode) (File, error) {
	flags := unix.O_CLOEXEC
	if mode&(ReadWrite|Create) != 0 {
		flags |= unix.O_RDWR
	}
	if mode&Create != 0 {
		flags |= unix.O_CREAT | unix.O_EXCL
	}
	direct := mode&Direct != 0
	fd, err := open(name, flags, direct)
	if direct && errors.Is(err, unix.EINVAL) { // tmpfs and some FUSE file systems
		direct = false
		if mode&Create != 0 {
			flags &^= unix.O_EXCL // the failed open may have created the file
		}
		fd, err = open(name, flags, false)
	}
	if err != nil {
		return nil, pathError("open", name, err)
	}
	return &osFile{fd: fd, name: name, direct: direct}, nil
}

func open(name string, flags int, direct bool) (fd int, err error) {
	if direct {
		flags |= unix.O_DIRECT
	}
	err = RetryEINTR(func() error {
		fd, err = unix.Open(name, flags, filePerm)
		return err
	})
	return fd, err
}

func (osFS) Rename(from, to string) error { return os.Rename(from, to) }
func (osFS) Remove(name string) error     { return os.Remove(name) }

func (osFS) List(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir) // sorted
	if err != nil {
		return nil, err
	}
	return sliceutil.Map(entries, fs.DirEntry.Name), nil
}

func (o osFS) MkdirAll(dir string) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	parent := filepath.Dir(dir)
	if parent != dir {
		if err := o.MkdirAll(parent); err != nil {
			return err
		}
	}
	if err := os.Mkdir(dir, dirPerm); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return o.SyncDir(parent)
}

// SyncDir syncs dir. If this process holds a lock in dir, it needs no new descriptor.
func (osFS) SyncDir(dir string) error {
	if f := locked.use(dir); f != nil {
		defer f.users.RUnlock()
		return pathError("fsync", dir, unix.Fsync(int(f.dir.Fd())))
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return pathError("fsync", dir, unix.Fsync(int(d.Fd())))
}

func (osFS) Stat(name string) (block.ByteCount, error) {
	info, err := os.Stat(name)
	if err != nil {
		return 0, err
	}
	return block.ByteCount(info.Size()), nil
}

func (osFS) Lock(name string) (io.Closer, error) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, filePerm)
	if err != nil {
		return nil, err
	}
	err = RetryEINTR(func() error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) })
	if err != nil {
		f.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, ErrLocked
		}
		return nil, pathError("flock", name, err)
	}
	l, err := locked.add(f, filepath.Dir(name))
	if err != nil {
		f.Close()
		return nil, err
	}
	return l, nil
}

func (osFS) Space(dir string) (Space, error) {
	var st unix.Statfs_t
	if err := RetryEINTR(func() error { return unix.Statfs(dir, &st) }); err != nil {
		return Space{}, pathError("statfs", dir, err)
	}
	unit := block.ByteCount(st.Bsize)
	return Space{Total: block.ByteCount(st.Blocks) * unit, Free: block.ByteCount(st.Bavail) * unit}, nil
}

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
