package restore_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/client"
	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/backup/restore"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/metadata/standalone"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// addressed is a store in memory with an address that a cluster accepts.
type addressed struct{ *memstore.Store }

func (addressed) String() string { return "s3://bucket/prefix" }

// fixture is a metadata leader with six nodes and a backup store, but without gateways.
type fixture struct {
	*restore.Client
	t       *testing.T
	ctx     context.Context //nolint:containedctx // the test's
	clock   clock.Clock
	level   uint32
	store   addressed
	state   *state.State
	leader  *standalone.Leader
	meta    *metadata.Client
	records *client.Client
	said    *messages
	filled  int // calls of Fill
}

// withCluster runs a test at each of the given cluster levels, or else at the newest.
func withCluster(t *testing.T, test func(t *testing.T, f *fixture), levels ...uint32) {
	if levels == nil {
		levels = []uint32{state.Version}
	}
	for _, level := range levels {
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newFixture(t, level)) })
		})
	}
}

// bothLevels are a cluster without backup records, and one with them.
var bothLevels = []uint32{record.Level - 1, state.Version}

func newFixture(t *testing.T, level uint32) *fixture {
	f := &fixture{t: t, ctx: t.Context(), level: level, store: addressed{memstore.New()}, said: &messages{}}
	st, err := standalone.NewState(clusterA, level)
	f.must(err)
	now := testutil.VirtualClock(0)
	f.state, f.clock = st, now
	f.leader = standalone.New(st, now, func(*metadatapb.Command) {})
	f.meta, err = metadata.Dial([]string{"leader:1"}, metadata.Options{Conn: f.leader})
	f.must(err)
	t.Cleanup(func() { f.meta.Close() })
	for i := range 6 {
		disk, session := block.DiskID{byte(i + 1)}, metadata.Session{byte(i + 1)}
		f.must(f.leader.Apply(&metadatapb.Command{Body: &metadatapb.Command_RegisterNode{RegisterNode: &metadatapb.RegisterNode{
			Node: fmt.Sprint("n", i), Zone: "abc"[i%3 : i%3+1], Address: fmt.Sprintf("10.0.0.%d:1", i+1), Disk: disk[:], Boot: 1,
			Capacity: uint64(block.TiB), Session: session[:],
		}}}).Err)
	}
	f.pass(time.Minute)
	f.set("backup", f.store.String())
	f.records = client.New(f.meta)
	f.Client = &restore.Client{Store: f.store, Meta: f.meta, Clock: now, Notify: f.said.add}
	f.WhileOpen = func(context.Context, metadata.Volume, func() error) error {
		return block.Errorf(block.Invalid, "no key")
	}
	f.Fill = func(context.Context, metadata.Volume, *view.View) error { f.filled++; return nil }
	if level >= record.Level {
		f.must(f.records.Found(f.ctx, f.confirm().Generation, nil))
	}
	if level >= record.FailoverLevel {
		f.must(f.records.SetDependents(f.ctx, f.confirm().Generation, nil))
	}
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	testutil.Must(f.t, err)
}

func (f *fixture) set(name, value string) {
	f.t.Helper()
	_, err := f.meta.SetSettings(f.ctx, []metadata.SettingText{{Name: name, Value: value}})
	f.must(err)
}

// pass lets time pass, with all nodes up.
func (f *fixture) pass(d time.Duration) {
	<-f.clock.After(d)
	f.heartbeats()
	f.must(f.leader.Tend(f.ctx))
}

func (f *fixture) heartbeats() {
	for i := range 6 {
		h := metadata.Heartbeat{Node: block.NodeID(fmt.Sprint("n", i)), Disk: block.DiskID{byte(i + 1)}, Boot: 1, Capacity: block.TiB, Level: metadata.Level}
		_, err := f.leader.Heartbeat(f.ctx, metadata.HeartbeatToPB(h))
		f.must(err)
	}
}

func (f *fixture) confirm() record.Cluster {
	f.t.Helper()
	c, err := client.NewOwnerGate(f.records, f.Clock).Confirm(f.ctx, f.store)
	f.must(err)
	return c
}

func (f *fixture) volume(name string) metadata.Volume {
	f.t.Helper()
	v, err := f.meta.Volume(f.ctx, name)
	f.must(err)
	return v
}

func (f *fixture) record(id block.VolumeID) record.Record {
	f.t.Helper()
	r, _, err := f.records.Record(f.ctx, id)
	f.must(err)
	return r
}

// create creates a volume, and stores two restore points of it. Only the first is committed.
func (f *fixture) create(name string) (w *writer, first, second pack.Moment) {
	f.t.Helper()
	v, err := f.meta.CreateVolume(f.ctx, metadata.VolumeSpec{Name: name, Geometry: block.Geometry{Size: block.MiB, PGSize: block.MiB},
		Quorum: metadata.DefaultQuorum})
	f.must(err)
	w = newWriter(f.t, f.store, clusterA, v.ID, name)
	epoch := f.open(w)
	first = f.write(w)
	f.commit(w, first, false)
	second = f.write(w)
	f.close(w, epoch)
	return w, first, second
}

// open opens a volume as a gateway does, and begins a session that follows the committed head.
func (f *fixture) open(w *writer) block.VolumeEpoch {
	f.t.Helper()
	opened, err := f.meta.OpenVolume(f.ctx, metadata.OpenRequest{Volume: w.at.ID.String(), Gateway: "g"})
	f.must(err)
	epoch := opened.Volume.Epoch
	w.next = pack.Name{Epoch: epoch, Number: 1, Writer: pack.Writer(epoch)}
	if f.level >= record.Level {
		f.confirm()
		r := f.record(w.at.ID)
		w.last, w.number = client.NameOf(r.Head.Pack), r.Head.Point.Number
		r, err = f.records.Begin(f.ctx, r, record.Begin{Opening: epoch, Writer: record.Writer(epoch), Follows: r.Head})
		f.must(err)
		w.next.Epoch = r.Session.Epoch
	}
	return epoch
}

func (f *fixture) close(w *writer, epoch block.VolumeEpoch) {
	f.t.Helper()
	f.must(f.meta.CloseVolume(f.ctx, metadata.CloseRequest{Volume: w.at.ID, Epoch: epoch, ReadLeasesExpired: true}))
}

// write stores a restore point, and lets a second pass.
func (f *fixture) write(w *writer) pack.Moment {
	m := w.writePoint(pack.Moment{Time: time.Now().UTC(), LSN: block.LSN(w.number + 1)})
	f.pass(time.Second)
	return m
}

// commit commits the last pack, which has the point m, as the head.
func (f *fixture) commit(w *writer, m pack.Moment, final bool) {
	f.t.Helper()
	if f.level >= record.Level {
		r := f.record(w.at.ID)
		head := record.Head{Pack: client.PackOf(w.last), Point: client.PointOf(m)}
		_, err := f.records.Commit(f.ctx, record.Report{Generation: r.Generation, Volume: r.Volume, Session: r.Session, Head: head,
			Highest: m.Number, Final: final})
		f.must(err)
	}
}

func (f *fixture) snapshot(volume, name string, m pack.Moment) {
	f.t.Helper()
	_, err := f.CreateSnapshot(f.ctx, restore.Ref{Volume: volume, Time: m.Time}, name)
	f.must(err)
}

func (f *fixture) wantSaid(text string) {
	f.t.Helper()
	if published := f.said.take(); !strings.Contains(published, text) {
		f.t.Errorf("the messages lack %q:\n%s", text, published)
	}
}

// objects counts what the store has of a volume.
func (f *fixture) objects(at view.Volume) int {
	f.t.Helper()
	found, err := objstore.First(f.ctx, f.store, pack.Root(at.Cluster, at.ID), "", 1000)
	f.must(err)
	return len(found)
}
