package restore_test

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/backuptest"
	"github.com/sextantdisk/sextant/internal/backup/restore"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/state"
	"github.com/sextantdisk/sextant/volume/holder"
)

// notSettings are the fields of a volume that a restore or a rollback does not carry over. Any new field
// is a setting until it is listed here.
var notSettings = []string{
	"ID", "Name", "Created", "Origin", "Unfinished", "Replaces", "Deleting", "Trash", "Version",
	"Epoch", "Gateway", "Description", "State", "Clean", "Keeper", "Leased", "LeaseAge", "Connected", "AccessWaits",
	"MayHave", "Used", "PGs", "Unopened", "Rewritten", "Stored", "KeysSince", "Backup", "ShortGroups", "ShortWhy", "PeerAddress", "GainedCopies",
}

// fieldsOf returns a struct's fields as text. It omits revisions and data keys, which each volume has its own of.
func fieldsOf(x any, except ...string) map[string]string {
	all, v := map[string]string{}, reflect.ValueOf(x)
	for i := range v.NumField() {
		name, value := v.Type().Field(i).Name, reflect.Indirect(v.Field(i))
		if slices.Contains(except, name) {
			continue
		}
		all[name] = fmt.Sprintf("%+v", value)
		if !value.IsValid() {
			continue
		}
		switch x := value.Interface().(type) {
		case metadata.Access:
			all[name] = fmt.Sprint(*x.Inherited())
		case metadata.Keys:
			all[name] = fmt.Sprint(len(x.Holders), x.Holders[0].Name, x.VerifyReads)
		}
	}
	return all
}

func settingsOf(v metadata.Volume) map[string]string { return fieldsOf(v, notSettings...) }

// filler gives every field a value that is not zero.
type filler struct {
	valid []any // for the types whose values are constrained
	n     int
}

func (f *filler) fill(v reflect.Value) {
	f.n++
	switch i := slices.IndexFunc(f.valid, func(x any) bool { return reflect.TypeOf(x) == v.Type() }); {
	case i >= 0:
		v.Set(reflect.ValueOf(f.valid[i]))
	case v.Type() == reflect.TypeFor[block.ByteCount]():
		v.Set(reflect.ValueOf(block.ByteCount(f.n) * block.MiB))
	case v.CanInt(), v.CanUint():
		v.Set(reflect.ValueOf(f.n).Convert(v.Type()))
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() == reflect.String:
		v.SetString(fmt.Sprint("text", f.n))
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		f.fill(v.Elem())
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fallthrough
	case v.Kind() == reflect.Array:
		f.fill(v.Index(0))
	default:
		for i := range v.NumField() {
			f.fill(v.Field(i))
		}
	}
}

func filled[T any](f *fixture) (x T) {
	labels, err := metadata.NewLabels(map[string]string{"env": "prod"})
	f.must(err)
	keep, err := metadata.ParseRetention("seconds=2d,days=60d,zone=Europe/Berlin")
	f.must(err)
	(&filler{valid: []any{
		labels, keep, second(1), metadata.MayRead, block.Geometry{Size: block.MiB, PGSize: block.MiB}, metadata.Quorum{Copies: 3, Write: 3, Read: 1},
		metadata.SmallSectors,
	}}).fill(reflect.ValueOf(&x).Elem())
	return x
}

func (f *fixture) wantFields(stage string, got metadata.Volume, want map[string]string) {
	f.t.Helper()
	have := fieldsOf(got)
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if have[name] != want[name] {
			f.t.Errorf("after %s, %s is %s, want %s", stage, name, have[name], want[name])
		}
	}
}

// checkRaftSnapshot checks that a volume is the same after the state has been saved and loaded.
func (f *fixture) checkRaftSnapshot(name string) {
	var b bytes.Buffer
	f.must(f.state.Snapshot(&b))
	loaded, err := state.Restore(&b)
	f.must(err)
	want, err := f.state.Volume(name)
	f.must(err)
	if got, err := loaded.Volume(name); err != nil || !reflect.DeepEqual(got, want) {
		f.t.Errorf("after a Raft snapshot: %v\ngot  %v\nwant %v", err, fieldsOf(got), fieldsOf(want))
	}
}

func TestEveryFieldOfAVolumeIsCarried(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		sent := filled[metadata.Volume](f)
		sent.Keeper, sent.MayHave, sent.Unopened = false, 0, 0 // only the leader has these
		if got, err := metadata.VolumeFromPB(metadata.VolumeToPB(sent)); err != nil || !reflect.DeepEqual(got, sent) {
			t.Errorf("after a reply: %v\ngot  %v\nwant %v", err, fieldsOf(got), fieldsOf(sent))
		}

		spec := filled[metadata.VolumeSpec](f)
		public, secret := backuptest.NewHolder(t)
		f.Secrets = func() ([]holder.Holder, error) { return []holder.Holder{secret}, nil }
		keys, err := holder.Create(f.ctx, spec.ID, []holder.Holder{public})
		f.must(err)
		keys.VerifyReads, spec.Keys, spec.Access.All = true, keys, false
		v, err := f.meta.CreateVolume(f.ctx, spec)
		f.must(err)
		f.wantFields("CreateVolume", v, fieldsOf(spec, "AllowUnplaceable", "InGap"))
		want := settingsOf(v)
		for name, zero := range settingsOf(metadata.Volume{}) {
			if want[name] == zero {
				t.Errorf("CreateVolume cannot set %s", name)
			}
		}
		f.checkRaftSnapshot(v.Name)

		_, err = f.meta.RenameVolume(f.ctx, v.Name, "v")
		f.must(err)
		point := newWriter(t, f.store, clusterA, v.ID, "v").write(time.Now().UTC())
		for _, on := range []bool{true, false} { // a volume that was always excluded has no record in the store
			_, err = f.meta.ChangeVolume(f.ctx, "v", metadata.VolumeChange{Backup: &on})
			f.must(err)
			f.publish()
		}
		standby := newFixture(t, f.level)
		standby.Store, standby.Secrets = f.store.Store, f.Secrets
		results, err := standby.RestoreCluster(f.ctx, restore.ClusterOptions{})
		if err != nil {
			t.Fatal(err, results)
		}
		f.wantFields("restore-cluster", standby.volume("v"), want)

		// The new volume starts with no setting that can change, so the swap has to carry them all.
		f.heartbeats()
		f.Store = f.store.Store
		_, err = f.Rollback(f.ctx, restore.Ref{Volume: "v", Point: point.Number}, restore.Options{Edit: func(s *metadata.VolumeSpec) {
			s.Origin.Cluster = clusterB // nothing is inherited from an unknown source
			*s = metadata.VolumeSpec{
				ID: s.ID, Name: s.Name, Geometry: s.Geometry, Quorum: s.Quorum, Keys: s.Keys, Origin: s.Origin, Replaces: s.Replaces, Unfinished: s.Unfinished,
			}
		}})
		f.must(err)
		want["Replaces"] = v.ID.String()
		f.wantFields("a rollback", f.volume("v"), want)
		f.checkRaftSnapshot("v")
	})
}
