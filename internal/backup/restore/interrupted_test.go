package restore_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/backuptest"
	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/backup/restore"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
	"github.com/sextantdisk/sextant/volume/holder"
)

// afterCreate is a cluster in which something happens as soon as a volume has been created.
type afterCreate struct {
	*metadata.Client
	then func(metadata.Volume)
}

func (m afterCreate) CreateVolume(ctx context.Context, s metadata.VolumeSpec) (metadata.Volume, error) {
	v, err := m.Client.CreateVolume(ctx, s)
	if err == nil {
		m.then(v)
	}
	return v, err
}

// noRename is the cluster of a command that is killed before it has renamed its volume.
type noRename struct{ *metadata.Client }

func (noRename) RenameVolume(context.Context, string, string) (metadata.Volume, error) {
	return metadata.Volume{}, block.Errorf(block.Unavailable, "killed")
}

// A gateway completes the volume that a killed command has left, which then has no origin any more.
func TestKilledRestoreCanBeRepeated(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		w := newWriter(t, f.store, clusterB, block.VolumeID{9}, "db")
		first := w.write(second(1))
		w.write(second(2))
		f.Fill = func(ctx context.Context, v metadata.Volume, _ *view.View) error {
			f.filled++
			opened, err := f.meta.OpenVolume(ctx, metadata.OpenRequest{Volume: v.Name, Gateway: "g", Unattended: true})
			f.must(err)
			f.must(f.meta.EndOrigin(ctx, v.ID, opened.Volume.Epoch))
			return f.meta.CloseVolume(ctx, metadata.CloseRequest{Volume: v.ID, Epoch: opened.Volume.Epoch, ReadLeasesExpired: true})
		}
		f.Meta = noRename{f.meta}
		if _, err := f.RestoreCluster(f.ctx, restore.ClusterOptions{}); err == nil {
			t.Fatal("the first command succeeded")
		}
		f.Meta = f.meta
		left := f.volume("db.restoring")

		if !left.Unfinished { // it may be the operator's own
			_, err := f.Restore(f.ctx, restore.Ref{Volume: "db", Time: first.Time}, "db", restore.Options{})
			wantError(t, err, block.Exists, "sextant volume delete db.restoring")
		}

		_, err := f.RestoreCluster(f.ctx, restore.ClusterOptions{})
		f.must(err)
		if v := f.volume("db"); v.ID != left.ID || f.filled != 1 {
			t.Errorf("db is volume %v after %d copies, want %v after one", v.ID, f.filled, left.ID)
		}
	}, bothLevels...)
}

func TestLazyRestoreRemovesThePartialCopyOfAKilledOne(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		at := newWriter(t, f.store, clusterB, block.VolumeID{9}, "db").write(second(1))
		ref := restore.Ref{Volume: block.VolumeID{9}.String(), Time: at.Time}
		f.Meta = noRename{f.meta}
		_, err := f.Restore(f.ctx, ref, "killed", restore.Options{})
		wantError(t, err, block.Unavailable, "killed.restoring")
		f.Meta = f.meta
		f.create("unrelated.restoring")
		for name, want := range map[string]error{"killed": block.NotFound, "unrelated": nil} {
			_, err = f.Restore(f.ctx, ref, name, restore.Options{ClusterLost: true})
			f.must(err)
			if _, err := f.meta.Volume(f.ctx, name+".restoring"); !errors.Is(err, want) {
				t.Errorf("%s.restoring: got %v, want %v", name, err, want)
			}
		}
	}, bothLevels...)
}

// The first run stores restore points of the new cluster, so the store then has two clusters.
func TestRestoreOfALostClusterCanBeRepeated(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		newWriter(t, f.store, clusterB, block.VolumeID{9}, "db").write(second(1))
		o := restore.ClusterOptions{Options: restore.Options{ClusterLost: true}}
		for _, existing := range []bool{false, true} {
			all, err := f.RestoreCluster(f.ctx, o)
			if err != nil || len(all) != 1 || all[0].There != existing || all[0].Source != (block.VolumeID{9}).String() {
				t.Fatalf("got %+v, %v", all, err)
			}
		}
		_, err := f.RestoreCluster(f.ctx, restore.ClusterOptions{})
		wantError(t, err, block.Invalid, "several clusters")
	}, bothLevels...)
}

func TestFailedRestoreKeepsAVolumeInUse(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		_, first, _ := f.create("v")
		f.Meta = afterCreate{f.meta, func(v metadata.Volume) {
			_, err := f.meta.OpenVolume(f.ctx, metadata.OpenRequest{Volume: v.Name, Gateway: "g", Client: "web1"})
			f.must(err)
			f.store.Before = func(memstore.Request) error { return block.Errorf(block.Unavailable, "the store is down") }
		}}
		_, err := f.Restore(f.ctx, restore.Ref{Volume: "v", Time: first.Time}, "copy", restore.Options{})
		wantError(t, err, block.Unavailable, "volume copy is left")
		if v, err := f.meta.Volume(f.ctx, "copy"); err != nil || v.Deleting {
			t.Errorf("the volume was deleted under its client: %v", err)
		}
	})
}

// A rollback that copies all data first can take hours.
func TestRollbackFollowsChangesDuringTheCopy(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		w, first, _ := f.create("v")
		_, err := f.meta.ChangeAccess(f.ctx, "v", metadata.AccessChange{Allow: []metadata.Allowed{{Client: "web1"}, {Client: "web2"}}})
		f.must(err)
		var other metadata.Volume
		f.Meta = afterCreate{f.meta, func(metadata.Volume) {
			_, err := f.meta.ChangeAccess(f.ctx, "v", metadata.AccessChange{Disallow: []string{"web2"}})
			f.must(err)
			_, err = f.meta.ChangeVolume(f.ctx, "v", metadata.VolumeChange{Backup: new(bool)})
			f.must(err)
			_, err = f.meta.RenameVolume(f.ctx, "v", "renamed")
			f.must(err)
			other, err = f.meta.CreateVolume(f.ctx, metadata.VolumeSpec{Name: "v", Geometry: block.Geometry{Size: block.MiB, PGSize: block.MiB},
				Quorum: metadata.DefaultQuorum})
			f.must(err)
		}}
		back, err := f.Rollback(f.ctx, restore.Ref{Volume: "v", Time: first.Time}, restore.Options{})
		f.must(err)
		if f.volume(back.Former).ID != w.at.ID || f.volume("v").ID != other.ID {
			t.Error("the rollback replaced another volume")
		}
		if v := f.volume(back.Volume.ID.String()); !v.Unsaved || !slices.Equal(v.Access.Clients, []metadata.Allowed{{Client: "web1"}}) {
			t.Errorf("excluded from the backup: %v; clients: %+v", v.Unsaved, v.Access.Clients)
		}
	}, record.UnfinishedLevel-1, record.UnfinishedLevel)
}

// The second rollback goes to a snapshot of the predecessor, which still has the removed holder.
func TestE8RollbackKeepsTheCurrentHolders(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		removed, removedSecret := backuptest.NewHolder(t)
		added, addedSecret := backuptest.NewHolder(t)
		secrets := []holder.Holder{removedSecret, addedSecret}
		f.Secrets = func() ([]holder.Holder, error) { return secrets, nil }
		id := block.VolumeID{7}
		keys, err := holder.Create(f.ctx, id, []holder.Holder{removed})
		f.must(err)
		_, err = f.meta.CreateVolume(f.ctx, metadata.VolumeSpec{ID: id, Name: "v", Geometry: block.Geometry{Size: block.MiB, PGSize: block.MiB},
			Quorum: metadata.DefaultQuorum, Keys: keys})
		f.must(err)
		w := newWriter(t, f.store, clusterA, id, "v")
		w.snapshot("s", w.writePoint(pack.Moment{Time: time.Now().UTC()}))
		ref := restore.Ref{Volume: "v", Snapshot: "s"}
		_, err = f.Rollback(f.ctx, ref, restore.Options{})
		f.must(err)

		v := f.volume("v")
		data, err := holder.Unlock(f.ctx, &v, secrets, holder.Owner{})
		f.must(err)
		v.Keys, err = holder.Add(f.ctx, &v, data, added)
		f.must(err)
		_, err = f.meta.SetVolumeKeys(f.ctx, "v", v.Keys)
		f.must(err)
		v.Keys, err = holder.Remove(&v, "1")
		f.must(err)
		_, err = f.meta.SetVolumeKeys(f.ctx, "v", v.Keys)
		f.must(err)

		_, err = f.Rollback(f.ctx, ref, restore.Options{})
		f.must(err)
		v = f.volume("v")
		if _, err := holder.Unlock(f.ctx, &v, []holder.Holder{removedSecret}, holder.Owner{}); err == nil {
			t.Error("the removed holder can open the volume again")
		}
		data, err = holder.Unlock(f.ctx, &v, []holder.Holder{addedSecret}, holder.Owner{})
		f.must(err)
		if below, err := holder.Origin(&v, data); err != nil || below[id] == nil {
			t.Errorf("the volume lacks the keys of its origin: %v", err)
		}
	}, record.Level-1)
}

func TestE8RollbackFailsIfTheHoldersChangeMeanwhile(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		kept, secret := backuptest.NewHolder(t)
		removed, _ := backuptest.NewHolder(t)
		f.Secrets = func() ([]holder.Holder, error) { return []holder.Holder{secret}, nil }
		id := block.VolumeID{7}
		keys, err := holder.Create(f.ctx, id, []holder.Holder{kept, removed})
		f.must(err)
		v, err := f.meta.CreateVolume(f.ctx, metadata.VolumeSpec{ID: id, Name: "v", Geometry: block.Geometry{Size: block.MiB, PGSize: block.MiB},
			Quorum: metadata.DefaultQuorum, Keys: keys})
		f.must(err)
		w := newWriter(t, f.store, clusterA, id, "v")
		w.snapshot("s", w.writePoint(pack.Moment{Time: time.Now().UTC()}))
		ref := restore.Ref{Volume: "v", Snapshot: "s"}
		f.Meta = afterCreate{f.meta, func(metadata.Volume) {
			keys, err := holder.Remove(&v, "2")
			f.must(err)
			_, err = f.meta.SetVolumeKeys(f.ctx, "v", keys)
			f.must(err)
		}}
		_, err = f.Rollback(f.ctx, ref, restore.Options{})
		wantError(t, err, block.Stale, "nothing was left behind")
		if f.volume("v").ID != id {
			t.Fatal("the volume was replaced by one that has the removed holder")
		}

		f.Meta = f.meta
		_, err = f.Rollback(f.ctx, ref, restore.Options{})
		f.must(err)
		if holders := f.volume("v").Keys.Holders; len(holders) != 1 {
			t.Errorf("%d holders, want 1", len(holders))
		}
	}, record.Level-1)
}
