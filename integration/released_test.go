//go:build system

package integration

import (
	"archive/tar"
	"bytes"
	"encoding/binary"
	"errors"
	"flag"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/release"
)

var releasedWrite = flag.String("released.write", "", "TestReleasedFolders writes the archive of this commit, and tests nothing")

// releasedArchive returns the path of an archive with the data directories of a metadata member and
// six segment daemons, as written by a release. The logs span several files, one copy lags, and all
// daemons were killed with SIGKILL.
func releasedArchive(commit string) string { return "testdata/released-" + commit + ".tar.zst" }

// releasedBlocks is the size of the archived volume in blocks, and releasedGroup is its group size.
const (
	releasedBlocks = 1024
	releasedGroup  = "1MiB"
)

// releasedContent returns the expected contents of block b: its last write, or zeroes if it was
// trimmed or never written.
func releasedContent(b int) []byte {
	p := make([]byte, block.Size)
	turn := uint64(1 + b%3) // number of writes to block b
	if b%16 == 15 || b >= 3*releasedBlocks/4 {
		return p
	}
	for i := 0; i < len(p); i += 16 {
		binary.LittleEndian.PutUint64(p[i:], uint64(b))
		binary.LittleEndian.PutUint64(p[i+8:], turn)
	}
	if b%64 == 7 {
		copy(p[512:], strings.Repeat("sextant ", 64)) // a partial-block write
	}
	return p
}

// TestReleasedFolders checks that this build can read and overwrite all the data that each release
// stored.
func TestReleasedFolders(t *testing.T) {
	t.Parallel()
	if *releasedWrite != "" {
		writeReleased(t, *releasedWrite)
		return
	}
	for _, r := range release.Earlier() {
		t.Run(r.Version, func(t *testing.T) { openReleased(t, r.Commit) })
	}
}

func openReleased(t *testing.T, commit string) {
	dir := t.TempDir()
	unpack(t, releasedArchive(commit), dir)
	c := cluster.Start(t, cluster.Options{Dir: dir, Extra: releasedFlags()})
	conn := dial(t, c.URI(0, "v"))
	if n := conn.Size(); n != releasedBlocks*block.Size {
		t.Fatalf("the volume has %v", n)
	}
	const run = 64 // blocks at a time
	p := make([]byte, run*block.Size)
	for _, turn := range []string{"as released", "rewritten"} {
		for b := 0; b < releasedBlocks; b += run {
			if err := conn.Read(p, block.Offset(b)*block.Size); err != nil {
				t.Fatal(err)
			}
			for i := range run {
				if found, want := p[i*block.Size:][:block.Size], releasedContent(b+i); !bytes.Equal(found, want) {
					t.Fatalf("%s, block %d begins with %x, want %x", turn, b+i, found[:24], want[:24])
				}
			}
			if err := conn.Write(p, block.Offset(b)*block.Size); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func releasedFlags() map[string][]string {
	return map[string][]string{"segment": {"--log-file-size", "1MiB", "--capacity", "64MiB"}}
}

// writeReleased builds a release and has it write its archive.
func writeReleased(t *testing.T, commit string) {
	dir := t.TempDir()
	c := cluster.Start(t, cluster.Options{Binary: buildCommit(t, commit), Dir: dir, Extra: releasedFlags()})
	mustCreateSized(t, c, "v", "4MiB", releasedGroup)
	conn := dial(t, c.URI(0, "v"))
	for turn := range 3 {
		if turn == 2 {
			c.Segments[5].Kill() // so that it misses the last pass
		}
		for b := range releasedBlocks {
			if err := releasedPass(conn, b, turn); err != nil {
				t.Fatal(err)
			}
		}
	}
	c.KillAll()
	pack(t, dir, releasedArchive(commit))
}

func releasedPass(conn *stamp.Conn, b, turn int) error {
	off, p := block.Offset(b)*block.Size, releasedContent(b)
	switch {
	case b%16 == 15 && turn == 1:
		return conn.Trim(off, block.Size)
	case b%16 == 15 && turn == 0:
		return conn.Write(bytes.Repeat([]byte{1}, block.Size), off)
	case b%16 == 15 || b >= 3*releasedBlocks/4 || turn > b%3:
		return nil
	case turn < b%3 || b%64 != 7:
		for i := 8; i < len(p); i += 16 {
			binary.LittleEndian.PutUint64(p[i:], uint64(turn+1))
		}
		return conn.Write(p, off)
	}
	if err := conn.Write(bytes.Repeat(p[:16], block.Size/16), off); err != nil {
		return err
	}
	return conn.Write(p[512:1024], off+512)
}

// pack archives the files under dir, except the daemons' text logs and sockets.
func pack(t *testing.T, dir, name string) {
	t.Helper()
	var b bytes.Buffer
	z, err := zstd.NewWriter(&b, zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithWindowSize(16<<20))
	if err != nil {
		t.Fatal(err)
	}
	w := tar.NewWriter(z)
	err = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || strings.HasSuffix(path, ".log") || strings.HasSuffix(path, ".sock") {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(dir, path)
		return errors.Join(err, w.WriteHeader(&tar.Header{Name: rel, Mode: 0o600, Size: int64(len(text))}), second(w.Write(text)))
	})
	if err := errors.Join(err, w.Close(), z.Close(), os.WriteFile(name, b.Bytes(), 0o644)); err != nil {
		t.Fatal(err)
	}
}

func second(_ int, err error) error { return err }

// unpack extracts an archive into dir.
func unpack(t *testing.T, name, dir string) {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := zstd.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(r)
		path := filepath.Join(dir, filepath.FromSlash(h.Name))
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, text, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}
