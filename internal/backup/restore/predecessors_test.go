package restore_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/catalog"
	"github.com/sextantdisk/sextant/internal/backup/restore"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// snapshotNow writes to a volume, takes a snapshot, and returns the volume's backup.
func (f *fixture) snapshotNow(volume, name string) view.Volume {
	f.t.Helper()
	f.pass(time.Second)
	w := newWriter(f.t, f.store, clusterA, f.volume(volume).ID, volume)
	epoch := f.open(w)
	m := f.write(w)
	f.commit(w, m, true)
	f.close(w, epoch)
	f.snapshot(volume, name, m)
	return w.at
}

func (f *fixture) rollBackTo(snapshot string) view.Volume {
	f.t.Helper()
	opened, err := f.meta.OpenVolume(f.ctx, metadata.OpenRequest{Volume: "db", Gateway: "g"}) // or it might not be replaced (K98)
	f.must(err)
	f.must(f.meta.CloseVolume(f.ctx, metadata.CloseRequest{Volume: opened.Volume.ID, Epoch: opened.Volume.Epoch, ReadLeasesExpired: true}))
	back, err := f.Rollback(f.ctx, restore.Ref{Volume: "db", Snapshot: snapshot}, restore.Options{ClusterLost: true})
	f.must(err)
	return view.Volume{Store: f.store, Cluster: clusterA, ID: back.Volume.ID}
}

// rollBackTwice returns three volumes that were named db in turn. The first is the source of both
// others, and has the snapshot good. The first two have a snapshot nightly.
func (f *fixture) rollBackTwice() (a, b, c view.Volume) {
	w, first, _ := f.create("db")
	f.snapshot("db", "good", first)
	f.snapshot("db", "nightly", first)
	f.rollBackTo("good")
	return w.at, f.snapshotNow("db", "nightly"), f.rollBackTo("good")
}

func (f *fixture) wantOwner(snapshot string, want view.Volume) {
	f.t.Helper()
	if p, err := f.Resolve(f.ctx, restore.Ref{Volume: "db", Snapshot: snapshot}); err != nil || p.At.ID != want.ID {
		f.t.Errorf("db@%s is of volume %v (%v), want %v", snapshot, p.At.ID, err, want.ID)
	}
}

// removeDir deletes a directory of a backup, and returns the keys.
func (f *fixture) removeDir(at view.Volume, dir string) (keys []objstore.Key) {
	f.t.Helper()
	for o, err := range objstore.All(f.ctx, f.store, pack.Root(at.Cluster, at.ID)+dir, "") {
		f.must(err)
		f.must(f.store.Delete(f.ctx, o.Key))
		keys = append(keys, o.Key)
	}
	return keys
}

// lostVolume stores a backup of another cluster, with some snapshots.
func (f *fixture) lostVolume(id byte, name string, snapshots ...string) view.Volume {
	w := newWriter(f.t, f.store, block.ClusterID{0xee}, block.VolumeID{id}, name)
	m := f.write(w)
	for _, s := range snapshots {
		w.snapshot(s, m)
	}
	return w.at
}

func (f *fixture) failOver() view.Volume {
	f.t.Helper()
	_, err := f.RestoreCluster(f.ctx, restore.ClusterOptions{Options: restore.Options{ClusterLost: true}})
	f.must(err)
	return view.Volume{Store: f.store, Cluster: clusterA, ID: f.volume("db").ID}
}

func listOf(all ...view.Volume) catalog.Predecessors {
	return catalog.Predecessors{Name: "db", Volumes: sliceutil.Map(all, func(v view.Volume) catalog.Predecessor {
		return catalog.Predecessor{Cluster: catalog.ID(v.Cluster), ID: catalog.ID(v.ID)}
	})}
}

func TestK92NameMeansTheNearestSnapshot(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		a, b, _ := f.rollBackTwice()
		_, err := f.meta.RenameVolume(f.ctx, b.ID.String(), "kept")
		f.must(err)
		f.wantOwner("nightly", b)
		f.wantOwner("good", a)
		if all, err := f.Snapshots(f.ctx, "db"); err != nil || len(all) != 3 {
			t.Errorf("Snapshots = %+v, %v", all, err)
		}
		_, err = f.DeleteSnapshot(f.ctx, "db", "nightly")
		wantError(t, err, block.Invalid, b.ID.String()+"@nightly")
		_, err = f.FindSnapshotSet(f.ctx, restore.SetRef{Volumes: []string{"db"}, Name: "nightly"})
		wantError(t, err, block.Invalid, b.ID.String()+"@nightly")
		_, err = f.DeleteSnapshot(f.ctx, "kept", "good")
		wantError(t, err, block.NotFound, "has no snapshot")
		n, err := b.Name(f.ctx, "nightly")
		f.must(err)
		_, err = f.Resolve(f.ctx, restore.Ref{Volume: "db", Time: n.Time})
		wantError(t, err, block.NotFound, "use its id, "+b.ID.String())
	})
}

func TestK92ListOutlivesIntermediateBackups(t *testing.T) {
	withCluster(t, func(_ *testing.T, f *fixture) {
		_, b, c := f.rollBackTwice()
		f.rollBackTo("good")
		f.removeDir(c, "")
		f.wantOwner("nightly", b)
	})
}

func TestK92InferenceRefusesASupersededSnapshot(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		withCluster(t, func(t *testing.T, f *fixture) {
			a, b, c := f.rollBackTwice()
			if keys := f.removeDir(c, "predecessors/"); damaged {
				f.must(f.store.Put(f.ctx, keys[0], []byte("{}")))
			}
			for range 2 { // a further rollback must not record the inference
				f.wantOwner("good", a)
				_, err := f.Rollback(f.ctx, restore.Ref{Volume: "db", Snapshot: "nightly"}, restore.Options{})
				wantError(t, err, block.Invalid, b.ID.String()+"@nightly")
				wantError(t, err, block.Invalid, "sextant volume rename")
				f.rollBackTo("good")
			}
		})
	}
}

func TestK92InferenceTakesTheNearestSource(t *testing.T) {
	withCluster(t, func(_ *testing.T, f *fixture) {
		a, b := f.lostVolume(1, "db-until-20000101-000000", "nightly"), f.lostVolume(2, "db", "nightly")
		f.must(b.SetSource(f.ctx, a))
		f.removeDir(f.failOver(), "predecessors/")
		f.wantOwner("nightly", b)
	})
}

func TestK92FailoverCarriesTheList(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		a, b := f.lostVolume(1, "kept", "good", "nightly"), f.lostVolume(2, "db", "nightly")
		f.must(catalog.PutPredecessors(f.ctx, b, listOf(a)))
		f.removeDir(f.failOver(), "predecessors/") // as if the command had been killed
		f.failOver()
		f.wantOwner("good", a)
		f.wantOwner("nightly", b)

		c := f.snapshotNow("db", "nightly")
		f.rollBackTo("good")
		f.wantOwner("nightly", c)

		// Without a cluster, db means a volume in each cluster.
		f.publish()
		f.Meta = nil
		f.wantOwner("good", a)
		_, err := f.Resolve(f.ctx, restore.Ref{Volume: "db", Snapshot: "nightly"})
		wantError(t, err, block.Invalid, "use the id")
	})
}

func TestK92ListIsStoredBeforeTheSwap(t *testing.T) {
	for kind, proceeds := range map[block.Kind]bool{block.Unavailable: false, block.NoSpace: true} {
		withCluster(t, func(t *testing.T, f *fixture) {
			w, first, _ := f.create("db")
			f.store.Before = func(r memstore.Request) error {
				if r.Verb == "put" && strings.Contains(string(r.Key), "/predecessors/") {
					return block.Errorf(kind, "refused")
				}
				return nil
			}
			_, err := f.Rollback(f.ctx, restore.Ref{Volume: "db", Time: first.Time}, restore.Options{})
			if swapped := f.volume("db").ID != w.at.ID; swapped != proceeds || (err == nil) != proceeds {
				t.Errorf("%v: swapped: %v; %v", kind, swapped, err)
			}
			if proceeds {
				f.wantSaid("only by id")
			}
		}, bothLevels...)
	}
}

func TestK92LongListDropsDeletedBackups(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		oldest := f.lostVolume(1, "db", "good")
		w, _, _ := f.create("db")
		deleted := slices.Repeat([]view.Volume{{Cluster: clusterA, ID: block.VolumeID{2}}}, 300)
		f.must(catalog.PutPredecessors(f.ctx, w.at, listOf(append(deleted, oldest)...)))
		if got, err := catalog.ReadPredecessors(f.ctx, f.rollBackTo("good")); err != nil || !slices.Equal(got.Volumes, listOf(w.at, oldest).Volumes) {
			t.Errorf("the list has %d entries: %v", len(got.Volumes), err)
		}
	})
}

func TestK93OtherClustersBackupsAreListedAndKept(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		lost := f.lostVolume(1, "db", "nightly")
		now := f.failOver()
		f.lostVolume(2, "left")
		all, err := f.OtherBackups(f.ctx)
		if err != nil || len(all) != 2 {
			t.Fatalf("OtherBackups = %+v, %v", all, err)
		}
		if b := all[0]; !b.Restored || b.Bytes == 0 || len(b.Snapshots) != 1 || len(b.Dependents) != 1 || b.Dependents[0].At.ID != now.ID {
			t.Errorf("the restored volume: %+v", b)
		}
		if b := all[1]; b.Restored || b.Name != "left" || len(b.Dependents) > 0 {
			t.Errorf("the volume that was not restored: %+v", b)
		}

		_, err = f.meta.RenameVolume(f.ctx, "db", "renamed")
		f.must(err)
		f.must(f.meta.DeleteVolume(f.ctx, "renamed", false))
		f.pass(time.Second)
		if all, err = f.OtherBackups(f.ctx); err != nil || all[0].Restored {
			t.Errorf("after the deletion of the restored volume: %+v, %v", all, err)
		}
		d, err := f.Delete(f.ctx, now.ID.String(), false)
		if p := d.Predecessors; err != nil || len(p) != 1 || p[0].At.ID != lost.ID || !p[0].OtherCluster || f.objects(lost) == 0 {
			t.Errorf("Delete = %+v, %v", d, err)
		}
	})
}
