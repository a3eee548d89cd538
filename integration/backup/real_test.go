//go:build system

package backup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/backup/compactor"
	"github.com/sextantdisk/sextant/internal/backup/retention"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/seeds"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

func TestK41Versitygw(t *testing.T) {
	t.Parallel()
	s := newRealFixture(t, startVersitygw(t, findProgram(t, "versitygw")))
	s.writeSnapshots(0, 6)
	s.compactAndExpire()
	s.listManyPages()
}

// newRealFixture starts a cluster that backs up to a real server, which must pass backup check.
// Afterwards all requests go through the proxy that injects faults. The volume starts with
// incompressible data, so that compaction writes large objects.
func newRealFixture(t *testing.T, server string) *fixture {
	s := &fixture{T: t, store: withFaults(t, proxyTo(server)), named: map[string]time.Time{}}
	s.c = cluster.Start(t, cluster.Options{Segments: 3, Extra: map[string][]string{"segment": {"--log-file-size", "8MiB"}}})
	direct := prefixAt(server, "some/place")
	s.run("backup", "check", direct)
	s.run("volume", "create", "v", "--size", volumeSize.String(), "--pg-size", groupSize.String(), "--copies", "3", "--write-quorum", "2", "--read-quorum", "2")
	s.w = s.writer("v", make([]byte, volumeSize))
	seeds.Fill(s.w.base[:20*block.MiB])
	conn, err := s.w.dial()
	must(t, err)
	s.w.conn = conn
	for at := block.ByteCount(0); at < 20*block.MiB; at += block.MiB {
		must(t, conn.Write(s.w.base[at:][:block.MiB], block.Offset(at)))
	}
	s.run("cluster", "set", "backup="+s.store.address(), "backup-every=1s")
	return s
}

// writeSnapshots changes the volume before each of n snapshots, which ends a pack.
func (s *fixture) writeSnapshots(first, n int) {
	for i := range n {
		s.some(s.w, 20)
		s.snapshot(fmt.Sprintf("s%d", first+i))
	}
}

// compactAndExpire stops the cluster's backup, and runs the compactor itself on a fake clock: the
// cluster would wait for days before it deletes anything. Only the snapshot s1 stays pinned.
func (s *fixture) compactAndExpire() {
	s.w.conn.Close()
	s.run("cluster", "set", "backup=none")
	s.until("the backup ends", func() bool { return !s.saves() })
	places, err := view.Volumes(s.Context(), s.kept())
	if err != nil || len(places) != 1 {
		s.Fatalf("volumes in the store: %v, %v", places, err)
	}
	at, pinned := places[0], view.Named{}
	for _, n := range s.names() {
		if n.Name == "s1" {
			pinned = n
		}
	}
	for o, err := range objstore.All(s.Context(), at.Store, pack.Root(at.Cluster, at.ID)+"snapshot/", "") {
		if must(s.T, err); !strings.HasSuffix(string(o.Key), "/s1") {
			must(s.T, at.Store.Delete(s.Context(), o.Key))
		}
	}
	before, now := s.history().Moments(), clock.NewFake(time.Now())
	c := s.compactor(at, s.objects(at, pack.Log)[0].Name.Epoch+1, now, pinned.Moment)
	s.compact(c)
	if after := s.history().Moments(); len(after) != len(before) {
		s.Errorf("compaction left %d of %d restore points within retention", len(after), len(before))
	}
	s.verifyPoints(4)

	for range 4 { // one pass marks objects for deletion, and a later one deletes them
		now.Advance(72 * time.Hour)
		s.compact(c)
	}
	if left := s.history().Moments(); len(left) >= len(before) || len(left) > 3 {
		s.Errorf("%d of %d restore points are left after expiry", len(left), len(before))
	}
	if log := s.objects(at, pack.Log); len(log) > 1 {
		s.Errorf("%d compacted packs were not deleted", len(log))
	}
	s.verifyPoints(3)
	image := filepath.Join(s.TempDir(), "image")
	s.run("backup", "export", "v@s1", "--from", s.store.address(), "--to", image)
	data, err := os.ReadFile(image)
	must(s.T, err)
	must(s.T, s.w.verify(data, pinned.Time))
	s.run("backup", "verify", "v", "--from", s.store.address())
}

// compactor merges all log packs, and then all runs. It keeps an hour of restore points.
func (s *fixture) compactor(at view.Volume, epoch block.VolumeEpoch, now clock.Clock, pinned pack.MomentNumber) *compactor.Compactor {
	return compactor.New(compactor.Config{
		Volume: at, Epoch: epoch, Writer: 1, Clock: now, Stays: 24 * time.Hour, Every: time.Hour,
		Policy: func() retention.Policy { return retention.Policy{All: time.Hour} },
		Next: func(runs []pack.Merged, log []block.ByteCount) retention.Plan {
			if len(log) > 1 { // the last pack is never compacted
				return retention.Plan{Log: min(len(log), max(len(log)/2, 4))}
			}
			if len(runs) > 1 {
				return retention.Plan{Runs: len(runs)}
			}
			return retention.Plan{}
		},
		Named:   func(context.Context, time.Time) ([]pack.MomentNumber, error) { return []pack.MomentNumber{pinned}, nil },
		Looked:  func(context.Context, pack.Moment, bool) error { return nil },
		Confirm: func() error { return nil },
	})
}

func (s *fixture) compact(c *compactor.Compactor) {
	s.Helper()
	for more := true; more; {
		var err error
		more, err = c.Step(s.Context())
		must(s.T, err)
	}
}

func (s *fixture) objects(at view.Volume, f pack.Folder) []view.Listed {
	s.Helper()
	all, err := at.List(s.Context(), f)
	must(s.T, err)
	return all
}

// verifyPoints compares up to n restore points, from the oldest to the newest, with what was written.
func (s *fixture) verifyPoints(n int) {
	s.Helper()
	h := s.history()
	all := h.Moments()
	n = min(n, len(all))
	for i := range n {
		m := all[i*(len(all)-1)/max(n-1, 1)]
		if err := s.w.verify(read(s.T, h, m), m.Time); err != nil {
			s.Errorf("restore point %d: %v", m.Number, err)
		}
	}
}

// listManyPages checks the server's listing across page boundaries.
func (s *fixture) listManyPages() {
	s.store.faultless.Store(true)
	store, keys := s.kept(), make([]objstore.Key, objstore.MaxListed+5)
	for i := range keys {
		keys[i] = objstore.Key(fmt.Sprintf("pages/%04d/x", i))
	}
	var puts sync.WaitGroup
	for part := range slices.Chunk(keys, 128) {
		puts.Go(func() {
			for _, k := range part {
				if err := objstore.Ensure(s.Context(), store, k, []byte("x")); err != nil {
					s.Error(err)
					return
				}
			}
		})
	}
	puts.Wait()
	var listed []objstore.Key
	for o, err := range objstore.All(s.Context(), store, "pages/", "") {
		must(s.T, err)
		listed = append(listed, o.Key)
	}
	if dirs, err := objstore.Dirs(s.Context(), store, "pages/"); !slices.Equal(listed, keys) || len(dirs) != len(keys) {
		s.Errorf("listed %d objects and %d directories of %d: %v", len(listed), len(dirs), len(keys), err)
	}
}
