package restore

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/internal/backup/backuptest"
	"github.com/sextantdisk/sextant/internal/backup/catalog"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
	"github.com/sextantdisk/sextant/volume/holder"
)

// TestE8NewestHoldersCount checks that the newest revision of the key holders wins, whether it was
// stored in a pack or published separately.
func TestE8NewestHoldersCount(t *testing.T) {
	keys := func(r metadata.KeysRevision) *metadata.Keys {
		return &metadata.Keys{Revision: r, Numbers: []block.KeyNumber{0}, Holders: []metadata.KeyHolder{{Number: 1, Name: "alice", Wrapped: []byte("x")}}}
	}
	v := Backup{At: view.Volume{Store: memstore.New(), Cluster: block.ClusterID{1}, ID: block.VolumeID{2}}, Name: "vol1"}
	putPackWithKeys(t, &v, 1, keys(5))
	now := keys(4)
	lists := catalog.Legacy{Clock: clock.Real(), Volume: func(context.Context, string) (metadata.Volume, error) {
		return metadata.Volume{ID: v.At.ID, Keys: now}, nil
	}}
	for _, revision := range []metadata.KeysRevision{4, 6} {
		now = keys(revision)
		if err := lists.Publish(t.Context(), v.At.Store, v.At.Cluster, []metadata.Volume{{ID: v.At.ID, Keys: now.Listed()}}); err != nil {
			t.Fatal(err)
		}
		if k, err := v.Keys(t.Context()); err != nil || !k.Equal(keys(max(revision, 5))) {
			t.Errorf("revision %d was published, and 5 is in a pack: %+v, %v", revision, k, err)
		}
	}
}

// TestK82KeysThatOnlyAStoreHas reads a point whose data key the volume has since dropped (E8). After 256
// rotations, another key has its number.
func TestK82KeysThatOnlyAStoreHas(t *testing.T) {
	for _, rotations := range []int{1, 2, 256} {
		ctx := t.Context()
		oldHolder, _ := backuptest.NewHolder(t)
		nextHolder, secret := backuptest.NewHolder(t)
		c := &Client{Secrets: func() ([]holder.Holder, error) { return []holder.Holder{secret}, nil }}
		p := Point{Backup: Backup{At: view.Volume{Store: memstore.New(), Cluster: block.ClusterID{1}, ID: block.VolumeID{1}}, Name: "v"}, Moment: pack.Moment{Number: 1}}
		source := &metadata.Volume{ID: p.At.ID, Name: p.Name}
		publish := func(k *metadata.Keys, err error) {
			testutil.Must(t, err)
			source.Keys = k
			testutil.Must(t, catalog.PutKeys(ctx, p.At, k))
		}
		k, first, err := holder.CreateUnlocked(ctx, source.ID, []holder.Holder{oldHolder})
		testutil.Must(t, err)
		putPackWithKeys(t, &p.Backup, 1, k)
		publish(k, nil)
		publish(holder.Add(ctx, source, first, nextHolder))
		publish(holder.Remove(source, "1"))
		for range rotations {
			data, err := c.DataKeys(ctx, source)
			testutil.Must(t, err)
			publish(holder.Renew(ctx, source, data, nil, true))
			publish(source.Keys.Without(1), nil)
		}
		putPackWithKeys(t, &p.Backup, 2, source.Keys)
		expect := func(what string, keys []block.DataKey, err error) {
			if err != nil || len(keys) != 1 || !slices.Equal(keys[0].Secret(), first[0].Secret()) {
				t.Errorf("after %d rotations, %s lacks the first data key: %v", rotations, what, err)
			}
		}
		keys, err := Unlocker(c.DataKeys).history(ctx, p)(ctx, source.ID, source.Name, p.History.Keys())
		expect("an export", keys, err)

		spec := metadata.VolumeSpec{ID: block.VolumeID{2}}
		testutil.Must(t, c.inheritKeys(ctx, &spec, source, &p, false, metadata.Volume{}))
		restored := &metadata.Volume{ID: spec.ID, Name: "w", Keys: spec.Keys}
		own, err := c.DataKeys(ctx, restored)
		testutil.Must(t, err)
		of, err := holder.Origin(restored, own)
		expect("a restored volume", of[source.ID], err)

		v := Verified{Backup: p.Backup}
		testutil.Must(t, errors.Join(c.verifyPoints(ctx, &v, nil), v.Err()))
		for o := range objstore.All(ctx, p.At.Store, pack.Root(p.At.Cluster, p.At.ID)+"keys/", "") {
			testutil.Must(t, p.At.Store.Delete(ctx, o.Key))
		}
		testutil.Must(t, c.verifyPoints(ctx, &v, nil))
		if err := c.inheritKeys(ctx, &spec, source, &p, false, metadata.Volume{}); err == nil || v.Intact() && rotations < 256 {
			t.Errorf("after %d rotations and the loss of the key lists, a restore reports %v, and verify %v", rotations, err, v.Err())
		}
	}
}

// putPackWithKeys stores log pack n, and opens the history again.
func putPackWithKeys(t *testing.T, to *Backup, n pack.Number, k *metadata.Keys) {
	wrapped, err := metadata.EncodeKeys(k)
	testutil.Must(t, err)
	i := pack.Info{Cluster: to.At.Cluster, Volume: to.At.ID, Name: pack.Name{Epoch: 1, Number: n, Writer: 1}, GroupSize: block.MiB,
		Keys: wrapped, Moments: []pack.Moment{{Number: pack.MomentNumber(n), Size: block.MiB}}}
	if n > 1 {
		i.Follows = pack.Name{Epoch: 1, Number: n - 1, Writer: 1}
	}
	b := pack.NewBuilder()
	b.Begin(pack.MomentNumber(n))
	object, err := b.End(i)
	testutil.Must(t, err)
	testutil.Must(t, to.At.Store.Put(t.Context(), i.Name.Key(i.Cluster, i.Volume, pack.Log), object))
	to.History, err = view.Read(t.Context(), to.At)
	testutil.Must(t, err)
}
