package mirror

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/pacedstore"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sizebench"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// history stores a volume with one run and a log, in packs of one block.
func history(t *testing.T, runPacks, logPacks int) *memstore.Store {
	s, b, data := memstore.New(), pack.NewBuilder(), make([]byte, block.Size)
	rand.NewChaCha8([32]byte{}).Read(data)
	name := func(n int) pack.Name { return pack.Name{Epoch: 1, Number: pack.Number(n), Writer: 1} }
	m := pack.Manifest{Cluster: block.ClusterID{1}, Volume: block.VolumeID{1}, GroupSize: block.GiB, Name: name(1), Log: name(1)}
	put := func(folder pack.Folder, n int, point pack.MomentNumber) pack.File {
		b.Begin(point)
		run := pack.Run{Block: block.Index(n), Count: 1, Kind: pack.Data, Moment: point, Sums: []block.Sum{block.Checksum(data)}}
		testutil.Must(t, b.Add(0, 0, 1, []pack.Version{{Run: run, Data: data}}))
		object, err := b.End(pack.Info{Cluster: m.Cluster, Volume: m.Volume, GroupSize: m.GroupSize, Name: name(n), Follows: name(n - 1),
			Moments: []pack.Moment{{Number: point, Time: time.Unix(int64(point), 0), Size: block.GiB}}})
		testutil.Must(t, err)
		testutil.Must(t, s.Put(t.Context(), name(n).Key(m.Cluster, m.Volume, folder), object))
		return pack.File{Name: name(n), Size: block.ByteCount(len(object))}
	}
	m.Runs = []pack.Merged{{First: 1, Last: 1}}
	for n := range runPacks {
		m.Runs[0].Files = append(m.Runs[0].Files, put(pack.Runs, n+1, 1))
	}
	for n := range logPacks {
		put(pack.Log, n+2, pack.MomentNumber(n+2))
	}
	object, err := m.Encode()
	testutil.Must(t, err)
	testutil.Must(t, s.Put(t.Context(), m.Name.Key(m.Cluster, m.Volume, pack.Manifests), object))
	return s
}

// copyRate returns the MB/s at which a store is copied, if each block stands for a pack of packSize.
func copyRate(t *testing.T, from *memstore.Store, packSize block.ByteCount) (rate float64) {
	synctest.Test(t, func(t *testing.T) {
		o := pacedstore.Options{Scale: float64(packSize / block.Size)}
		to := pacedstore.New(memstore.New(), o)
		c := New(Config{From: pacedstore.New(from, o), To: to, Clock: testutil.VirtualClock(0), KeepObsolete: time.Hour})
		c.memory.TryAcquire(int64(memoryLimit - memoryLimit/packSize*block.Size)) // scales the limit
		testutil.Must(t, c.Copy(t.Context()).Err())
		rate = to.Counts().Puts.Rate / 1e6
		t.Logf("%.0f MB/s, %.1f PUTs in flight", rate, to.Counts().Puts.InFlight)
	})
	return rate
}

func TestSizeOfBackupCopy(t *testing.T) {
	hours := func(rate float64) string { return sizebench.Time(4e12, rate*1e6) + " for 4 TB" }
	sizebench.Run(t, sizebench.Job{
		Name: "backup copy, runs", Size: 1000, Unit: "packs", Slow: true, Figure: "MB/s", Limit: 500, AtLeast: true, Reference: hours,
		Measure: func(t *testing.T, n int) float64 { return copyRate(t, history(t, n, 1), 64*block.MiB) },
	})
	sizebench.Run(t, sizebench.Job{
		Name: "backup copy, log", Size: 300, Unit: "packs", Slow: true, Figure: "MB/s", Limit: 220, AtLeast: true, Reference: hours,
		Measure: func(t *testing.T, n int) float64 { return copyRate(t, history(t, 1, n), 16*block.MiB) },
	})
}

func TestK8CopyStopsThreePacksAfterAFailedOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to, failing := history(t, 3, 20), memstore.New(), true
		to.Before = func(r memstore.Request) error {
			switch n, _ := pack.ParseKey(r.Key); {
			case !failing || r.Verb != "put" || !isLog(r.Key):
			case n.Number == 5:
				<-time.After(time.Second)
				return block.Errorf(block.Unavailable, "timeout")
			case n.Number > 8:
				t.Errorf("pack %v was stored before pack 5", n)
			}
			return nil
		}
		c := New(Config{From: from, To: to, Clock: testutil.VirtualClock(0), KeepObsolete: time.Hour})
		r := c.Pass(t.Context())
		if left, known := c.Backlog(); r.Err() == nil || r.Volumes[0].Last.Unix() != 4 || !known || left/block.Size != 14 {
			t.Errorf("after the failure: %+v, with %v left", r, left)
		}
		failing = false
		r = c.Copy(t.Context())
		if left, _ := c.Backlog(); r.Err() != nil || r.Volumes[0].Last.Unix() != 21 || left != 0 || !c.memory.TryAcquire(int64(memoryLimit)) {
			t.Errorf("at the end: %+v, with %v left, or memory still in use", r, left)
		}
	})
}

// New restore points of all volumes wait for the end of a pass.
func TestK54SlowLinkKeepsPassesShort(t *testing.T) {
	from := history(t, 60, 1)
	synctest.Test(t, func(t *testing.T) {
		to := pacedstore.New(memstore.New(), pacedstore.Options{Link: 10e6, Scale: float64(64 * block.MiB / block.Size)})
		c := New(Config{From: from, To: to, Clock: testutil.VirtualClock(0), KeepObsolete: time.Hour})
		for range 3 {
			began := time.Now()
			if r := c.Pass(t.Context()); r.Err() != nil || !r.More || time.Since(began) > 35*time.Second { // four packs
				t.Errorf("a pass took %v: %+v", time.Since(began), r)
			}
		}
	})
}

// uncancelable ignores the contexts of transfers, as a directory does.
type uncancelable struct {
	objstore.Store
	onLogPut func()
}

func (s uncancelable) Get(ctx context.Context, k objstore.Key, offset, length block.ByteCount) ([]byte, error) {
	time.Sleep(time.Millisecond)
	return s.Store.Get(context.WithoutCancel(ctx), k, offset, length)
}

func (s uncancelable) Put(ctx context.Context, k objstore.Key, data []byte) error {
	if isLog(k) {
		s.onLogPut()
	}
	time.Sleep(time.Millisecond)
	return s.Store.Put(context.WithoutCancel(ctx), k, data)
}

func TestInterruptedCopyStartsNoMoreTransfers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		to := uncancelable{memstore.New(), interrupt}
		cfg := Config{From: uncancelable{Store: history(t, 1, 20)}, To: to, Clock: testutil.VirtualClock(0), KeepObsolete: time.Hour}
		err := New(cfg).Copy(ctx).Err()
		if n := len(contents(t, to, "/log/")); n > logPacksAtOnce || !errors.Is(err, context.Canceled) {
			t.Errorf("the interrupted copy has %d log packs, and returns %v", n, err)
		}
		err = New(cfg).Copy(t.Context()).Err()
		if n := len(contents(t, to, "/log/")); n != 20 || err != nil {
			t.Errorf("the repeated copy has %d log packs, and returns %v", n, err)
		}
	})
}
