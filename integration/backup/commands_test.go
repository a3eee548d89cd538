//go:build system

package backup

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/seeds"
)

// dirFixture is a cluster with a volume v, which is backed up to a directory.
type dirFixture struct {
	*fixture
	dir string
}

func newDirFixture(t *testing.T) *dirFixture {
	s := &dirFixture{fixture: &fixture{T: t}, dir: t.TempDir()}
	s.c = cluster.Start(t, cluster.Options{Extra: map[string][]string{"segment": {"--log-file-size", "8MiB"}}})
	s.run("cluster", "set", "backup="+s.dir, "backup-every=1s")
	s.run("volume", "create", "v", "--size", "8MiB", "--pg-size", "4MiB")
	return s
}

// scribble writes a random MiB, and leaves the volume attached.
func (s *dirFixture) scribble(at block.ByteCount) *stamp.Conn {
	s.Helper()
	data := make([]byte, block.MiB)
	seeds.Fill(data)
	conn, err := stamp.Dial(s.Context(), s.c.URI(0, "v"))
	if err == nil {
		err = conn.Write(data, block.Offset(at))
	}
	if err != nil {
		s.Fatal(err)
	}
	return conn
}

func (s *dirFixture) export(what string) []byte {
	s.Helper()
	to := filepath.Join(s.TempDir(), "image")
	s.run("backup", "export", what, "--from", s.dir, "--to", to)
	image, err := os.ReadFile(to)
	if err != nil {
		s.Fatal(err)
	}
	return image
}

func (s *dirFixture) healthy() {
	s.Helper()
	s.run("status", "--wait", "healthy", "--timeout", "3m")
}

// packs returns the sizes of the store's uploaded packs.
func (s *dirFixture) packs() map[string]int64 {
	s.Helper()
	paths, err := filepath.Glob(filepath.Join(s.dir, "*", "*", "log", "*"))
	if err != nil {
		s.Fatal(err)
	}
	sizes := map[string]int64{}
	for _, p := range paths {
		if info, err := os.Stat(p); err == nil { // a temporary file may be gone
			sizes[p] = info.Size()
		}
	}
	return sizes
}

func (s *dirFixture) packBytes() (n block.ByteCount) {
	for _, size := range s.packs() {
		n += block.ByteCount(size)
	}
	return n
}

// stopped runs f while all daemons are stopped.
func (s *dirFixture) stopped(f func(dataDir string) error) {
	s.Helper()
	s.c.KillAll()
	for _, d := range append(s.c.Metadata[:1:1], s.c.Segments...) {
		if err := f(s.c.DataDir(d)); err != nil {
			s.Fatal(err)
		}
	}
	if err := s.c.Start(s.Context()); err != nil {
		s.Fatal(err)
	}
}

// TestK30ClaimAfterADrill runs a copy of the cluster's directories against the real store.
func TestK30ClaimAfterADrill(t *testing.T) {
	t.Parallel()
	s := newDirFixture(t)
	s.scribble(0).Close()
	s.run("snapshot", "create", "v@before")
	before := s.export("v@before")
	s.stopped(func(dir string) error { return os.CopyFS(dir+".original", os.DirFS(dir)) })
	s.scribble(6 * block.MiB).Close() // in a group that the original has not placed
	s.run("snapshot", "create", "v@drill")
	s.stopped(func(dir string) error {
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
		return os.Rename(dir+".original", dir)
	})

	s.scribble(block.MiB).Close()
	s.until("status reports the conflict", func() bool { return strings.Contains(string(s.run("status")), "backup claim") })
	if _, err := s.c.Sextant(t.Context(), "backup", "flush", "v"); err == nil || !strings.Contains(err.Error(), "backup claim") {
		t.Errorf("flush during a conflict: %v", err)
	}
	s.run("backup", "claim")
	s.healthy()
	s.run("snapshot", "create", "v@after")
	if !bytes.Equal(s.export("v@after"), s.image(s.c, "v")) {
		t.Error("after the claim, a snapshot differs from the volume")
	}
	if !bytes.Equal(s.export("v@before"), before) {
		t.Error("the snapshot from before the drill has changed")
	}
}

// TestK39FlushResets resets the backup of a detached volume, and then of an attached one.
func TestK39FlushResets(t *testing.T) {
	t.Parallel()
	s := newDirFixture(t)
	s.scribble(0).Close()
	s.run("snapshot", "create", "v@before")
	first := s.export("v@before")
	for _, attached := range []bool{false, true} {
		if attached {
			conn := s.scribble(5 * block.MiB)
			t.Cleanup(conn.Close)
			s.run("snapshot", "create", "v@attached")
		}
		stored := s.packBytes()
		s.run("backup", "flush", "v", "--reset")
		s.healthy()
		if added := s.packBytes() - stored; added < block.MiB {
			t.Errorf("attached: %v; the reset has uploaded %v", attached, added)
		}
	}
	if !bytes.Equal(s.export("v"), s.image(s.c, "v")) || !bytes.Equal(s.export("v@before"), first) {
		t.Error("after a reset, the backup is wrong")
	}
}

// TestK33LastWritesAreUploadedAfterACrash kills the gateway before it has stored a write.
func TestK33LastWritesAreUploadedAfterACrash(t *testing.T) {
	t.Parallel()
	s := newDirFixture(t)
	s.run("cluster", "set", "backup-every=1h")
	conn := s.scribble(0)
	s.run("snapshot", "create", "v@first") // the store now has a pack of this epoch
	s.scribble(5 * block.MiB).Close()
	want := s.image(s.c, "v")
	if err := s.c.Gateways[0].Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	conn.Abandon()
	s.until("the last write is stored", func() bool { return bytes.Equal(s.export("v"), want) })
}
