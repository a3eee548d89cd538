package restore

import (
	"context"
	"path/filepath"
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/internal/backup/catalog"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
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
	wrapped, err := metadata.EncodeKeys(keys(5))
	if err != nil {
		t.Fatal(err)
	}
	i := pack.Info{Cluster: v.At.Cluster, Volume: v.At.ID, Name: pack.Name{Epoch: 1, Number: 1, Writer: 1}, GroupSize: block.MiB,
		Keys: wrapped, Moments: []pack.Moment{{Number: 1, Size: block.MiB}}}
	b := pack.NewBuilder()
	b.Begin(1)
	object, err := b.End(i)
	if err == nil {
		err = v.At.Store.Put(t.Context(), i.Name.Key(i.Cluster, i.Volume, pack.Log), object)
	}
	if err != nil {
		t.Fatal(err)
	}
	if v.History, err = view.Read(t.Context(), v.At); err != nil {
		t.Fatal(err)
	}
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

// TestK19KeysThatOnlyAStoreHas restores from a copy of the backup store that has data keys which
// the volume has since dropped (E8).
func TestK19KeysThatOnlyAStoreHas(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	name, err := holder.MakeFile(file)
	testutil.Must(t, err)
	public, err := holder.For(name, nil)
	testutil.Must(t, err)
	private, err := holder.With(file, nil)
	testutil.Must(t, err)
	c := &Client{Secrets: func() ([]holder.Holder, error) { return []holder.Holder{private}, nil }}

	source := &metadata.Volume{ID: block.VolumeID{1}, Name: "v"}
	source.Keys, err = holder.Create(t.Context(), source.ID, []holder.Holder{public})
	testutil.Must(t, err)
	first, secrets, err := c.unlock(t.Context(), source)
	testutil.Must(t, err)
	stored, err := holder.Renew(t.Context(), source, first, secrets, true)
	testutil.Must(t, err)
	source.Keys = stored.Without(1)

	spec := metadata.VolumeSpec{ID: block.VolumeID{2}}
	testutil.Must(t, c.inheritKeys(t.Context(), &spec, source, stored, false, metadata.Volume{}))
	restored := &metadata.Volume{ID: spec.ID, Name: "w", Keys: spec.Keys}
	own, _, err := c.unlock(t.Context(), restored)
	testutil.Must(t, err)
	of, err := holder.Origin(restored, own)
	if keys := of[source.ID]; err != nil || len(keys) != 2 || !slices.Equal(keys[0].Secret(), first[0].Secret()) {
		t.Errorf("the restored volume has %d data keys of its source, %v", len(keys), err)
	}
}
