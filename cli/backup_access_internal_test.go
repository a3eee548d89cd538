package cli

import (
	"flag"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/backup/restore"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// beginBackup stores one empty restore point of a volume.
func beginBackup(t *testing.T, s objstore.Store, cluster block.ClusterID, id block.VolumeID) view.Volume {
	t.Helper()
	i := pack.Info{Cluster: cluster, Volume: id, Name: pack.Name{Epoch: 1, Number: 1, Writer: 1}, GroupSize: block.MiB, Moments: []pack.Moment{{Number: 1, Size: block.MiB}}}
	b := pack.NewBuilder()
	b.Begin(1)
	object, err := b.End(i)
	testutil.Must(t, err)
	testutil.Must(t, s.Put(t.Context(), i.Name.Key(cluster, id, pack.Log), object))
	return view.Volume{Store: s, Cluster: cluster, ID: id}
}

// TestC12RestoreHasTheLastListAndOwner deletes a volume permanently while no gateway runs.
func TestC12RestoreHasTheLastListAndOwner(t *testing.T) {
	m, folder, owner := loneMember(t), t.TempDir(), metadata.Owner("web")
	setBackup(t, m, folder)
	v := listedVolume(t, m, "v", "client/web1")
	_, err := m.ChangeVolume(t.Context(), "v", metadata.VolumeChange{Owner: &owner})
	testutil.Must(t, err)
	info, err := m.ClusterInfo(t.Context())
	testutil.Must(t, err)
	store, err := openStore(t.Context(), folder)
	testutil.Must(t, err)
	from := restore.Backup{At: beginBackup(t, store, info.Cluster, v.ID), Name: "v"}

	set, said := flag.NewFlagSet("delete", flag.ContinueOnError), &strings.Builder{}
	set.Bool("now", true, "")
	testutil.Must(t, set.Parse([]string{"v"}))
	c := cli.NewContext(&cli.App{ErrWriter: said}, set, nil)
	testutil.Must(t, deleteVolume(t.Context(), c, m))
	if strings.Contains(said.String(), "warning") {
		t.Errorf("delete says %q", said)
	}

	from.History, err = view.Read(t.Context(), from.At)
	testutil.Must(t, err)
	moment := from.History.Moments()[0]
	below, err := from.History.View(moment)
	testutil.Must(t, err)
	spec, err := restoreClient(c, m, store).Spec(t.Context(), "back", from, moment, below)
	testutil.Must(t, err)
	if spec.Owner != owner || !spec.Access.Listed() || allowedClients(spec.Access) != "client/web1" {
		t.Errorf("the restored volume has owner %q and list %+v", spec.Owner, spec.Access)
	}

	setBackup(t, m, folder+"/not-mounted")
	listedVolume(t, m, "v", "web1")
	testutil.Must(t, deleteVolume(t.Context(), c, m))
	if !strings.Contains(said.String(), "warning: its client list") {
		t.Errorf("without the store, delete says %q", said)
	}
}

func TestC12GatewayStoresListsOfTrashedVolumes(t *testing.T) {
	at := beginBackup(t, memstore.New(), block.ClusterID{1}, block.VolumeID{2})
	var lists savedLists
	for i, owner := range []metadata.Owner{"web", "db", "", "web"} {
		v := metadata.Volume{ID: at.ID, Deleting: true, Trash: 1, Owner: owner, Access: &metadata.Access{Number: metadata.AccessNumber(i + 1), Clients: []metadata.Allowed{{Client: "of-" + string(owner)}}}}
		testutil.Must(t, lists.keep(t.Context(), at.Store, at.Cluster, []metadata.Volume{v}))
		if got, err := at.Owner(t.Context()); err != nil || got != string(owner) {
			t.Errorf("stored owner %q, %v; want %q", got, err, owner)
		}
		if got, err := restore.StoredAccess(t.Context(), at); err != nil || got == nil || got.Clients[0] != v.Access.Clients[0] {
			t.Errorf("stored list %+v, %v; want %+v", got, err, v.Access)
		}
	}
}

// After --owner none, a process that has not seen the earlier owner must still clear it in the store.
func TestC12DeletedVolumeLosesItsEarlierOwner(t *testing.T) {
	m, folder := loneMember(t), t.TempDir()
	setBackup(t, m, folder)
	v := listedVolume(t, m, "v", "*")
	info, err := m.ClusterInfo(t.Context())
	testutil.Must(t, err)
	store, err := openStore(t.Context(), folder)
	testutil.Must(t, err)
	at := beginBackup(t, store, info.Cluster, v.ID)
	for name, save := range map[string]func() error{
		"volume delete": func() error { return saveBeforeDelete(t.Context(), m, v) },
		"a new gateway": func() error {
			return new(savedLists).keep(t.Context(), store, info.Cluster, []metadata.Volume{{ID: v.ID, Deleting: true, Trash: 1}})
		},
	} {
		testutil.Must(t, at.SetOwner(t.Context(), "web"))
		testutil.Must(t, save())
		if got, err := at.Owner(t.Context()); err != nil || got != "" {
			t.Errorf("after %s the stored owner is %q, %v", name, got, err)
		}
	}
}

func setBackup(t *testing.T, m *metadata.Client, folder string) {
	t.Helper()
	_, err := m.SetSettings(t.Context(), []metadata.SettingText{{Name: "backup", Value: folder}})
	testutil.Must(t, err)
}
