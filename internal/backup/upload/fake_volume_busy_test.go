package upload

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/compactor"
	"github.com/sextantdisk/sextant/internal/backup/pacedstore"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/volume"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/wire"
)

// In the scale model, a block stands for a mebibyte.
const (
	scale       = block.MiB / block.Size
	ringRecords = int(pg.RingLimit / block.MiB)
	dialTime    = 20 * time.Millisecond
	pageTime    = 2 * time.Millisecond // to fetch a mebibyte
	renewalTime = 5 * time.Millisecond
)

// noise has an incompressible block for each first byte.
var noise = sync.OnceValue(func() (all *[256][block.Size]byte) {
	all = new([256][block.Size]byte)
	for i := range all {
		rand.NewChaCha8([32]byte{byte(i)}).Read(all[i][:])
		all[i][0] = byte(i)
	}
	return all
})

// scaleModel is a cluster with real counts and rates, and a remote store.
type scaleModel struct {
	*harness
	remote *pacedstore.Store
	groups int
	writes []timedWrite // guarded by disk.mu
	// compactAt is the size of log packs at which compaction begins, if not 0.
	compactAt block.ByteCount
	wrap      func(Volume) Volume // may be nil
}

type timedWrite struct {
	at    time.Time
	block int
	fill  byte
}

// scaled returns a scale model whose link to the store carries the given bytes per second, if not 0.
func (s *harness) scaled(groups int, link float64) *scaleModel {
	return &scaleModel{harness: s, groups: groups, remote: pacedstore.New(s.store.Load(), pacedstore.Options{Link: link, Scale: float64(scale)})}
}

// busyVolume is an opening whose rings overflow, and whose requests take time.
type busyVolume struct {
	*gateway
	model              *scaleModel
	fetches            atomic.Int64
	cleaned            atomic.Bool // the segments have no records
	from               atomic.Pointer[metadata.Origin]
	renewed            atomic.Int64
	noLeader, unopened atomic.Bool
	racing             atomic.Bool // groups 0 and 1 commit a record just after each cut
	readsTimeOut       atomic.Bool
	fetchesBreak       atomic.Bool // after 32 records
}

// start opens the volume on a new gateway.
func (m *scaleModel) start() *busyVolume {
	o := Options{
		Records: m.cluster, Cluster: m.cluster, Rand: func() uint64 { return draws.Add(1) }, PackBytes: packBytes / scale, WaitingBytes: waitingBytes / scale,
		Lanes: compactor.NewLanes(compactor.Limits{Memory: compactor.DefaultMemory / scale, PackBytes: 64 * block.MiB / scale}),
	}
	plan := func() (Plan, error) { return Plan{Store: m.remote, Waits: m.compactAt}, nil }
	return m.startOn(New(Config{Plan: plan, Clock: m.clock, Logger: slog.New(slog.DiscardHandler), Uplink: o}), volumeID)
}

func (m *scaleModel) startOn(a *Archive, id block.VolumeID) *busyVolume {
	m.epoch = max(m.epoch, m.cluster.get().Epoch) + 1
	info := metadata.Volume{ID: id, Epoch: m.epoch, Geometry: block.Geometry{Size: block.ByteCount(m.groups) * groupSize, PGSize: groupSize}}
	v := &busyVolume{gateway: &gateway{m.disk.open(info, m.clock), a}, model: m}
	var opened Volume = v
	if m.wrap != nil {
		opened = m.wrap(v)
	}
	v.backup = a.Control().Open(opened)
	m.Cleanup(v.crash)
	synctest.Wait()
	return v
}

// put writes a block.
func (v *busyVolume) put(b int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	fill := byte(1 + len(v.model.writes)%251)
	data := noise()[fill][:]
	v.appendLocked(block.PGIndex(b/groupBlocks), wire.Record{
		Type: wire.RecordWrite, Block: block.Index(b % groupBlocks), Count: 1, Payload: data, Sums: []block.Sum{block.Checksum(data)},
	})
	v.blocks[b], v.model.writes = fill, append(v.model.writes, timedWrite{time.Now(), b, fill})
	v.Wake()
}

// touch commits a record without data, which at this scale is a database's page.
func (v *busyVolume) touch(group int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.appendLocked(block.PGIndex(group), wire.Record{Type: wire.RecordZero, Block: block.Index(groupBlocks - 1), Count: 1})
	v.Wake()
}

// load writes a log in group 0 at rate bytes per second, with every 32nd write in group 1, and scatters
// pages after each write. No write coincides with a cut.
func (v *busyVolume) load(rate float64, pages int) (stop func()) {
	ctx, cancel := context.WithCancel(v.model.Context())
	var client sync.WaitGroup
	client.Go(func() {
		for n := 0; clock.Sleep(ctx, v.clock, time.Duration(float64(block.MiB)/rate*1e9)|1); n++ {
			v.put(n%200 + n%32/31*groupBlocks)
			for k := range pages {
				v.touch((n*pages + k) * 7 % v.model.groups)
			}
		}
	})
	return func() { cancel(); client.Wait() }
}

func (v *busyVolume) Lacks() bool { return v.from.Load() != nil }

func (v *busyVolume) Cut() volume.Cut {
	c := v.opening.Cut()
	c.Size, c.Origin = v.info.Geometry.Size, v.from.Load()
	if v.racing.Load() {
		v.touch(0)
		v.touch(1)
	}
	return c
}

func (v *busyVolume) Groups(busy bool, visit func(block.PGIndex, bool, block.LSN)) {
	v.opening.Groups(busy, func(g block.PGIndex, _ bool, end block.LSN) { visit(g, g != 1 || !v.unopened.Load(), end) })
}

// following returns a group's records after an LSN.
func (v *busyVolume) following(g block.PGIndex, after block.LSN) volume.Records {
	v.mu.Lock()
	defer v.mu.Unlock()
	return between(volume.Records{All: v.logs[g]}, after, v.endLocked(g))
}

func (v *busyVolume) Take(g block.PGIndex, after, upTo block.LSN) (r volume.Records, more, linked bool) {
	if r = v.following(g, after); after < upTo && (len(r.All) > ringRecords || after < v.opened[g]) {
		return volume.Records{}, false, false
	}
	if r = between(r, after, upTo); len(r.All) > 2 {
		return between(r, after, r.All[1].LSN), true, true
	}
	return r, false, true
}

func (v *busyVolume) Fetch(ctx context.Context, g block.PGIndex, after, upTo block.LSN, visit func(volume.Records) error) error {
	v.fetches.Add(1)
	r := between(v.following(g, after), after, upTo)
	v.mu.Lock()
	noDonor := v.noDonor
	v.mu.Unlock()
	switch {
	case r.UpTo != upTo:
		v.model.Errorf("%v is not an LSN of group %v", upTo, g)
	case !clock.Sleep(ctx, v.clock, dialTime) || noDonor:
		return block.Unavailable
	case v.cleaned.Load():
		return block.NotFound
	}
	for k, x := range r.All {
		if k == 32 && v.fetchesBreak.Load() {
			return block.Unavailable
		}
		clock.Sleep(ctx, v.clock, pageTime)
		if err := visit(volume.Records{After: x.Prev, UpTo: x.LSN, All: r.All[k : k+1]}); err != nil {
			return err
		}
	}
	return nil
}

func (v *busyVolume) Read(g block.PGIndex, first block.Index, data []byte) (block.LSN, error) {
	if v.readsTimeOut.Load() {
		<-time.After(5 * time.Second)
		return 0, block.Unavailable
	}
	<-time.After(pageTime)
	v.mu.Lock()
	defer v.mu.Unlock()
	for i := range len(data) / block.Size {
		if fill := v.blocks[int(g)*groupBlocks+int(first)+i]; fill != 0 {
			copy(data[i*block.Size:], noise()[fill][:])
		}
	}
	return v.endLocked(g), nil
}

func (v *busyVolume) Confirm() error {
	sent := v.clock.Elapsed()
	if <-time.After(renewalTime); v.noLeader.Load() {
		return block.Unavailable
	}
	v.renewed.Store(int64(sent))
	return nil
}

func (v *busyVolume) Confirmed() time.Duration {
	if v.noLeader.Load() {
		return time.Duration(v.renewed.Load())
	}
	return max(time.Duration(v.renewed.Load()), v.opening.Confirmed())
}

// outage fails the store's requests for a while, and returns when it has stored a pack again.
func (v *busyVolume) outage(d time.Duration) {
	v.model.store.Load().hook(down)
	advance(d)
	v.model.store.Load().hook(nil)
	v.model.await(func() bool { return v.status().Err == nil })
}

// await returns how long it takes until done.
func (m *scaleModel) await(done func() bool) time.Duration {
	m.Helper()
	began := time.Now()
	for ; !done(); advance(50 * time.Millisecond) {
		if time.Since(began) > 50*time.Second {
			m.Fatal("timed out")
		}
	}
	return time.Since(began)
}

// answer waits for the restore point of a request.
func (v *busyVolume) answer(token block.MomentToken) pack.Moment {
	v.model.Helper()
	v.backup.Take(token)
	v.model.await(func() bool { got, _, _ := v.backup.Taken(); return got == token })
	_, n, _ := v.backup.Taken()
	point, err := v.model.history().Numbered(n)
	v.model.must(err)
	return point
}

// points returns the complete restore points in a period.
func (m *scaleModel) points(from time.Time, d time.Duration) []pack.Moment {
	return slices.DeleteFunc(m.history().Moments(), func(p pack.Moment) bool { return !p.Time.After(from) || p.Time.After(from.Add(d)) })
}

// expectExact checks that restore points have exactly the writes before their times.
func (m *scaleModel) expectExact(points ...pack.Moment) {
	m.Helper()
	h := m.history()
	for _, p := range points {
		want := image{}
		m.disk.mu.Lock()
		for _, w := range m.writes {
			if !w.at.After(p.Time) {
				want[w.block] = w.fill
			}
		}
		m.disk.mu.Unlock()
		if got, _ := m.restore(h, p); !maps.Equal(got, want) {
			m.Errorf("restore point %d differs from the volume at %v", p.Number, p.Time)
		}
	}
}
