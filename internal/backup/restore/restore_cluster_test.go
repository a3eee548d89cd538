package restore_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/catalog"
	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/backup/restore"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/setting"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// lostCluster writes a store with a catalog. Its volumes are numbered from 1.
type lostCluster struct {
	t        *testing.T
	store    *memstore.Store
	revision record.Revision
	volumes  []*lostVolume
}

type lostVolume struct {
	record.Changed
	packs *writer
}

func newLostCluster(t *testing.T) *lostCluster { return &lostCluster{t: t, store: memstore.New()} }

// create adds a volume at a second, and writes to it at later ones.
func (l *lostCluster) create(name string, created int, writes ...int) *lostVolume {
	id := block.VolumeID{byte(len(l.volumes) + 1)}
	v := &lostVolume{packs: newWriter(l.t, l.store, clusterA, id, name)}
	v.Record = record.Record{Volume: id, Name: name, State: record.Live}
	v.Volume = metadata.Volume{ID: id, Geometry: block.Geometry{Size: block.MiB, PGSize: block.MiB}, Quorum: metadata.DefaultQuorum, Created: second(created)}
	for _, at := range writes {
		m := v.packs.write(second(at))
		v.Volume.PGs, v.Record.Head.Point = 1, record.Point{Number: m.Number, Time: m.Time}
	}
	l.volumes = append(l.volumes, v)
	return v
}

func (v *lostVolume) rename(name string, at int) {
	v.Record.PastNames, v.Record.Name = append(v.Record.PastNames, record.PastName{Name: v.Record.Name, Until: second(at)}), name
}

// publish publishes a new revision of every volume.
func (l *lostCluster) publish() {
	l.revision++
	testutil.Must(l.t, catalog.Publish(l.t.Context(), l, l.store, 0))
}

func (l *lostCluster) Publication(context.Context) (record.Publication, error) {
	p := record.Publication{Cluster: record.Cluster{ID: clusterA, Revision: l.revision, Now: second(1000)},
		Settings: []metadata.SettingText{{Name: "keep-weeks", Value: "3650d"}}}
	for _, v := range l.volumes {
		r := &v.Record
		r.Revision = l.revision
		if p.Changed = append(p.Changed, v.Changed); r.State != record.Purged {
			p.Entries = append(p.Entries, record.Entry{Volume: r.Volume, Name: r.Name, State: r.State, Revision: r.Revision, Head: r.Head,
				Excluded: v.Volume.Unsaved, Empty: v.Volume.PGs == 0})
		}
	}
	return p, nil
}

func (*lostCluster) Published(context.Context, record.Generation, []record.VolumeRevision, record.Revision) error {
	return nil
}

// newest returns the first key in a volume's directory. Volume 0 has the catalogs.
func (l *lostCluster) newest(volume byte, directory string) objstore.Key {
	found, err := objstore.First(l.t.Context(), l.store, pack.Root(clusterA, block.VolumeID{volume})+directory, "", 1)
	testutil.Must(l.t, err)
	return found[0].Key
}

func (l *lostCluster) truncate(k objstore.Key) {
	l.store.Change(k, func(b []byte) []byte { return b[:5] })
}
func (l *lostCluster) lose(k objstore.Key) { testutil.Must(l.t, l.store.Delete(l.t.Context(), k)) }

// emptyCluster is the metadata service of a new cluster, with only the calls that restore-cluster makes.
type emptyCluster struct {
	restore.Metadata
	volumes []metadata.Volume
	changed []metadata.SettingText
}

func (*emptyCluster) Invoke(context.Context, string, any, any) error {
	return block.Errorf(block.Version, "no backup records")
}

func (*emptyCluster) ClusterInfo(context.Context) (metadata.ClusterInfo, error) {
	return metadata.ClusterInfo{Cluster: block.ClusterID{0xee}}, nil
}

func (*emptyCluster) Settings(context.Context) ([]metadata.SettingInForce, error) {
	return []metadata.SettingInForce{{Setting: *setting.KeepWeeks, Value: setting.KeepWeeks.Standard}}, nil
}

func (m *emptyCluster) SetSettings(_ context.Context, changes []metadata.SettingText) ([]metadata.SettingInForce, error) {
	m.changed = changes
	return nil, nil
}

func (m *emptyCluster) Volumes(context.Context) ([]metadata.Volume, error) { return m.volumes, nil }

func (m *emptyCluster) edit(nameOrID string, f func(*metadata.Volume)) (metadata.Volume, error) {
	i := slices.IndexFunc(m.volumes, func(v metadata.Volume) bool { return v.Name == nameOrID || v.ID.String() == nameOrID })
	if i < 0 {
		return metadata.Volume{}, block.Errorf(block.NotFound, "no volume %s", nameOrID)
	}
	f(&m.volumes[i])
	return m.volumes[i], nil
}

func (m *emptyCluster) Volume(_ context.Context, nameOrID string) (metadata.Volume, error) {
	return m.edit(nameOrID, func(*metadata.Volume) {})
}

func (*emptyCluster) DeletedVolume(context.Context, string) (metadata.Volume, error) {
	return metadata.Volume{}, block.Errorf(block.NotFound, "the trash is empty")
}

func (m *emptyCluster) CreateVolume(_ context.Context, s metadata.VolumeSpec) (metadata.Volume, error) {
	v := metadata.Volume{ID: s.ID, Name: s.Name, Geometry: s.Geometry, Quorum: s.Quorum, Origin: s.Origin, MaxSize: s.MaxSize, Owner: s.Owner,
		Access: s.Access, Keys: s.Keys}
	m.volumes = append(m.volumes, v)
	return v, s.Check()
}

func (m *emptyCluster) RenameVolume(_ context.Context, id, name string) (metadata.Volume, error) {
	return m.edit(id, func(v *metadata.Volume) { v.Name = name })
}

func (m *emptyCluster) ChangeVolume(_ context.Context, id string, to metadata.VolumeChange) (metadata.Volume, error) {
	return m.edit(id, func(v *metadata.Volume) {
		if to.Backup != nil {
			v.Unsaved = !*to.Backup
		}
		if to.IOPS != nil {
			v.Limits = metadata.Limits{IOPS: *to.IOPS, Bandwidth: *to.Bandwidth}
		}
	})
}

// sources describes each volume as NAME=VOLUME.POINT, or NAME=empty.
func (m *emptyCluster) sources() string {
	var all []string
	for _, v := range m.volumes {
		from := "empty"
		if v.Origin != nil {
			from = fmt.Sprintf("%d.%d", v.Origin.Volume[0], v.Origin.Moment)
		}
		if name, _, displaced := strings.Cut(v.Name, "-until-"); displaced {
			v.Name = name + "-until"
		}
		all = append(all, v.Name+"="+from)
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func (l *lostCluster) client(m *emptyCluster) (*restore.Client, *messages) {
	c, published := storeClient(l.store)
	c.Meta, c.Fill = m, func(context.Context, metadata.Volume, *view.View) error { return nil }
	return c, published
}

// restore runs restore-cluster twice in a new cluster, and checks which volumes that creates.
func (l *lostCluster) restore(o restore.ClusterOptions, want string) (m *emptyCluster, published string, err error) {
	l.t.Helper()
	m = &emptyCluster{}
	c, messages := l.client(m)
	_, err = c.RestoreCluster(l.t.Context(), o)
	published = messages.take()
	if _, again := c.RestoreCluster(l.t.Context(), o); m.sources() != want || err == nil && again != nil {
		l.t.Errorf("restored %q, want %q; errors %v, then %v\n%s", m.sources(), want, err, again, published)
	}
	return m, published, err
}

func wantText(t *testing.T, published string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(published, part) {
			t.Errorf("%q is not in:\n%s", part, published)
		}
	}
}

func TestK34RestoreClusterGivesEachVolumeItsName(t *testing.T) {
	l := newLostCluster(t)
	broken, fixed, deleted := l.create("db", 0, 1, 50), l.create("fixed", 20, 21), l.create("db", -20, -19)
	broken.rename("broken", 60)
	fixed.rename("db", 61)
	deleted.Record.State, deleted.Record.DeletedAt = record.Purged, second(-10)
	l.publish()
	l.create("newer", 2000, 200_000) // only its packs are stored, by a clock that is ahead

	for want, o := range map[string]restore.ClusterOptions{
		"broken=1.2 db-until=3.1 db=2.1 newer=4.1": {},
		"broken=1.2 db=2.1 newer=4.1":              {SkipDeleted: true},
		"db=1.1 fixed=2.1":                         {SkipDeleted: true, Time: second(30)},
		"db=3.1":                                   {SkipDeleted: true, Time: second(-15)},
	} {
		if _, _, err := l.restore(o, want); err != nil {
			t.Errorf("%+v: %v", o, err)
		}
	}
	_, messages, err := l.restore(restore.ClusterOptions{SkipDeleted: true}, "broken=1.2 db=2.1 newer=4.1")
	testutil.Must(t, err)
	wantText(t, messages, "volume db was restored", "former volume db ("+deleted.Volume.ID.String()+") was skipped")
	c, _ := storeClient(l.store)
	for name, want := range map[string]byte{"db": 2, "broken": 1, "fixed": 2, "newer": 4} {
		if p, err := c.Resolve(t.Context(), restore.Ref{Volume: name}); err != nil || p.At.ID[0] != want {
			t.Errorf("%s is volume %d, %v", name, p.At.ID[0], err)
		}
	}
	all, err := c.List(t.Context())
	if err != nil || len(all) != 4 || all[0].Name != "broken" || all[1].Deleted == all[2].Deleted {
		t.Errorf("List = %+v, %v", all, err)
	}
}

func TestAdviceForATakenNameKeepsTheTime(t *testing.T) {
	l := newLostCluster(t)
	l.create("db", 0, 1, 50)
	l.publish()
	m, _, _ := l.restore(restore.ClusterOptions{}, "db=1.2")
	c, messages := l.client(m)
	if _, err := c.RestoreCluster(t.Context(), restore.ClusterOptions{Time: second(30)}); err == nil {
		t.Error("a second volume was restored as db")
	}
	wantText(t, messages.take(), "--time "+second(30).UTC().Format("2006-01-02T15:04:05."))
}

func TestK34RestoreClusterRestoresSettings(t *testing.T) {
	l := newLostCluster(t)
	for _, v := range []*lostVolume{l.create("v", 0, 1), l.create("unused", 0)} {
		v := &v.Volume
		v.Geometry.Size, v.Quorum, v.Owner, v.MaxSize = 2*block.MiB, metadata.Quorum{Copies: 3, Write: 2, Read: 2}, "web", block.GiB
		v.Limits, v.Access = metadata.Limits{IOPS: 500, Bandwidth: block.MiB}, &metadata.Access{Number: 1, Clients: []metadata.Allowed{{Client: "web1"}}}
	}
	l.create("scratch", 0).Volume.Unsaved = true
	l.create("off", 0, 1).Volume.Unsaved = true
	l.publish()

	m, published, err := l.restore(restore.ClusterOptions{}, "off=4.1 unused=empty v=1.1")
	testutil.Must(t, err)
	wantText(t, published, "volume scratch was skipped: it was excluded", "volume off was excluded", "sextant cluster set keep-weeks=3650d")
	c, _ := l.client(m)
	_, err = c.Restore(t.Context(), restore.Ref{Volume: "v"}, "single", restore.Options{})
	testutil.Must(t, err)
	want := l.volumes[0].Volume
	for _, v := range m.volumes {
		same := v.Quorum == want.Quorum && v.Owner == want.Owner && v.MaxSize == want.MaxSize && v.Limits == want.Limits && v.Access.Listed() &&
			slices.Equal(v.Access.Clients, want.Access.Clients)
		if v.Unsaved != (v.Name == "off") || v.Name != "off" && (!same || v.Name != "single" && v.Geometry != want.Geometry) {
			t.Errorf("restored %+v", v)
		}
	}
	if m.changed != nil {
		t.Errorf("settings were changed without the option: %v", m.changed)
	}
	if m, _, _ = l.restore(restore.ClusterOptions{Settings: true}, "off=4.1 unused=empty v=1.1"); len(m.changed) != 1 || m.changed[0].Value != "3650d" {
		t.Errorf("changed settings: %v", m.changed)
	}
}

func TestK40RestoreClusterReportsEachFault(t *testing.T) {
	const both = "good=2.1 v=1.2"
	for name, c := range map[string]struct {
		damage        func(*lostCluster)
		want, message string
		closed        bool // volume v admits no clients
	}{
		"archived pack":  {func(l *lostCluster) { l.store.SetArchived(l.newest(1, "log/"), true) }, "good=2.1", "volume v was not restored", false},
		"last pack lost": {func(l *lostCluster) { l.lose(l.newest(1, "log/")) }, "good=2.1 v=1.1", "the backup store is missing restore point 2", false},
		"pack lost before the next epoch": {func(l *lostCluster) {
			w, lost := l.volumes[0].packs, l.newest(1, "log/")
			w.reopen()
			w.write(second(3))
			l.lose(lost)
		}, "good=2.1 v=1.1", "the backup store is missing " + pack.Root(clusterA, block.VolumeID{1}) + "log/", false},
		"record damaged":   {func(l *lostCluster) { l.truncate(l.newest(1, "record/")) }, both, "admits no clients", true},
		"record lost":      {func(l *lostCluster) { l.lose(l.newest(1, "record/")) }, both, "admits no clients", true},
		"access list lost": {func(l *lostCluster) { l.lose(l.newest(1, "access/")) }, both, "access list is missing", true},
		"catalog damaged":  {func(l *lostCluster) { l.truncate(l.newest(0, "catalog/")) }, both, "an older list of volumes was used", false},
		"directory lost": {func(l *lostCluster) {
			for _, directory := range []string{"log/", "log/", "record/", "record/", "access/", "access/"} {
				l.lose(l.newest(1, directory))
			}
		}, "good=2.1", "volume v was not restored: it was written to", false},
		"written by a copy": {func(l *lostCluster) {
			l.lose(l.newest(1, "log/"))
			w := l.volumes[0].packs
			w.number, w.next.Number = 1, 2
			w.write(second(2).Add(time.Millisecond))
		}, both, "may come from a cloned cluster", false},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLostCluster(t)
			v := l.create("before", 0, 1, 2)
			l.create("good", 0, 1)
			v.Volume.Access = &metadata.Access{Number: 1, Clients: []metadata.Allowed{{Client: "removed"}, {Client: "web1"}}}
			l.publish()
			v.rename("v", 10)
			v.Volume.Access = &metadata.Access{Number: 2, Clients: []metadata.Allowed{{Client: "web1"}}}
			l.publish()
			c.damage(l)

			m, published, err := l.restore(restore.ClusterOptions{}, c.want)
			if err == nil {
				t.Fatalf("no error:\n%s", published)
			}
			wantText(t, published+err.Error(), c.message)
			if got, err := m.Volume(t.Context(), "v"); err == nil &&
				(!got.Access.Listed() || (len(got.Access.Clients) == 0) != c.closed || len(got.Access.Clients) > 1) {
				t.Errorf("access %+v", got.Access)
			}
			if client, _ := l.client(&emptyCluster{}); c.closed {
				r, err := client.Restore(t.Context(), restore.Ref{Volume: "v"}, "single", restore.Options{})
				if err != nil || r.From.Degraded() == nil || len(r.Volume.Access.Clients) > 0 {
					t.Errorf("volume restore: %+v, %v", r.Volume, err)
				}
			}
		})
	}
}

func TestRestoreClusterWithoutACatalog(t *testing.T) {
	l := newLostCluster(t)
	l.create("db", 0, 1)
	l.create("db", 2, 3)
	l.create("db", 0, 1) // the same second gives no second name
	_, _, err := l.restore(restore.ClusterOptions{}, "db-until=1.1 db-until=3.1 db=2.1")
	testutil.Must(t, err)
	_, _, err = l.restore(restore.ClusterOptions{Settings: true}, "")
	wantError(t, err, block.NotFound, "no readable list of volumes")

	newWriter(t, l.store, block.ClusterID{9}, block.VolumeID{9}, "other").write(second(1))
	_, _, err = l.restore(restore.ClusterOptions{}, "")
	wantError(t, err, block.Invalid, "several clusters")
	_, _, err = l.restore(restore.ClusterOptions{Cluster: block.ClusterID{9}.String()}, "other=9.1")
	testutil.Must(t, err)
}

// Only the catalog shows that the newest pack is gone.
func TestK34SingleRestoreNoticesAMissingHead(t *testing.T) {
	l := newLostCluster(t)
	l.create("v", 0, 1, 2, 3)
	l.publish()
	c, _ := storeClient(l.store)
	if p, err := c.Resolve(t.Context(), restore.Ref{Volume: "v"}); err != nil || p.Degraded() != nil {
		t.Errorf("an intact backup: %v, %v", err, p.Degraded())
	}
	l.lose(l.newest(1, "log/"))
	for at, degraded := range map[time.Time]bool{{}: true, second(3): true, second(2): false, second(1).Add(1): false} {
		im, err := c.Image(t.Context(), restore.Ref{Volume: "v", Time: at})
		if testutil.Must(t, err); (im.Degraded() != nil) != degraded {
			t.Errorf("at %v: %v", at, im.Degraded())
		}
	}
	if v, err := c.Verify(t.Context(), "v", nil); err != nil || v.Intact() {
		t.Errorf("Verify found nothing: %v", err)
	}
}

// interruptedCluster interrupts the command as soon as a volume has its name.
type interruptedCluster struct {
	*emptyCluster
	interrupt func()
}

func (m interruptedCluster) CreateVolume(ctx context.Context, s metadata.VolumeSpec) (metadata.Volume, error) {
	if s.Origin == nil {
		m.interrupt()
	}
	return m.emptyCluster.CreateVolume(ctx, s)
}

func (m interruptedCluster) RenameVolume(ctx context.Context, id, name string) (metadata.Volume, error) {
	m.interrupt()
	return m.emptyCluster.RenameVolume(ctx, id, name)
}

func (m interruptedCluster) ChangeVolume(ctx context.Context, id string, to metadata.VolumeChange) (metadata.Volume, error) {
	if err := ctx.Err(); err != nil {
		return metadata.Volume{}, err
	}
	return m.emptyCluster.ChangeVolume(ctx, id, to)
}

func TestK34InterruptedRestoreClusterAppliesSettings(t *testing.T) {
	for _, writes := range [][]int{nil, {1}} {
		l, m := newLostCluster(t), &emptyCluster{}
		want := &l.create("v", 0, writes...).Volume
		want.Limits, want.Unsaved = metadata.Limits{IOPS: 500, Bandwidth: block.MiB}, writes != nil
		l.publish()
		c, published := l.client(m)
		ctx, interrupt := context.WithCancel(t.Context())
		c.Meta = interruptedCluster{m, interrupt}
		_, err := c.RestoreCluster(ctx, restore.ClusterOptions{})
		wantError(t, err, block.Unavailable, "interrupted")
		v := &m.volumes[0]
		if v.Limits != want.Limits || v.Unsaved != want.Unsaved {
			t.Errorf("writes %v: limits %+v, excluded %v", writes, v.Limits, v.Unsaved)
		}

		v.Limits, v.Unsaved = metadata.Limits{}, false // as a killed command leaves it
		_, err = c.RestoreCluster(t.Context(), restore.ClusterOptions{})
		testutil.Must(t, err)
		advice := "sextant volume set v --iops 500 --bandwidth 1048576"
		if want.Unsaved {
			advice += " --backup off"
		}
		wantText(t, published.take(), advice+"\n")
	}
}

func TestK40RestoreClusterWarnsUntilClientsAreAllowed(t *testing.T) {
	l := newLostCluster(t)
	l.create("v", 0, 1)
	l.publish()
	l.lose(l.newest(1, "record/"))
	m := &emptyCluster{}
	c, published := l.client(m)
	for range 2 {
		_, err := c.RestoreCluster(t.Context(), restore.ClusterOptions{})
		wantError(t, err, block.Corrupt, "with a warning")
		wantText(t, published.take(), "admits no clients")
	}
	m.volumes[0].Access = &metadata.Access{All: true}
	_, err := c.RestoreCluster(t.Context(), restore.ClusterOptions{})
	testutil.Must(t, err)
}

func TestCopyOfADamagedBackupSuggestsAnExport(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		id := block.VolumeID{9}
		newWriter(t, f.store, clusterB, id, "db").write(second(1))
		f.Fill = func(context.Context, metadata.Volume, *view.View) error {
			return block.Errorf(block.Corrupt, "a block is damaged")
		}
		_, err := f.Restore(f.ctx, restore.Ref{Volume: "db"}, "db", restore.Options{})
		wantError(t, err, block.Corrupt, fmt.Sprintf("sextant backup export %v --from '%s' --point 1 --damaged-as-zeroes", id, f.store))
	})
}

func TestUnknownPointIsNotReportedAsLost(t *testing.T) {
	l := newLostCluster(t)
	l.create("v", 0, 1)
	c, _ := storeClient(l.store)
	_, err := c.Resolve(t.Context(), restore.Ref{Volume: "v", Point: 99999})
	wantError(t, err, block.NotFound, "has no restore point 99999")
}

// The store keeps the data that it has of an excluded volume, so it needs that volume's settings too.
func TestK34ExcludedVolumeKeepsItsRecordCurrent(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		f.create("v")
		f.publish()
		_, err := f.meta.ChangeVolume(f.ctx, "v", metadata.VolumeChange{Backup: new(bool)})
		f.must(err)
		clients := []metadata.Allowed{{Client: "web1"}}
		_, err = f.meta.ChangeAccess(f.ctx, "v", metadata.AccessChange{Allow: clients})
		f.must(err)
		f.publish()

		fresh := &emptyCluster{}
		c, _ := storeClient(f.store)
		c.Meta, c.Fill = fresh, f.Fill
		if _, err := c.RestoreCluster(f.ctx, restore.ClusterOptions{}); err != nil {
			t.Error(err)
		}
		v, err := fresh.Volume(f.ctx, "v")
		if f.must(err); !v.Unsaved || !v.Access.Listed() || !slices.Equal(v.Access.Clients, clients) {
			t.Errorf("excluded: %v; access: %+v", v.Unsaved, v.Access)
		}
	})
}

func TestRestoreClusterWithoutVolumes(t *testing.T) {
	l := newLostCluster(t)
	l.publish()
	_, _, err := l.restore(restore.ClusterOptions{Cluster: clusterA.String()}, "")
	wantError(t, err, block.Invalid, "has no volumes to restore")
}
