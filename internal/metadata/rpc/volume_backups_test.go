package rpc_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/backuppb"
	"github.com/sextantdisk/sextant/internal/backup/client"
	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/metadata/standalone"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// backupRig is a leader without Raft that has a backup store and one volume.
type backupRig struct {
	*client.Client
	t      *testing.T
	leader *standalone.Leader
	m      *metadata.Client
	clock  *clock.Fake
	id     block.VolumeID
	tokens []record.Token

	proposed func(*pb.Command) // called before each command is committed
}

func newBackupRig(t *testing.T, level uint32) *backupRig {
	r := &backupRig{t: t, clock: clock.NewFake(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))}
	st, err := standalone.NewState(block.ClusterID{1}, level)
	r.must(err)
	r.proposed = func(*pb.Command) {}
	r.leader = standalone.New(st, r.clock, func(c *pb.Command) { r.proposed(c) })
	r.m, err = metadata.Dial([]string{"leader:1"}, metadata.Options{Conn: r.leader})
	r.must(err)
	t.Cleanup(func() { r.m.Close() })
	r.Client = client.New(r.m)
	_, err = r.m.SetSettings(t.Context(), []metadata.SettingText{{Name: "backup", Value: "/store"}, {Name: "keep-weeks", Value: "3650d"}})
	r.must(err)
	v, err := r.m.CreateVolume(t.Context(), metadata.VolumeSpec{
		Name: "db", Geometry: block.Geometry{Size: block.MiB, PGSize: block.MiB}, Quorum: metadata.DefaultQuorum, AllowUnplaceable: true,
	})
	r.must(err)
	r.id = v.ID
	return r
}

func (r *backupRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *backupRig) refused(kind block.Kind, err error) {
	r.t.Helper()
	if !errors.Is(err, kind) {
		r.t.Fatalf("got %v, want an error of kind %v", err, kind)
	}
}

func (r *backupRig) record() record.Record {
	r.t.Helper()
	rec, _, err := r.Record(r.t.Context(), r.id)
	r.must(err)
	return rec
}

func (r *backupRig) confirm() {
	r.t.Helper()
	g := r.record().Generation
	token, _, err := r.DrawToken(r.t.Context(), g, r.tokens)
	r.must(err)
	r.tokens = append(r.tokens, token)
	_, err = r.ConfirmToken(r.t.Context(), g, token, r.tokens)
	r.must(err)
}

func (r *backupRig) open(level uint32) block.VolumeEpoch {
	r.t.Helper()
	reply, err := r.leader.OpenVolume(r.t.Context(), &pb.OpenVolumeRequest{Volume: "db", Gateway: "g1", Level: level})
	r.must(err)
	return block.VolumeEpoch(reply.GetVolume().GetEpoch())
}

func (r *backupRig) renew(epoch block.VolumeEpoch, level uint32, counters map[string]uint64) *pb.RenewLeaseReply {
	r.t.Helper()
	reply, err := r.leader.RenewLease(r.t.Context(),
		&pb.RenewLeaseRequest{Volume: r.id[:], Epoch: uint32(epoch), Gateway: "g1", Level: level, Counters: counters})
	r.must(err)
	return reply
}

func TestK30SessionNeedsATokenOfThisTermButAPinDoesNot(t *testing.T) {
	r := newBackupRig(t, record.Level)
	ctx, begin := t.Context(), record.Begin{Opening: r.open(record.Level), Writer: 5}
	r.confirm()
	r.leader.Elect()
	_, err := r.Begin(ctx, r.record(), begin)
	r.refused(block.Behind, err)
	r.confirm()
	rec, err := r.Begin(ctx, r.record(), begin)
	r.must(err)

	point := record.Point{Number: 4, Time: r.clock.Now(), LSN: 9}
	_, err = r.Poll(ctx, record.Poll{Gateway: "g1", Reports: []record.Report{{
		Generation: rec.Generation, Volume: r.id, Session: rec.Session, Head: record.Head{Pack: record.Pack{Epoch: 1, Number: 1, Writer: 5}, Point: point},
	}}})
	r.must(err)
	if v, err := r.m.Volume(ctx, "db"); err != nil || v.Backup.State != metadata.BackupRunning || !v.Backup.Restorable.Equal(point.Time) {
		t.Fatalf("the volume's backup is %+v: %v", v.Backup, err)
	}
	r.clock.Advance(3 * time.Minute)
	_, err = r.Pin(ctx, r.id, "s", point) // commits the reported head first
	r.must(err)
	_, _, err = r.RaiseFloor(ctx, rec.Generation, r.id, rec.Epoch, 0)
	r.refused(block.Behind, err)
}

func TestK33StatusReportsAVolumeWhoseGatewayDied(t *testing.T) {
	r := newBackupRig(t, record.Level)
	r.open(record.Level)
	owed := func() bool {
		return slices.ContainsFunc(r.leader.Report().Problems,
			func(p metadata.Problem) bool { return strings.Contains(p.What, "last writes of detached volume db") })
	}
	if owed() {
		t.Fatal("an attached volume owes an upload")
	}
	r.clock.Advance(time.Minute)
	if r.must(r.leader.Tend(t.Context())); !owed() {
		t.Fatalf("problems: %v", r.leader.Report().Problems)
	}
	p, err := r.Publication(t.Context())
	if r.must(err); !slices.Contains(p.Settings, metadata.SettingText{Name: "keep-weeks", Value: "3650d"}) ||
		len(p.Changed) != 1 || p.Changed[0].Volume.Name != "db" {
		t.Fatalf("the publication: %+v", p)
	}
}

func TestK33OpeningSkipsTheEpochOfACompactor(t *testing.T) {
	r := newBackupRig(t, record.Level)
	r.confirm()
	rec, err := r.Acquire(t.Context(), r.record().Generation, r.id, 7)
	r.must(err)
	epoch := r.open(record.Level)
	if v, err := r.m.Volume(t.Context(), "db"); err != nil || epoch <= rec.Epoch || !v.Leased {
		t.Fatalf("after a compactor at epoch %d: %+v, %v", rec.Epoch, v, err)
	}
	_, err = r.Acquire(t.Context(), rec.Generation, r.id, 8)
	r.refused(block.Held, err)
}

func TestK31OlderGatewayAdvancesTheHeadAndStopsInAConflict(t *testing.T) {
	r := newBackupRig(t, record.Level)
	ctx, epoch := t.Context(), r.open(6)
	r.renew(epoch, 0, map[string]uint64{
		metadata.CounterBackupLate: 0, metadata.CounterMomentToken: 3,
		metadata.CounterMoment: 17, metadata.CounterMomentTime: 1e18,
	})
	_, err := r.leader.TakeMoment(ctx, &pb.TakeMomentRequest{Volume: r.id[:], Token: 3})
	r.must(err)
	_, err = r.Pin(ctx, r.id, "s", record.Point{Number: 17, Time: time.Unix(0, 1e18), LSN: 40})
	r.must(err)
	if pins, err := r.m.ForgetMoments(ctx, r.id, epoch, r.clock.Now()); err != nil || len(pins) != 1 || pins[0].Moment != 17 {
		t.Fatalf("the older gateway has to keep %v: %v", pins, err)
	}

	_, _, err = r.DrawToken(ctx, r.record().Generation, []record.Token{{Number: 9, Random: [16]byte{9}}})
	r.must(err)
	_, err = r.m.ForgetMoments(ctx, r.id, epoch, r.clock.Now())
	r.refused(block.Held, err)
	if !r.renew(epoch, 0, nil).GetUnsaved() || r.renew(epoch, record.Level, nil).GetUnsaved() {
		t.Fatal("in a conflict, only older gateways have to be told to stop")
	}
}

func TestK35ClusterTimeIsTheMedian(t *testing.T) {
	r := newBackupRig(t, record.Level)
	right := r.clock.Now().Add(-10 * time.Minute) // the leader's clock is ahead
	r.leader.SetMemberClocks(right, right.Add(-time.Second))
	r.clock.Advance(time.Hour)
	if c, err := r.Cluster(t.Context()); err != nil || !c.Now.Equal(right.Add(time.Hour)) {
		t.Fatalf("the cluster's time is %v, want %v: %v", c.Now, right.Add(time.Hour), err)
	}
	if !slices.ContainsFunc(r.leader.Report().Warnings, func(p metadata.Problem) bool { return strings.Contains(p.What, "clock is 10m0s off") }) {
		t.Fatalf("warnings: %v", r.leader.Report().Warnings)
	}

	r.leader.Elect()
	r.leader.SetMemberClocks(time.Unix(1, 0)) // the third member is down
	if c, err := r.Cluster(t.Context()); err != nil || !c.Now.Equal(r.clock.Now()) {
		t.Fatalf("of two clocks, the cluster goes by %v: %v", c.Now, err)
	}
}

func TestBackupRecordsNeedLevel7(t *testing.T) {
	r := newBackupRig(t, 6)
	if reply, err := r.Poll(t.Context(), record.Poll{Gateway: "g1"}); err != nil || reply.Cluster.Active {
		t.Fatalf("a poll below level 7: %+v, %v", reply, err)
	}
	_, err := r.Pin(t.Context(), r.id, "s", record.Point{Number: 1})
	r.refused(block.Version, err)
}

func TestLeaderKeepsBadBackupOperationsOutOfTheLog(t *testing.T) {
	r := newBackupRig(t, record.Level)
	generation := uint64(r.record().Generation)
	for _, c := range []struct {
		op   *backuppb.Op
		kind block.Kind
	}{
		{&backuppb.Op{}, block.Version},
		{&backuppb.Op{Body: &backuppb.Op_Tick{Tick: &backuppb.Tick{Counted: 1 << 60}}}, block.Version},
		{&backuppb.Op{Body: &backuppb.Op_Unpin{Unpin: &backuppb.Unpin{Name: "s"}}}, block.Mismatch},
		{&backuppb.Op{Body: &backuppb.Op_Claim{Claim: &backuppb.Claim{}}}, block.Mismatch},
		{&backuppb.Op{Body: &backuppb.Op_BeginDelete{BeginDelete: &backuppb.BeginDelete{Deletion: uint32(record.Requested)}}}, block.Mismatch},
	} {
		c.op.Generation, c.op.Volume = generation, r.id[:]
		r.refused(c.kind, r.m.Invoke(t.Context(), backuppb.Backups_Change_FullMethodName, c.op, &backuppb.ChangeReply{}))
	}
	r.confirm() // the state machine still runs
}

// A gateway assumes that its epoch minus one is the previous opening. If that epoch was skipped, it
// must not count the previous opening's lease as partly expired.
func TestR14SkippedEpochWaitsAWholeLease(t *testing.T) {
	r := newBackupRig(t, record.Level)
	former := r.open(record.Level)
	r.confirm()
	for writer := range record.Writer(2) {
		_, err := r.Begin(t.Context(), r.record(), record.Begin{Opening: former, Writer: writer + 1})
		r.must(err)
	}
	r.clock.Advance(3 * time.Second)
	reply, err := r.leader.OpenVolume(t.Context(), &pb.OpenVolumeRequest{Volume: "db", Gateway: "g2", Level: record.Level, Takeover: true})
	r.must(err)
	if epoch := block.VolumeEpoch(reply.GetVolume().GetEpoch()); epoch <= former+1 || reply.GetFormerForNs() != 0 {
		t.Fatalf("epoch %d follows %d, which is said to be %v old", epoch, former, time.Duration(reply.GetFormerForNs()))
	}
}
