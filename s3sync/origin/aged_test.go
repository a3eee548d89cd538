package origin_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/compactor"
	"github.com/sextantdisk/sextant/internal/backup/packread"
	"github.com/sextantdisk/sextant/internal/backup/retention"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/sizebench"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/origin"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
	"github.com/sextantdisk/sextant/volume"
)

// An aged history has agedExtents isolated blocks, spread over four windows of 64 MiB.
const (
	agedExtents = 512
	agedStride  = 128
)

// agedSource writes every block of an aged history several times, in random order, and compacts that.
func agedSource(t *testing.T, versions int) *source {
	s, random := newSource(t), rand.New(rand.NewPCG(1, 2))
	s.noise = rand.NewChaCha8([32]byte{})
	for range versions {
		var all []block.Index
		for _, i := range random.Perm(agedExtents) {
			all = append(all, block.Index(i*agedStride))
		}
		for blocks := range slices.Chunk(all, agedExtents/4) {
			s.put(1, blocks)
		}
	}
	s.put(1, nil)
	_, err := compactor.New(compactor.Config{
		Volume: s.at, Epoch: 1, Writer: 3, Clock: clock.NewFake(timeOf(0)), Every: time.Hour, Stays: time.Hour,
		Policy:  func() retention.Policy { return retention.DefaultPolicy },
		Looked:  func(context.Context, pack.Moment, bool) error { return nil },
		Confirm: func() error { return nil },
		Next:    func(_ []pack.Merged, log []block.ByteCount) retention.Plan { return retention.Plan{Log: len(log) - 1} },
	}).Step(t.Context())
	testutil.Must(t, err)
	return s
}

// openIn opens the newest restore point in a gateway's reader.
func (s *source) openIn(store objstore.Store, bulk *packread.Reader) *origin.Origin {
	o := origin.New(origin.Config{
		Open:  func(context.Context, string) (objstore.Store, error) { return store, nil },
		Clock: clock.Real(), Logger: slog.New(slog.DiscardHandler), Bulk: bulk,
	}, metadata.Origin{Cluster: s.at.Cluster, Volume: s.at.ID, Moment: s.point})
	s.Cleanup(o.Close)
	return o
}

// indexed is like openIn, and also indexes all of an aged history.
func (s *source) indexed(bulk *packread.Reader) *origin.Origin {
	o := s.openIn(s.store, bulk)
	if all, err := o.Data(s.Context(), 0, 0, agedExtents*agedStride); err != nil || len(all) != agedExtents {
		s.Fatalf("%d ranges have data: %v", len(all), err)
	}
	return o
}

// indexMemory returns the heap that several clones of an aged history free when they close.
func (s *source) indexMemory(clones int, limit block.ByteCount) float64 {
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // the second cycle empties the pools
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	bulk := packread.NewReaderWith(packread.Limits{Index: limit})
	var all []*origin.Origin
	for range clones {
		all = append(all, s.indexed(bulk))
	}
	before := heap()
	for _, o := range all {
		o.Close()
	}
	return before - heap()
}

// exported returns how many bytes an export of the newest restore point downloads.
func (s *source) exported() float64 {
	v, err := view.NewPacks().Origin(s.Context(), s.at, pack.Origin{Moment: s.point})
	testutil.Must(s, err)
	before := s.store.Counts().Read
	left, err := v.Bytes()
	testutil.Must(s, err)
	err = v.Group(0, func(first block.Index, data []byte) error {
		s.check(first, data)
		left -= block.ByteCount(len(data))
		return nil
	})
	if err != nil || left != 0 {
		s.Fatalf("%v were not exported: %v", left, err)
	}
	return float64(s.store.Counts().Read - before)
}

func TestSizeOfAgedRestore(t *testing.T) {
	sources := map[int]*source{2: agedSource(t, 2), 20: agedSource(t, 20)}
	run := func(name, figure string, limit float64, measure func(*source) float64) {
		sizebench.Run(t, sizebench.Job{
			Name: name, Size: 2, Unit: "versions", Figure: figure, Limit: limit,
			Measure: func(t *testing.T, versions int) float64 {
				s := *sources[versions]
				s.T = t
				return measure(&s)
			},
			Reference: func(x float64) string { return fmt.Sprintf("%.2f at any age", x) },
		})
	}
	young := sources[2].indexMemory(16, 0)
	run("index of a restored volume", "times the memory for 2 versions", 1.2, func(s *source) float64 { return s.indexMemory(16, 0) / young })
	run("warm read of a restored volume", "GETs", 1, func(s *source) float64 {
		o, most, to := s.indexed(nil), 0, make([]byte, block.Size)
		for _, i := range rand.New(rand.NewPCG(3, 4)).Perm(agedExtents)[:50] {
			before, b := s.store.Counts().Gets, block.Index(i*agedStride)
			testutil.Must(s, o.Read(s.Context(), 0, b, to))
			s.check(b, to)
			most = max(most, s.store.Counts().Gets-before)
		}
		return float64(most)
	})
	run("export of an aged volume", "bytes downloaded per byte", 2, func(s *source) float64 { return s.exported() / (agedExtents * block.Size) })
}

func TestK72ClonesShareOneLimit(t *testing.T) {
	const limit = 192 * block.KiB
	s := agedSource(t, 1)
	if free, held := s.indexMemory(32, 0), s.indexMemory(32, limit); free < 3*float64(limit) || held > 1.5*float64(limit) {
		t.Errorf("32 clones hold %.0f bytes with a limit of %v, and %.0f without", held, limit, free)
	}
}

func TestK72ReadsCrossWindows(t *testing.T) {
	s := newSource(t)
	s.fragment(400, rand.New(rand.NewPCG(1, 2)))
	o, want := s.openIn(s.store, packread.NewReaderWith(packread.Limits{Window: 7})), []volume.BlockRange{{Block: 10, Count: 300}}
	read, cached := make([]byte, 300*block.Size), make([]byte, 300*block.Size)
	testutil.Must(t, o.Read(t.Context(), 0, 10, read))
	s.check(10, read)
	if got, err := o.ReadCached(t.Context(), 0, 10, cached); err != nil || !slices.Equal(got, want) {
		t.Errorf("cached: %v, %v", got, err)
	}
	s.check(10, cached)
	if got, err := o.Data(t.Context(), 0, 10, 300); err != nil || !slices.Equal(got, want) {
		t.Errorf("data: %v, %v", got, err)
	}
}

// A chunk of scattered writes has blocks of many windows, and must not be fetched for each.
func TestK72FillFetchesChunksOnce(t *testing.T) {
	s, random := newSource(t), rand.New(rand.NewPCG(1, 2))
	var all []block.Index
	for _, i := range random.Perm(2048) {
		all = append(all, block.Index(i))
	}
	for blocks := range slices.Chunk(all, 256) {
		s.put(1, blocks)
	}
	o, to := s.openIn(s.store, packread.NewReaderWith(packread.Limits{Window: 64})), make([]byte, len(all)*block.Size)
	testutil.Must(t, o.Fill(t.Context(), 0, 0, to))
	if s.check(0, to); int(s.store.Counts().Read) > len(to)*11/10 {
		t.Errorf("fetched %v to fill %d bytes", s.store.Counts().Read, len(to))
	}
}
