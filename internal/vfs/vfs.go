package vfs

import (
	"errors"
	"io"
	"slices"
	"syscall"

	"github.com/sextantdisk/sextant/internal/block"
)

// Offset is a position in a file, in bytes from its start.
type Offset int64

// DirectAlign is the required alignment of offsets, lengths and memory addresses in reads and
// writes of a Direct file.
const DirectAlign = 4096

// MaxPieces is the maximum number of buffers for ReadvAt. It is Linux's IOV_MAX.
const MaxPieces = 1024

// Mode says how a file is opened.
type Mode uint8

// The bits of a Mode.
const (
	ReadOnly  Mode = 0
	ReadWrite Mode = 1 << iota
	// Create creates an empty file, and fails with fs.ErrExist if the file exists. It implies
	// ReadWrite. The new name is durable after SyncDir.
	Create
	// Direct requests that reads and writes bypass the page cache. If the file system does not support
	// direct I/O, the file uses the page cache. File.Direct reports the outcome.
	Direct
)

// FS is a file system. Names are slash-separated paths.
type FS interface {
	// OpenFile opens name. Errors: fs.ErrNotExist, fs.ErrExist.
	OpenFile(name string, mode Mode) (File, error)
	// Rename atomically renames a file within its directory, and replaces any file with the new
	// name. The change is durable after SyncDir.
	Rename(from, to string) error
	// Remove deletes a file. The change is durable after SyncDir.
	Remove(name string) error
	// List returns the sorted base names of a directory's entries.
	List(dir string) ([]string, error)
	// MkdirAll durably creates a directory and its parents.
	MkdirAll(dir string) error
	// SyncDir makes the creations, renames and removals in dir durable.
	SyncDir(dir string) error
	// Stat returns the size of a file. Error: fs.ErrNotExist.
	Stat(name string) (block.ByteCount, error)
	// Lock acquires an exclusive lock on the named file, and creates the file if necessary. The
	// lock is held until Close or until the process exits. Errors: ErrLocked if the lock is already
	// held; fs.ErrNotExist if the directory does not exist.
	Lock(name string) (io.Closer, error)
	// Space returns the total and free space of the disk that holds dir.
	Space(dir string) (Space, error)
}

// Space is the total and free space of a disk.
type Space struct {
	Total block.ByteCount
	Free  block.ByteCount // available to an unprivileged user
}

// File is an open file.
type File interface {
	// ReadAt fills p from off. It returns io.EOF, with the count, when the
	// file ends before p is full.
	ReadAt(p []byte, off Offset) (int, error)
	// ReadvAt is like ReadAt, but fills bufs in order. There may be at most MaxPieces buffers.
	ReadvAt(bufs [][]byte, off Offset) (int, error)
	// ReadCached fills a prefix of p with the bytes at off that are already in memory, and returns
	// the length of that prefix. It never waits for the disk, and reports no errors: the caller
	// uses ReadAt for the rest. It may trigger kernel read-ahead of the missing bytes.
	ReadCached(p []byte, off Offset) int
	// Cached reports whether all n bytes at off are in memory, as far as that can be determined
	// without reading.
	Cached(off Offset, n int) bool
	// WillNeed hints that the n bytes at off will be read soon, so that they can be prefetched. It
	// does not wait for them, and may do nothing.
	WillNeed(off Offset, n int)
	// WritevAt writes all of bufs in order, starting at off, and extends the file if necessary. The
	// data is not durable until Sync: after a crash, each 512-byte sector may be old or new. After
	// an error, any part of the data may have been written.
	WritevAt(bufs [][]byte, off Offset) error
	// Sync makes durable all writes that returned before the call, up to the file's durable size
	// (fdatasync). After an error, the state of those writes is permanently unknown, so the caller
	// must never retry.
	Sync() error
	// SyncMeta is like Sync, but also makes the file's size durable (fsync).
	SyncMeta() error
	// Size returns the file's length.
	Size() (block.ByteCount, error)
	// Allocate extends the file to at least size, and reserves disk space for all of it, so that
	// writes within it cannot run out of space. Unwritten ranges read as zeroes. The change is
	// durable after SyncMeta. If there is not enough space, Allocate undoes its changes as far as
	// possible.
	Allocate(size block.ByteCount) error
	// Truncate sets the file's length. The change is durable after SyncMeta.
	Truncate(size block.ByteCount) error
	// Direct reports whether the page cache is bypassed.
	Direct() bool
	// Close closes the file. It makes nothing durable.
	Close() error
}

// ErrLocked is returned by Lock if the lock is already held.
var ErrLocked = block.Errorf(block.Unavailable, "locked by another process")

// ErrorClass classifies an operating system error by what it means for the disk.
type ErrorClass uint8

// The error classes.
const (
	// Good: there is no error.
	Good ErrorClass = iota
	// Full: the disk or its quota is full. The disk is healthy.
	Full
	// Scarce: the machine or this process is temporarily out of a resource, such as descriptors,
	// memory or time. This says nothing about the disk, and the same call may succeed later. Sync
	// is the exception: a failed Sync must never be retried.
	Scarce
	// Broken: the disk fails to read or write, or the file system has detected corruption.
	Broken
	// Refused: any other error, such as a missing file or a denied permission.
	Refused
)

// errorClasses lists the known errors. This is the only place that classifies them.
var errorClasses = []struct {
	class  ErrorClass
	errnos []syscall.Errno
}{
	{Full, []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT}},
	{Scarce, []syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS, syscall.EAGAIN, syscall.EINTR, syscall.ENOLCK}},
	{Broken, []syscall.Errno{syscall.EIO, syscall.EUCLEAN}},
}

// Classify classifies err by what it means for the disk that it came from.
func Classify(err error) ErrorClass {
	if err == nil {
		return Good
	}
	for _, v := range errorClasses {
		if slices.ContainsFunc(v.errnos, func(errno syscall.Errno) bool { return errors.Is(err, errno) }) {
			return v.class
		}
	}
	return Refused
}
