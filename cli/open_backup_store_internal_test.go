package cli

import (
	"flag"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/gateway/gatewaytest"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// beginBackup stores one empty restore point of a volume.
func beginBackup(t *testing.T, s objstore.Store, cluster block.ClusterID, id block.VolumeID) view.Volume {
	t.Helper()
	i := pack.Info{Cluster: cluster, Volume: id, Name: pack.Name{Epoch: 1, Number: 1, Writer: 1}, GroupSize: block.MiB,
		Moments: []pack.Moment{{Number: 1, Size: block.MiB}}}
	b := pack.NewBuilder()
	b.Begin(1)
	object, err := b.End(i)
	testutil.Must(t, err)
	testutil.Must(t, s.Put(t.Context(), i.Name.Key(cluster, id, pack.Log), object))
	return view.Volume{Store: s, Cluster: cluster, ID: id}
}

// TestC12DeleteNeedsNoGateway checks that a volume with an access list and an owner is deleted
// without a warning while no gateway runs.
func TestC12DeleteNeedsNoGateway(t *testing.T) {
	m, dir, owner := gatewaytest.StartMetadata(t), t.TempDir(), metadata.Owner("web")
	setBackup(t, m, dir)
	v := gatewaytest.CreateVolume(t, m, "v", "client/web1")
	_, err := m.ChangeVolume(t.Context(), "v", metadata.VolumeChange{Owner: &owner})
	testutil.Must(t, err)
	info, err := m.ClusterInfo(t.Context())
	testutil.Must(t, err)
	store, err := openStore(t.Context(), dir)
	testutil.Must(t, err)
	beginBackup(t, store, info.Cluster, v.ID)

	set, said := flag.NewFlagSet("delete", flag.ContinueOnError), &strings.Builder{}
	set.Bool("now", true, "")
	testutil.Must(t, set.Parse([]string{"v"}))
	c := cli.NewContext(&cli.App{ErrWriter: said}, set, nil)
	testutil.Must(t, deleteVolume(t.Context(), c, m))
	if strings.Contains(said.String(), "warning") {
		t.Errorf("delete printed %q", said)
	}
}

// TestC12PublishAccess covers cluster versions without backup records, where 'volume delete' stores the
// access list itself.
func TestC12PublishAccess(t *testing.T) {
	m, dir := gatewaytest.StartMetadata(t), t.TempDir()
	setBackup(t, m, dir)
	v := gatewaytest.CreateVolume(t, m, "v", "web1")
	info, err := m.ClusterInfo(t.Context())
	testutil.Must(t, err)
	store, err := openStore(t.Context(), dir)
	testutil.Must(t, err)
	at := beginBackup(t, store, info.Cluster, v.ID)
	testutil.Must(t, publishAccess(t.Context(), m, v))
	if list, err := at.Access(t.Context()); err != nil || list == nil || len(list.Clients) != 1 {
		t.Errorf("stored list %+v, %v", list, err)
	}
	setBackup(t, m, dir+"/not-mounted")
	if publishAccess(t.Context(), m, v) == nil {
		t.Error("a store that is not mounted causes no error")
	}
}

func setBackup(t *testing.T, m *metadata.Client, dir string) {
	t.Helper()
	_, err := m.SetSettings(t.Context(), []metadata.SettingText{{Name: "backup", Value: dir}})
	testutil.Must(t, err)
}
