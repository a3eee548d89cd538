package restore

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// backedUp is the backup of a volume with moments 1 to 4, 10 seconds apart, each in a pack of its own. The last
// one is of the next gateway. lost is deleted; 0: nothing is.
func backedUp(t *testing.T, lost pack.MomentNumber) Backup {
	t.Helper()
	return backedUpEach(t, 10, lost)
}

// backedUpEach is the same with so many seconds between moments.
func backedUpEach(t *testing.T, seconds int64, lost pack.MomentNumber) Backup {
	t.Helper()
	v := Backup{At: view.Volume{Store: memstore.New(), Cluster: block.ClusterID{1}, ID: block.VolumeID{2}}, Name: "vol1"}
	follows := pack.Name{}
	for n := pack.MomentNumber(1); n <= 4; n++ {
		name := pack.Name{Epoch: 1, Number: pack.Number(n), Writer: 1}
		if n == 4 {
			name = pack.Name{Epoch: 2, Number: 1, Writer: 1}
		}
		b := pack.NewBuilder()
		b.Begin(n)
		object, err := b.End(pack.Info{Cluster: v.At.Cluster, Volume: v.At.ID, Name: name, Follows: follows, GroupSize: block.MiB,
			Moments: []pack.Moment{{Number: n, Time: time.Unix(seconds*int64(n), 0), Size: block.MiB}}})
		if err == nil && n != lost {
			err = v.At.Store.Put(t.Context(), name.Key(v.At.Cluster, v.At.ID, pack.Log), object)
		}
		if err != nil {
			t.Fatal(err)
		}
		follows = name
	}
	var err error
	if v.History, err = view.Read(t.Context(), v.At); err != nil {
		t.Fatal(err)
	}
	return v
}

// TestWhatCameBeforeALossIsThere: the store has lost moment 3. Who asks for a time before it gets that, and only
// who asks for a later one gets nothing older.
func TestWhatCameBeforeALossIsThere(t *testing.T) {
	v, c := backedUp(t, 3), &Client{Clock: clock.Real()}
	for at, want := range map[int64]pack.MomentNumber{10: 1, 19: 1, 20: 2, 21: 0, 45: 0} {
		_, m, err := c.pointAt(t.Context(), v, time.Unix(at, 0), false)
		if want == 0 && !errors.Is(err, block.Corrupt) || want != 0 && (err != nil || m.Number != want) {
			t.Errorf("at second %d: moment %d, %v; want %d", at, m.Number, err, want)
		}
	}
	v = backedUp(t, 1)
	if _, _, err := c.pointAt(t.Context(), v, time.Unix(45, 0), false); !errors.Is(err, block.Corrupt) {
		t.Errorf("all is lost: %v", err)
	}
}

// TestGapIsTold: who asks for a time long after the last moment before it hears which one comes next. The store
// may have been away then.
func TestGapIsTold(t *testing.T) {
	v, told := backedUpEach(t, 120, 0), &strings.Builder{}
	c := &Client{Clock: clock.Real(), Notify: func(s string) { told.WriteString(s) }}
	for at, want := range map[int64]bool{240: false, 300: false, 301: true, 360: false} {
		told.Reset()
		if _, _, err := c.pointAt(t.Context(), v, time.Unix(at, 0), false); err != nil || strings.Contains(told.String(), ":06:00 ") != want {
			t.Errorf("at second %d: %v, %q", at, err, told)
		}
	}
}

// TestSnapshotIsNoOtherMoment: the store had lost its last pack, with a snapshot, and the next gateway has given
// that moment's number once more.
func TestSnapshotIsNoOtherMoment(t *testing.T) {
	v, c := backedUp(t, 0), &Client{Clock: clock.Real()}
	if m, err := c.numbered(v, 4, time.Unix(40, 0)); err != nil || m.Number != 4 {
		t.Errorf("%+v, %v", m, err)
	}
	if _, err := c.numbered(v, 4, time.Unix(35, 0)); !errors.Is(err, block.NotFound) {
		t.Errorf("a snapshot of second 35 is that of second 40: %v", err)
	}
}
