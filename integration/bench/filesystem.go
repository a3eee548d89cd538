package bench

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// fileSystem is ext4 on a server's disk. The path is ext4, a loop device, nbdfuse and the server,
// which works without the kernel's nbd driver.
type fileSystem struct {
	// dir is the mount point.
	dir  string
	size block.ByteCount
	undo *cleanups
	// db is started by the first job that needs it.
	db *postgres
}

// mountFileSystem formats and mounts a disk, until undo runs. It needs root. Error kinds: NotFound,
// Unavailable.
func mountFileSystem(ctx context.Context, d disk, size block.ByteCount, undo *cleanups) (*fileSystem, error) {
	// PostgreSQL's user may be unable to reach the data directory, so the mount points are elsewhere.
	top, err := tempDir(os.TempDir(), undo)
	if err != nil {
		return nil, err
	}
	fuse, dir := filepath.Join(top, "fuse"), filepath.Join(top, "ext4")
	if err := cmp.Or(os.Chmod(top, 0o711), os.Mkdir(fuse, 0o700), os.Mkdir(dir, 0o755)); err != nil {
		return nil, block.Wrap(block.Unavailable, err, "creating mount points")
	}
	image := filepath.Join(fuse, "disk")
	p, err := d.client.start(exec.Command("nbdfuse", append([]string{"-C", "1", image}, d.fuse...)...))
	if err != nil {
		return nil, err
	}
	if err := p.await(ctx, func() error { _, err := os.Stat(image); return err }); err != nil {
		_ = p.kill() // it may have exited
		return nil, err
	}
	// The steps from here on are not interrupted, so that undo knows what exists.
	ctx = context.WithoutCancel(ctx)
	undo.add(func() error {
		// The kernel releases a loop device asynchronously. nbdfuse exits when it has.
		if err := runTool(ctx, "umount", "--lazy", fuse); err != nil {
			_ = p.kill()
			return err
		}
		return p.wait()
	})
	device, err := output(exec.CommandContext(ctx, "losetup", "--find", "--show", "--direct-io=on", "--sector-size=4096", image))
	if err != nil {
		return nil, err
	}
	device = strings.TrimSpace(device)
	undo.add(func() error { return runTool(ctx, "losetup", "--detach", device) })
	if err := runTool(ctx, "mkfs.ext4", "-q", "-F", "-T", "default", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", device); err != nil {
		return nil, err
	}
	if err := runTool(ctx, "mount", device, dir); err != nil {
		return nil, err
	}
	undo.add(func() error { return runTool(ctx, "umount", dir) })
	return &fileSystem{dir: dir, size: size, undo: undo}, nil
}

// run runs one of fileJobs. Error kinds: NotFound, Unavailable.
func (f *fileSystem) run(ctx context.Context, j Job, runtime time.Duration) (Measure, error) {
	switch j.program {
	case programAppend:
		return f.appendAndSync(j, runtime)
	case programUntar:
		return f.untar(ctx, j)
	}
	if f.db == nil {
		db, err := startPostgres(ctx, filepath.Join(f.dir, "postgres"), f.size, f.undo)
		if err != nil {
			return Measure{}, err
		}
		f.db = db
	}
	return f.db.pgbench(ctx, j.Depth, runtime)
}

// appendAndSync appends to a new file, with an fsync after each write. It stops early when the file
// takes a quarter of the disk.
func (f *fileSystem) appendAndSync(j Job, runtime time.Duration) (Measure, error) {
	name := filepath.Join(f.dir, "log")
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL|os.O_APPEND, 0o600)
	if err != nil {
		return Measure{}, block.Wrap(block.Unavailable, err, "creating the file to append to")
	}
	m, err := withCPU(func() (Measure, float64, error) {
		record := make([]byte, j.BlockSize)
		rand.Read(record) // never fails
		var times []time.Duration
		start := time.Now()
		for len(times) == 0 || time.Since(start) < runtime && len(times) < int(f.size/4/j.BlockSize) {
			began := time.Now()
			_, err := file.Write(record)
			if err := cmp.Or(err, file.Sync()); err != nil {
				return Measure{}, 0, block.Wrap(block.Unavailable, err, "appending")
			}
			times = append(times, time.Since(began))
		}
		w := writeFigures(len(times), j.BlockSize, time.Since(start))
		slices.Sort(times)
		w.P50, w.P99 = microseconds(times[len(times)/2]), microseconds(times[len(times)*99/100])
		return Measure{Write: w}, float64(len(times)), nil
	})
	return m, cmp.Or(err, file.Close(), os.Remove(name))
}

// filesPerDirectory is the number of files in each directory of the archive.
const filesPerDirectory = 32

// untar unpacks an archive that fills a sixteenth of the disk, and syncs. Each file is an operation.
func (f *fileSystem) untar(ctx context.Context, j Job) (Measure, error) {
	files := int(f.size / 16 / j.BlockSize)
	var archive bytes.Buffer
	if err := writeArchive(&archive, files, j.BlockSize); err != nil {
		return Measure{}, block.Wrap(block.Unavailable, err, "building the archive")
	}
	m, err := withCPU(func() (Measure, float64, error) {
		cmd := exec.CommandContext(ctx, "tar", "-x", "-f", "-", "-C", f.dir)
		cmd.Stdin = &archive
		start := time.Now()
		if _, err := output(cmd); err != nil {
			return Measure{}, 0, err
		}
		err := runTool(ctx, "sync", "--file-system", f.dir)
		return Measure{Write: writeFigures(files, j.BlockSize, time.Since(start))}, float64(files), err
	})
	return m, cmp.Or(err, os.RemoveAll(filepath.Join(f.dir, "tree")))
}

// writeArchive writes a tar archive of files with random contents, all under the directory "tree".
func writeArchive(to io.Writer, files int, size block.ByteCount) error {
	w := tar.NewWriter(to)
	for i := range files {
		h := &tar.Header{Name: fmt.Sprintf("tree/%d/%d", i/filesPerDirectory, i), Mode: 0o644, Size: int64(size), ModTime: time.Unix(1e9, 0)}
		if err := w.WriteHeader(h); err != nil {
			return err
		}
		if _, err := io.CopyN(w, rand.Reader, h.Size); err != nil {
			return err
		}
	}
	return w.Close()
}

// writeFigures returns the rates of n writes of the given size that took d together.
func writeFigures(n int, size block.ByteCount, d time.Duration) *Figures {
	ops := float64(n) / d.Seconds()
	return &Figures{Ops: ops, BytesSecond: ops * float64(size)}
}

func microseconds(d time.Duration) float64 { return d.Seconds() * 1e6 }
