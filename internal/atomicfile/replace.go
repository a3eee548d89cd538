package atomicfile

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Replace writes a file that has one writer at a time. A crash leaves either the old contents or the new
// ones, and perhaps path.new, which the next call removes. After success the new contents are durable, if
// the directory can be synced.
func Replace(path string, data []byte, mode fs.FileMode) error {
	// An existing file would keep its mode and owner. If it cannot be removed, OpenFile fails.
	_ = unix.Unlink(path + ".new")
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	return replaceWith(f, path, data)
}

// ReplacePrivate is like Replace for a file that only its owner may read. It always writes a new
// temporary file, so it also allows concurrent writers.
func ReplacePrivate(path string, data []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return err
	}
	return replaceWith(f, path, data)
}

func replaceWith(f *os.File, path string, data []byte) error {
	_, err := f.Write(data)
	if err = cmp.Or(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // err is the more useful error
		return err
	}
	err = SyncDir(filepath.Dir(path))
	if errors.Is(err, unix.EINVAL) || errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrPermission) {
		return nil // some network file systems, or a directory that may be written but not read
	}
	return err
}

// SyncDir makes a directory's entries durable.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Sync()
}
