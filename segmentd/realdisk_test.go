package segmentd_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/segmentd"
	"github.com/sextantdisk/sextant/segmentd/segment"
)

// permissiveRegistry is a fake metadata service that admits every daemon.
type permissiveRegistry struct{}

func (permissiveRegistry) Register(context.Context, segmentd.Registration) (block.ClusterID, error) {
	return block.ClusterID{1}, nil
}

func (permissiveRegistry) Heartbeat(context.Context, segmentd.Report) (segmentd.Orders, error) {
	return segmentd.Orders{}, nil
}

func (permissiveRegistry) VolumeEpoch(context.Context, block.VolumeID) (block.VolumeEpoch, error) {
	return 1, nil
}

func (permissiveRegistry) Placed(context.Context, block.DiskID, segmentd.SegmentRef, block.VolumeEpoch) (segmentd.Placement, error) {
	return segmentd.Placement{}, nil
}

func (permissiveRegistry) Whole(c segment.Card) (segment.Card, bool) { return c, true }

func (permissiveRegistry) Card(context.Context, block.VolumeID, block.PGIndex) (segment.Card, error) {
	return segment.Card{}, block.Errorf(block.NotFound, "no descriptors")
}

func (permissiveRegistry) Peers(context.Context, block.VolumeID, block.PGIndex) ([]wireclient.Peer, error) {
	return nil, nil
}

func (permissiveRegistry) PeersWithin(context.Context, block.VolumeID, block.PGIndex,
	block.PGIndex) (map[block.PGIndex][]wireclient.Peer, block.PGIndex, error) {
	return nil, 0, nil
}

// A data directory that has lost its log must not come back as an empty disk under its old id,
// because it has acknowledged records that it no longer has (R28, T13).
func TestR28DirectoryWithoutItsLogIsRefused(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	start := func() error {
		s, err := segmentd.Start(t.Context(), segmentd.Config{
			Dir: dir, Zone: "a", Node: "n", Listen: "127.0.0.1:0", Registry: permissiveRegistry{}, FS: vfs.OS(), Clock: clock.Real(),
			Logger: slog.New(slog.DiscardHandler), Store: logstore.Config{FileSize: logstore.MinFileSize},
		})
		if err != nil {
			return err
		}
		return s.Close()
	}
	for range 2 { // first an empty directory, then a used one
		if err := start(); err != nil {
			t.Fatal(err)
		}
	}
	logs := filepath.Join(dir, "log")
	if err := os.Rename(logs, dir+".away"); err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir + ".away")
	for _, empty := range []bool{false, true} {
		if empty { // an empty mount point, as if the disk were not mounted
			if err := os.Mkdir(logs, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		err := start()
		if !errors.Is(err, block.Corrupt) || !strings.Contains(err.Error(), logs) {
			t.Fatalf("started without its log (an empty directory in its place: %v): %v", empty, err)
		}
	}
	if err := os.Remove(logs); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(dir+".away", logs); err != nil {
		t.Fatal(err)
	}
	if err := start(); err != nil {
		t.Fatalf("with its log back: %v", err)
	}
}

// fill uses up the disk's free space, with ever smaller writes.
func fill(t *testing.T, fsys vfs.FS, name string) {
	t.Helper()
	f, err := fsys.OpenFile(name, vfs.Create)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	at := vfs.Offset(0)
	for piece := 1 << 20; piece > 0; piece /= 2 {
		for f.WritevAt([][]byte{make([]byte, piece)}, at) == nil {
			at += vfs.Offset(piece)
		}
	}
}

// A daemon can start any number of times on a full disk, whose data is still readable (S3), and
// increments its boot number each time (R28).
func TestStartOnFullDisk(t *testing.T) {
	t.Parallel()
	disk := memfs.New(4 * block.MiB)
	start := func() *segmentd.Server {
		s, err := segmentd.Start(t.Context(), segmentd.Config{
			Dir: "data", Zone: "a", Node: "n", Listen: "127.0.0.1:0", Registry: permissiveRegistry{}, FS: disk, Clock: clock.Real(),
			Logger: slog.New(slog.DiscardHandler), Store: logstore.Config{FileSize: 256 * block.KiB},
		})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s := start()
	first := s.Identity().Boot
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	fill(t, disk, "others")
	for i := range 3 {
		s := start()
		if got, want := s.Identity().Boot, first+block.Boot(i)+1; got != want {
			t.Errorf("start %d has boot number %d, want %d", i, got, want)
		}
		if err := s.Store().Failed(); err != nil {
			t.Error(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if f, err := disk.OpenFile("more", vfs.Create); err != nil {
		t.Fatal(err)
	} else if err := f.WritevAt([][]byte{make([]byte, 64<<10)}, 0); err == nil || errors.Is(err, vfs.ErrLocked) {
		t.Error("the disk was not full")
	}
}
