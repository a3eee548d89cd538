package origin_test

import (
	"bytes"
	"context"
	"flag"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/origin"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

var (
	groups = flag.Int("origin.groups", 4, "how many groups the volume has")
	gib    = flag.Int("origin.gib", 1, "how many GiB a group has")
	answer = flag.Duration("origin.answer", 30*time.Millisecond, "how long the store takes for each request")
)

const (
	packBlocks = 16384 // 64 MiB, the size of a compacted pack
	logPacks   = 256   // waiting for compaction
	runs       = 16    // from recent compactions, one level up
)

func groupSize() block.ByteCount { return block.ByteCount(*gib) * block.GiB }

// slowStore is a volume's backup after years of use: one large run with all the data, some smaller runs,
// and the log packs since. Of the large run, only the packs of the last group are actually stored.
type slowStore struct {
	*testing.T
	store   *memstore.Store
	build   *pack.Builder
	cluster block.ClusterID
	volume  block.VolumeID
	point   pack.MomentNumber
}

func (f *slowStore) put(folder pack.Folder, name, follows pack.Name, g block.PGIndex, first block.Index, n block.Count) pack.File {
	f.Helper()
	i := pack.Info{Cluster: f.cluster, Volume: f.volume, Name: name, Follows: follows, GroupSize: groupSize(), Moments: []pack.Moment{{
		Number: f.point, Time: time.Unix(int64(f.point), 0), Size: block.ByteCount(*groups) * groupSize(),
	}}}
	var all []pack.Version
	for ; n > 0; n -= min(n, block.MaxRecordBlocks) {
		v := pack.Version{Run: pack.Run{Block: first, Count: min(n, block.MaxRecordBlocks), Moment: f.point, Kind: pack.Data}}
		v.Data = bytes.Repeat([]byte{byte(f.point)}, int(v.Count)*block.Size)
		sum := block.Checksum(v.Data[:block.Size])
		for range v.Count {
			v.Sums = append(v.Sums, sum)
		}
		all = append(all, v)
		first += block.Index(v.Count)
	}
	f.build.Begin(f.point)
	if err := f.build.Add(g, 0, 1, all); err != nil {
		f.Fatal(err)
	}
	object, err := f.build.End(i)
	if err == nil {
		err = f.store.Put(f.Context(), name.Key(f.cluster, f.volume, folder), object)
	}
	if err != nil {
		f.Fatal(err)
	}
	return pack.File{Name: name, Size: block.ByteCount(len(object)), FirstGroup: g, LastGroup: g}
}

// place returns the block at which the last restore point wrote.
func (f *slowStore) place() block.Index { return block.Index(f.point) * 900 }

// TestFirstRead checks that the first block of a restored volume is read in under two seconds,
// whatever the volume's size and age (the bench tool's restore subcommand uses 10 TiB). The time is the simulated
// wait for the store plus the CPU time, so it does not depend on the machine's load.
func TestFirstRead(t *testing.T) {
	f := &slowStore{T: t, store: memstore.New(), build: pack.NewBuilder(), cluster: block.ClusterID{1}, volume: block.VolumeID{2}, point: 1}
	m := pack.Manifest{Cluster: f.cluster, Volume: f.volume, GroupSize: groupSize(), Name: pack.Name{Epoch: 1, Number: 1, Writer: 1}}
	last := block.PGIndex(*groups - 1)
	number := pack.Number(0)
	large := pack.Merged{Level: 3, First: 1, Last: 1}
	for g := range block.PGIndex(*groups) {
		for b := block.Index(0); b < block.Index(groupSize()/block.Size); b += packBlocks {
			number++
			name := pack.Name{Epoch: 1, Number: number, Writer: 1}
			switch {
			case g == last || number == 1:
				large.Files = append(large.Files, f.put(pack.Runs, name, pack.Name{}, g, b, packBlocks))
			default: // never read
				large.Files = append(large.Files, pack.File{Name: name, Size: 64 * block.MiB, FirstGroup: g, LastGroup: g})
			}
		}
	}
	m.Runs = append(m.Runs, large)
	for range runs {
		f.point++
		number++
		file := f.put(pack.Runs, pack.Name{Epoch: 1, Number: number, Writer: 1}, pack.Name{}, last, f.place(), 500)
		m.Runs = append(m.Runs, pack.Merged{Level: 1, First: f.point, Last: f.point, Files: []pack.File{file}})
	}
	follows := pack.Name{}
	for i := range pack.Number(logPacks) {
		f.point++
		name := pack.Name{Epoch: 1, Number: i + 1, Writer: 2}
		f.put(pack.Log, name, follows, last, f.place(), 8)
		follows = name
	}
	object, err := m.Encode()
	if err == nil {
		err = f.store.Put(t.Context(), m.Name.Key(f.cluster, f.volume, pack.Manifests), object)
	}
	if err != nil {
		t.Fatal(err)
	}

	synctest.Test(t, func(t *testing.T) {
		f.store.Before = func(memstore.Request) error { <-time.After(*answer); return nil }
		open := func(context.Context, string) (objstore.Store, error) { return f.store, nil }
		o := origin.New(origin.Config{Open: open, Clock: clock.Real(), Logger: slog.New(slog.DiscardHandler)},
			metadata.Origin{Cluster: f.cluster, Volume: f.volume, Moment: f.point})
		defer o.Close()
		to := make([]byte, block.Size)
		c := measure(t, f.store, func() error { return o.Read(t.Context(), last, f.place(), to) })
		if to[0] != byte(f.point) {
			t.Fatalf("what was written last: %d", to[0])
		}
		t.Logf("the first block of %v in %d packs: %v", block.ByteCount(*groups)*groupSize(), int(number)+logPacks, c)
		if c.waited > 2*time.Second || c.waited+c.cpu > testutil.Limit(2*time.Second) {
			t.Error("want at most 2 s")
		}
		if err := o.Read(t.Context(), last, 100, to); err != nil || to[0] != 1 {
			t.Fatalf("what was written first: %d, %v", to[0], err)
		}
	})
}
