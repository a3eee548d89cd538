package vfstest

import (
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
)

// Disk is a file system on which a test can simulate power cuts and bit rot.
type Disk interface {
	vfs.FS
	// CrashClone returns the disk after a power cut in which each unsynced item survives with
	// probability keep. On ext4 everything survives. That is a valid outcome, because a power cut
	// may spare all the data in the page cache.
	CrashClone(rng *rand.Rand, keep float64) Disk
	// Damage simulates bit rot by flipping the bits of mask in one byte of a file. It reports
	// whether that byte exists.
	Damage(name string, off int, mask byte) bool
	// Describe lists the files.
	Describe() string
}

// Memory returns an in-memory Disk. capacity limits the total size of its files, and 0 means no
// limit.
func Memory(capacity block.ByteCount) Disk { return memory{memfs.New(capacity)} }

type memory struct{ *memfs.FS }

func (m memory) CrashClone(rng *rand.Rand, keep float64) Disk {
	return memory{m.FS.CrashClone(rng, keep)}
}

// OnExt4 returns an empty Disk on the test process's shared ext4 file system. The Disk disappears
// when the process exits. OnExt4 panics without root privileges or the required tools.
func OnExt4() Disk {
	root, err := shared()
	if err == nil {
		root, err = os.MkdirTemp(root, "disk-")
	}
	if err != nil {
		panic(err)
	}
	return onExt4{root}
}

type onExt4 struct{ root string }

func (d onExt4) at(name string) string { return filepath.Join(d.root, name) }

func (d onExt4) OpenFile(name string, mode vfs.Mode) (vfs.File, error) {
	return vfs.OS().OpenFile(d.at(name), mode)
}
func (d onExt4) Rename(from, to string) error              { return vfs.OS().Rename(d.at(from), d.at(to)) }
func (d onExt4) Remove(name string) error                  { return vfs.OS().Remove(d.at(name)) }
func (d onExt4) List(dir string) ([]string, error)         { return vfs.OS().List(d.at(dir)) }
func (d onExt4) MkdirAll(dir string) error                 { return vfs.OS().MkdirAll(d.at(dir)) }
func (d onExt4) SyncDir(dir string) error                  { return vfs.OS().SyncDir(d.at(dir)) }
func (d onExt4) Stat(name string) (block.ByteCount, error) { return vfs.OS().Stat(d.at(name)) }
func (d onExt4) Lock(name string) (io.Closer, error)       { return vfs.OS().Lock(d.at(name)) }
func (d onExt4) Space(dir string) (vfs.Space, error)       { return vfs.OS().Space(d.at(dir)) }

func (d onExt4) CrashClone(*rand.Rand, float64) Disk {
	for tries := 1; ; tries++ {
		c := OnExt4()
		err := command("cp", "-a", d.root+"/.", c.(onExt4).root) // preserves holes
		if err == nil {
			return c
		}
		if tries == cloneTries {
			panic(err)
		}
	}
}

// cloneTries is the number of attempts to copy a disk. A copy fails if a file is removed while it
// runs.
const cloneTries = 5

func (d onExt4) Damage(name string, off int, mask byte) bool {
	f, err := os.OpenFile(d.at(name), os.O_RDWR, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	var b [1]byte
	if _, err := f.ReadAt(b[:], int64(off)); err != nil {
		return false
	}
	b[0] ^= mask
	_, err = f.WriteAt(b[:], int64(off))
	return err == nil && f.Sync() == nil
}

func (d onExt4) Describe() string {
	all := ""
	_ = filepath.Walk(d.root, func(name string, info os.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			all += name + " " + block.ByteCount(info.Size()).String() + "\n"
		}
		return nil
	})
	return all
}
