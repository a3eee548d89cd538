package origin_test

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/pacedstore"
	"github.com/sextantdisk/sextant/internal/backup/packread"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/fillpace"
	"github.com/sextantdisk/sextant/internal/sizebench"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/origin"
)

// withDistantOrigin runs test in virtual time, on an origin with mib MiB in the reference store.
func withDistantOrigin(t *testing.T, mib int, test func(*source, *origin.Origin, *pacedstore.Store)) {
	synctest.Test(t, func(t *testing.T) {
		s, blocks := newSource(t), make([]block.Index, 2048)
		for first := 0; first < mib*256; first += len(blocks) {
			for i := range blocks {
				blocks[i] = block.Index(first + i)
			}
			s.put(1, blocks)
		}
		store := pacedstore.New(s.store, pacedstore.Options{})
		s.bulk = packread.NewReader()
		o := s.openIn(store, s.bulk)
		_, err := o.Data(t.Context(), 0, 0, 1)
		testutil.Must(t, err)
		store.Reset()
		test(s, o, store)
	})
}

// scan reads and checks the blocks from first to end, in requests that straddle spans.
func (s *source) scan(o *origin.Origin, first, end block.Index) {
	buf := make([]byte, 100*block.Size)
	for ; first < end; first += 100 {
		to := buf[:min(100, int(end-first))*block.Size]
		testutil.Must(s.T, o.Read(s.Context(), 0, first, to))
		s.check(first, to)
	}
}

func TestSizeOfFill(t *testing.T) {
	sizebench.Run(t, sizebench.Job{
		Name: "fill beside a client", Size: 48, Unit: "MiB", Slow: true, Figure: "MB/s", Limit: 150, AtLeast: true,
		Reference: func(rate float64) string { return "4 TB in " + sizebench.Time(4e12, rate*1e6) },
		Measure: func(t *testing.T, mib int) (rate float64) {
			withDistantOrigin(t, mib, func(s *source, o *origin.Origin, store *pacedstore.Store) {
				var tasks sync.WaitGroup
				p := fillpace.NewPacer(clock.Real(), fillpace.NewBudget(), func() fillpace.Load { return fillpace.Load{Attached: true, Busy: true} })
				for first := block.Index(0); int(first) < mib*256; first += 512 {
					testutil.Must(s.T, p.Go(s.Context(), &tasks, func() {
						to := make([]byte, fillpace.SpanBytes)
						if err := o.Fill(s.Context(), 0, first, to); err != nil {
							s.Error(err)
							return
						}
						s.check(first, to)
						for range 2 { // a replicated write of 1 MiB takes 10 ms
							_ = p.Write(s.Context(), block.MiB, func() error { time.Sleep(10 * time.Millisecond); return nil })
						}
					}))
				}
				tasks.Wait()
				rate = float64(mib<<20) / 1e6 / store.Counts().Elapsed.Seconds()
			})
			t.Log(rate)
			return rate
		},
	})
}

func TestK75SequentialReadsAreFetchedAhead(t *testing.T) {
	withDistantOrigin(t, 48, func(s *source, o *origin.Origin, store *pacedstore.Store) {
		s.scan(o, 0, 16*256)
		began := time.Now()
		s.scan(o, 16*256, 48*256)
		// Without read-ahead, that takes 2.7 s.
		if took, got := time.Since(began), store.Counts().Gets; took > 200*time.Millisecond || got.Bytes > 50<<20 {
			s.Errorf("the last 32 MiB took %v, after %+v", took, got)
		}
	})
}

func TestK75RandomReadsFetchNothingAhead(t *testing.T) {
	withDistantOrigin(t, 8, func(s *source, o *origin.Origin, store *pacedstore.Store) {
		random := rand.New(rand.NewPCG(7, 5))
		for range 600 {
			b := block.Index(random.IntN(256))
			s.scan(o, b, b+1)
		}
		if got := store.Counts().Gets; got.Bytes > 1<<20 {
			s.Errorf("reads within 1 MiB have fetched %+v", got)
		}
	})
}

func TestK75FailedPrefetchFailsNoRead(t *testing.T) {
	for _, delay := range []time.Duration{0, time.Minute} {
		withDistantOrigin(t, 8, func(s *source, o *origin.Origin, _ *pacedstore.Store) {
			s.scan(o, 0, 511)
			var failing atomic.Bool
			failing.Store(true)
			s.store.Before = func(memstore.Request) error {
				if !failing.Load() {
					return nil
				}
				time.Sleep(delay)
				return block.Errorf(block.Corrupt, "damaged in transit")
			}
			s.scan(o, 511, 512) // it is cached, and starts the read-ahead
			time.Sleep(time.Second)
			failing.Store(false)
			began := time.Now()
			s.scan(o, 512, 2048)
			if took := time.Since(began); took > time.Second {
				s.Errorf("the reads took %v", took)
			}
			time.Sleep(delay)
		})
	}
}

// The volume copies what a client has read only if that needs no second request (K42).
func TestK75PrefetchedBlocksCountAsCached(t *testing.T) {
	withDistantOrigin(t, 8, func(s *source, o *origin.Origin, _ *pacedstore.Store) {
		s.scan(o, 0, 1536)
		to := make([]byte, block.MiB)
		got, err := o.ReadCached(s.Context(), 0, 1280, to)
		if err != nil || len(got) != 1 || got[0].Block != 1280 || got[0].Count != 256 {
			s.Fatalf("cached: %v, %v", got, err)
		}
		s.check(1280, to)
	})
}

func TestK75VolumesShareTheirReadAhead(t *testing.T) {
	withDistantOrigin(t, 8, func(s *source, o *origin.Origin, store *pacedstore.Store) {
		others := s.bulk.Scope()
		for range 256*block.MiB/packread.SpanBytes - 1 {
			others.ReserveSpan()
		}
		s.scan(o, 0, 512)
		time.Sleep(time.Second)
		if got := store.Counts().Gets; got.Bytes > 5<<20 || others.ReserveSpan() {
			s.Errorf("with memory for one span, a read of 2 MiB has fetched %+v", got)
		}
		s.scan(o, 512, 2048)
		time.Sleep(time.Minute)
		if !others.ReserveSpan() {
			s.Error("an idle volume keeps its memory")
		}
	})
}
