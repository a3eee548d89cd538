package upload

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

var volumeID = block.VolumeID{2}

// draws stands in for random numbers. Writers differ, and a session's checks come at its start and
// every five minutes after.
var draws atomic.Uint64

// faultyStore is a store in memory whose requests a test can fail or hide.
type faultyStore struct {
	*memstore.Store
	address  string
	fail     atomic.Pointer[func(memstore.Request) error]
	unlisted sync.Map
}

func newStore(address string, s *memstore.Store) *faultyStore {
	f := &faultyStore{Store: s, address: address}
	s.Before = func(r memstore.Request) error {
		if fail := f.fail.Load(); fail != nil && *fail != nil {
			return (*fail)(r)
		}
		return nil
	}
	s.Unlisted = func(k objstore.Key) bool { _, hidden := f.unlisted.Load(k); return hidden }
	return f
}

func (f *faultyStore) String() string                         { return f.address }
func (f *faultyStore) hook(fail func(memstore.Request) error) { f.fail.Store(&fail) }

func down(memstore.Request) error { return block.Errorf(block.Unavailable, "the store is down") }

// harness is a cluster with one volume. It runs in a synctest bubble.
type harness struct {
	*testing.T
	clock   clock.Clock
	disk    *disk
	cluster *fakeCluster
	store   atomic.Pointer[faultyStore]
	epoch   block.VolumeEpoch
	token   block.MomentToken
	options Options
	large   bool // the volume claims to have a tebibyte of data
}

func newHarness(t *testing.T, generation record.Generation) *harness {
	s := &harness{T: t, clock: testutil.VirtualClock(0), disk: newDisk()}
	s.cluster = &fakeCluster{rec: record.Record{Volume: volumeID, Generation: generation, Adopted: generation}}
	s.store.Store(newStore("one", memstore.New()))
	return s
}

// withRecords runs a test in a cluster that keeps backup records.
func withRecords(t *testing.T, test func(s *harness)) {
	synctest.Test(t, func(t *testing.T) { test(newHarness(t, 1)) })
}

// atBothLevels also runs it in one that keeps none.
func atBothLevels(t *testing.T, test func(s *harness)) {
	t.Run("records", func(t *testing.T) { withRecords(t, test) })
	t.Run("none", func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(newHarness(t, 0)) }) })
}

// copy returns a cloned cluster that uses the same store.
func (s *harness) copy() *harness {
	c := &harness{T: s.T, clock: s.clock, disk: s.disk.clone(), cluster: &fakeCluster{rec: s.cluster.get()}, epoch: s.epoch}
	c.store.Store(s.store.Load())
	return c
}

// gateway is an archive with the volume open.
type gateway struct {
	*opening
	archive *Archive
}

// open opens the volume on a new gateway.
func (s *harness) open() *gateway {
	o := s.options
	o.Records, o.Cluster = s.cluster, s.cluster
	o.Rand = func() uint64 { return draws.Add(1) }
	plan := func() (Plan, error) { return Plan{Store: s.store.Load(), Every: time.Second}, nil }
	g := &gateway{archive: New(Config{Plan: plan, Clock: s.clock, Logger: slog.New(slog.DiscardHandler), Uplink: o})}
	s.Cleanup(g.crash)
	s.reopen(g)
	return g
}

func (s *harness) reopen(g *gateway) {
	rec := s.cluster.edit(func(r *record.Record) { r.Final = false })
	s.epoch = max(s.epoch, rec.Epoch) + 1
	info := metadata.Volume{ID: volumeID, Name: "v", Epoch: s.epoch, Geometry: block.Geometry{Size: volumeSize, PGSize: groupSize}}
	if s.large {
		info.Geometry.Size, info.PGs = block.TiB, int(block.TiB/groupSize)
	}
	g.opening = s.disk.open(info, s.clock)
	g.backup = g.archive.Control().Open(g.opening)
	synctest.Wait()
}

func (g *gateway) crash() {
	g.depose()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	g.archive.Close(ctx)
}

// status returns the status of the volume's backup.
func (g *gateway) status() Status { return g.archive.Status()[0] }

// each writes one block at a time, and gives each write its own pack.
func (g *gateway) each(fill byte, blocks ...int) {
	for _, b := range blocks {
		g.write(fill, b)
		advance(4 * time.Second)
	}
}

// detach closes the volume, and reports whether the backup is final.
func (s *harness) detach(g *gateway) bool {
	s.Helper()
	g.close()
	final, err := g.archive.Control().Wait(s.Context(), volumeID)
	s.must(err)
	return final
}

// snapshot requests a restore point, and returns its number, or 0 if there is no answer in a minute.
func (s *harness) snapshot(g *gateway) pack.MomentNumber {
	s.token++
	for range 120 {
		g.backup.Take(s.token)
		advance(time.Second / 2)
		if token, n, _ := g.backup.Taken(); token == s.token {
			return n
		}
	}
	return 0
}

func (s *harness) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *harness) place() view.Volume {
	return view.Volume{Store: s.store.Load(), Cluster: block.ClusterID{1}, ID: volumeID}
}

func (s *harness) history() *view.History {
	s.Helper()
	h, err := view.Read(s.Context(), s.place())
	s.must(err)
	return h
}

// logKeys returns the keys of the log packs, newest first.
func (s *harness) logKeys() (keys []objstore.Key) {
	s.Helper()
	v := s.place()
	all, err := v.List(s.Context(), pack.Log)
	s.must(err)
	for _, l := range all {
		keys = append(keys, l.Name.Key(v.Cluster, v.ID, pack.Log))
	}
	return keys
}

// restore returns a restore point's contents, and the blocks that cannot be read.
func (s *harness) restore(h *view.History, m pack.Moment) (got image, damaged []int) {
	s.Helper()
	v, err := h.View(m)
	s.must(err)
	var mu sync.Mutex
	v = v.Despite(func(gap view.Gap) {
		mu.Lock()
		defer mu.Unlock()
		for i := range int(gap.Count) {
			damaged = append(damaged, int(gap.Group)*groupBlocks+int(gap.Block)+i)
		}
	})
	got = image{}
	for g := range block.PGIndex(volumeSize / groupSize) {
		s.must(v.Group(g, func(first block.Index, data []byte) error {
			mu.Lock()
			defer mu.Unlock()
			for i := range len(data) / block.Size {
				if fill := data[i*block.Size]; fill != 0 {
					got[int(g)*groupBlocks+int(first)+i] = fill
				}
			}
			return nil
		}))
	}
	return got, damaged
}

// at returns the contents as of a time, or nil if the backup says that they are lost.
func (s *harness) at(t time.Time) image {
	s.Helper()
	h := s.history()
	m, err := h.At(t)
	if err != nil || h.LostAfter(m, t) {
		return nil
	}
	got, _ := s.restore(h, m)
	return got
}

// expectCurrent checks that the newest restore point equals the volume.
func (s *harness) expectCurrent() pack.Moment {
	s.Helper()
	h := s.history()
	m, err := h.Last()
	s.must(err)
	if got, damaged := s.restore(h, m); !maps.Equal(got, s.disk.image()) || len(damaged) > 0 || h.Lost().Err != nil {
		s.Fatalf("the backup has %v, the volume %v; damaged: %v; lost: %v", got, s.disk.image(), damaged, h.Lost())
	}
	return m
}

// expectNoReset checks that the history has no gap.
func (s *harness) expectNoReset() {
	s.Helper()
	found, err := s.place().Find(s.Context(), pack.NewReader())
	s.must(err)
	if m := found.Manifest; m != nil && len(m.Lost) > 0 || s.cluster.get().DamageCount > 0 || s.cluster.get().Foreign != (record.Pack{}) {
		s.Fatalf("there was a gap, a reset or a conflict: %+v, %+v", m, s.cluster.get())
	}
}

// crashInFlight crashes a gateway while the packs of write are in flight. land stores them.
func (s *harness) crashInFlight(g *gateway, write func()) (land func()) {
	store := s.store.Load()
	store.hook(down)
	write()
	late := map[objstore.Key][]byte{}
	running := g.backup.(*volumeBackup).session()
	running.mu.Lock()
	for _, f := range running.mu.pending {
		late[f.name.Key(block.ClusterID{1}, volumeID, pack.Log)] = f.object
	}
	running.mu.Unlock()
	g.crash()
	store.hook(nil)
	if len(late) == 0 {
		s.Fatal("no pack was in flight")
	}
	return func() {
		for key, object := range late {
			s.must(store.Put(s.Context(), key, object))
		}
	}
}

// advance moves the bubble's fake clock forward, and waits until all goroutines are blocked. It
// panics outside a bubble.
func advance(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}
