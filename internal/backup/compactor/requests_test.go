package compactor_test

import (
	"flag"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/packread"
	"github.com/sextantdisk/sextant/internal/backup/retention"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

var (
	busyHours  = flag.Int("compact.hours", 3, "for how many hours TestK42RequestsOfABusyVolume writes")
	busyGroups = flag.Int("compact.groups", 1, "to how many groups it writes every 5 seconds")
)

// scatter stores a pack that writes one block in each of some groups.
func (w *harness) scatter(groups int) {
	var all []change
	for g := range block.PGIndex(groups) {
		all = append(all, writes(g, block.Index(w.writes*31%256), 1)...)
	}
	w.put(nil, nil, nil, nil, all)
}

// slow makes each request take 30 ms, and returns the most that were in progress at once. The world
// must be in a synctest bubble.
func (w *harness) slow() *atomic.Int32 {
	var now, most atomic.Int32
	w.store.Before = func(memstore.Request) error {
		n := now.Add(1)
		for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
		}
		<-time.After(30 * time.Millisecond)
		now.Add(-1)
		return nil
	}
	return &most
}

func TestK42CompactionOfSmallPacks(t *testing.T) {
	w := newHarness(t, retention.DefaultPolicy)
	w.states = nil
	for range 300 {
		w.scatter(100)
	}
	synctest.Test(t, func(t *testing.T) {
		most := w.slow()
		before, began := w.store.Counts(), time.Now()
		w.compact()
		after, took := w.store.Counts(), time.Since(began)
		gets, read := after.Gets-before.Gets, after.Read-before.Read
		t.Logf("compaction: %d GETs, %v, %v, %d at once", gets, read, took, most.Load())
		if gets > 600 || took > 10*time.Second || most.Load() > packread.Requests || read > before.Written {
			t.Error("want at most 600 GETs, 10 s, 16 requests at once, and no byte twice")
		}
		if n := w.manifest().Log.Number; n != 256 {
			t.Errorf("%d packs were compacted, want 256", n)
		}

		before = w.store.Counts()
		h := w.history()
		got, _ := w.read(h, w.points[len(w.points)-1])
		gets = w.store.Counts().Gets - before.Gets
		if t.Logf("export: %d GETs", gets); len(got) != len(w.current) || gets > 600 {
			t.Errorf("an export has %d of %d blocks after %d GETs", len(got), len(w.current), gets)
		}

		w.pass(day)
		w.next = func([]pack.Merged, []block.ByteCount) retention.Plan { return retention.Plan{} }
		w.terms.Head.Number = 257
		began = time.Now()
		w.compact()
		if n, took := w.store.Counts().Deletes, time.Since(began); n != 256 || took > 2*time.Second {
			t.Errorf("%d deletions took %v", n, took)
		}
	})
}

// TestK42RequestsOfABusyVolume counts the requests of uploads and compaction, at a pack every 5 s. The
// prices are $5 per million PUTs or LISTs, and $0.40 per million GETs.
func TestK42RequestsOfABusyVolume(t *testing.T) {
	w := newHarness(t, retention.DefaultPolicy)
	w.states = nil
	c := w.compactor()
	var uploaded block.ByteCount
	for n := 1; n <= *busyHours*720; n++ {
		before := w.store.Counts().Written
		w.scatter(*busyGroups)
		if uploaded += w.store.Counts().Written - before; n%264 == 0 {
			w.must(w.run(c))
		}
	}
	n, month := w.store.Counts(), float64(30*24)/float64(*busyHours)
	dollars := month * (5*float64(n.Puts+n.Lists) + 0.4*float64(n.Gets)) / 1e6
	t.Logf("a month: %.0f PUTs, %.0f LISTs, %.0f GETs, %.0f DELETEs, $%.2f; %.2f bytes read per byte uploaded",
		month*float64(n.Puts), month*float64(n.Lists), month*float64(n.Gets), month*float64(n.Deletes), dollars, float64(n.Read)/float64(uploaded))
	if dollars > 3 {
		t.Errorf("a month costs $%.2f, which leaves the checks less than $0.50 of $3.50", dollars)
	}
}
