package rpc_test

import (
	"context"
	"reflect"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/metadata/rpc"
	"github.com/sextantdisk/sextant/internal/metadata/standalone"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
)

// steppedFleet is a fleet with a standalone leader, in which nothing happens between a test's calls.
type steppedFleet struct {
	*fleet
	*standalone.Leader
	t      *testing.T
	clock  *clock.Fake
	listed int // the unhealthy copies in all renewals so far
	// forgets is the number of coming renewals that are answered as if their list were unknown.
	forgets int
}

func newSteppedFleet(t *testing.T, disks, volumes, groups int, level uint32) *steppedFleet {
	st, err := standalone.NewState(block.ClusterID{1}, level)
	testutil.Must(t, err)
	f := &steppedFleet{t: t, clock: clock.NewFake(time.Now())}
	f.Leader = standalone.New(st, f.clock, func(*pb.Command) {})
	c, err := metadata.Dial([]string{"127.0.0.1:1"}, metadata.Options{Conn: f, Timeout: time.Hour}) // never dialed
	testutil.Must(t, err)
	f.fleet = newFleet(t, disks, volumes, groups, func() *metadata.Client { return c }, func(c *pb.Command) error { return f.Apply(c).Err })
	return f
}

func (f *steppedFleet) Invoke(ctx context.Context, method string, req, reply any, _ ...grpc.CallOption) error {
	if r, ok := req.(*pb.RenewLeaseRequest); ok {
		f.listed += len(r.GetUnhealthy())
		if renewed, ok := reply.(*pb.RenewLeaseReply); ok && f.forgets > 0 {
			f.forgets, renewed.NeedsUnhealthy = f.forgets-1, true
			return nil
		}
	}
	return f.Leader.Invoke(ctx, method, req, reply)
}

func errorOf[T any](_ T, err error) error { return err }

// renewAll renews the leases of a gateway in one batch.
func (f *steppedFleet) renewAll(g *fleetGateway) error {
	req, reached := &pb.RenewLeasesRequest{AskOnce: true}, f.probe(*g.asked.Load())
	for _, v := range g.volumes {
		req.Leases, reached = append(req.Leases, metadata.LeaseReportToPB(g.report(v, reached))), metadata.Reached{}
	}
	reply, err := f.RenewLeases(f.t.Context(), req)
	var asked []block.NodeID
	for i, l := range reply.GetLeases() {
		if l.GetReply() == nil || i > 0 && len(l.GetReply().GetAsk()) > 0 {
			f.t.Fatalf("renewal %d of a batch: %v", i, l)
		}
		for _, id := range l.GetReply().GetAsk() {
			asked = append(asked, block.NodeID(id))
		}
	}
	g.asked.Store(&asked)
	return err
}

// settle lets the leader learn the fleet's condition.
func (f *steppedFleet) settle() {
	f.clock.Advance(2 * metadata.DownAfter)
	for _, d := range f.disks {
		if !d.down.Load() {
			testutil.Must(f.t, f.beat(f.t.Context(), d))
		}
	}
	for _, g := range f.gateways {
		testutil.Must(f.t, f.renewAll(g))
	}
	f.Oversee(f.t.Context())
}

// measure records the bytes that each periodic call allocates. Heartbeats come from d.
func (f *steppedFleet) measure(costs map[string]uint64, condition string, d *fleetDisk) {
	f.settle()
	ctx, g := f.t.Context(), f.gateways[0]
	beat := func(change func(*metadata.Heartbeat)) func() error {
		h := f.heartbeat(d)
		h.Uses, h.AllUses = d.uses, true
		change(&h)
		return func() error { return errorOf(d.Client.Heartbeat(ctx, h)) }
	}
	for name, call := range map[string]func() error{
		"a heartbeat":       beat(func(h *metadata.Heartbeat) { h.CheckCaughtUp = false }),
		"a readiness check": beat(func(h *metadata.Heartbeat) { h.CheckCaughtUp = true }),
		"a readiness check with a missing copy": beat(func(h *metadata.Heartbeat) {
			h.CheckCaughtUp, h.Segments = true, []metadata.SegmentReport{{SegmentRef: d.copies[0], State: metadata.ReportMissing}}
		}),
		"a stop check":         beat(func(h *metadata.Heartbeat) { h.WantsStop = true }),
		"a peer lookup":        func() error { return errorOf(d.Client.GroupsOf(ctx, d.copies[:4])) },
		"a descriptor lookup":  func() error { return errorOf(d.Client.CardsOf(ctx, d.copies[:4])) },
		"a group lookup":       func() error { return errorOf(d.Client.PG(ctx, g.volumes[0].id.String(), 0, 0)) },
		"a volume lookup":      func() error { return errorOf(d.Client.Volume(ctx, g.volumes[0].id.String())) },
		"a node lookup":        func() error { return errorOf(g.client.Node(ctx, d.Reg.Node)) },
		"an address lookup":    func() error { return errorOf(g.client.Addresses(ctx, []block.NodeID{d.Reg.Node})) },
		"a gateway's renewals": func() error { return f.renewAll(g) },
		"a gateway's report":   func() error { return g.reportItself(ctx) },
		"a backup poll":        func() error { return g.pollBackup(ctx) },
	} {
		var runs []uint64 // the cheapest counts, because other goroutines may allocate too
		for range 5 {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			testutil.Must(f.t, call())
			runtime.ReadMemStats(&after)
			runs = append(runs, after.TotalAlloc-before.TotalAlloc)
		}
		costs[condition+": "+name] = slices.Min(runs)
	}
}

func periodicCosts(t *testing.T, disks int) map[string]uint64 {
	f, costs := newSteppedFleet(t, disks, 20, 1, state.Version), make(map[string]uint64)
	f.Elect()
	for _, d := range f.disks {
		testutil.Must(t, d.restart())
	}
	f.measure(costs, "cold start", f.disks[0])
	for _, g := range f.gateways {
		testutil.Must(t, g.reportItself(t.Context()))
	}
	f.measure(costs, "healthy", f.disks[0])
	f.setZone(true, false)
	f.measure(costs, "zone down", f.disks[0])
	f.setZone(false, true)
	f.measure(costs, "zone back", f.disks[2])
	return costs
}

// Each daemon holds about as much in both clusters. The test counts allocations, so it is not parallel.
func TestH48PeriodicCallsCostNoMoreInALargerCluster(t *testing.T) {
	small, large := periodicCosts(t, 30), periodicCosts(t, 300)
	for call := range small {
		report := t.Logf
		if large[call] > 3*small[call] {
			report = t.Errorf
		}
		report("%s allocates %d bytes with 30 disks, and %d with 300", call, small[call], large[call])
	}
}

func TestH50RenewalsOmitOnlyWhatTheLeaderHas(t *testing.T) {
	for level, repeated := range map[uint32]int{7: 10, state.Version: 0} {
		f := newSteppedFleet(t, 6, 1, 5, level)
		g := f.gateways[0]
		renew := func(when string, sent, known int) {
			t.Helper()
			f.listed = 0
			testutil.Must(t, errorOf(g.client.RenewLease(t.Context(), g.report(g.volumes[0], metadata.Reached{}))))
			for _, v := range f.Report().Volumes {
				if v.Volume.ID == g.volumes[0].id && (f.listed != sent || v.UnhealthyTotal != known || !v.Volume.Leased) {
					t.Errorf("version %d, %s: %d copies sent and %d known, want %d and %d", level, when, f.listed, v.UnhealthyTotal, sent, known)
				}
			}
		}
		f.setZone(true, false)
		renew("at first", 10, 10)
		for range 9 {
			renew("unchanged", repeated, 10)
		}
		renew("after 5 s", 10, 10)
		f.Elect()
		renew("after an election", 10, 10)
		f.disks[0].down.Store(true)
		renew("after another failure", 15, 15)
		f.disks[0].down.Store(false)
		f.setZone(false, false)
		renew("after recovery", 0, 0)
	}
}

func TestH49BatchedLookupsMatchSingleOnes(t *testing.T) {
	f := newSteppedFleet(t, 6, 1, 2, state.Version)
	ctx, d := t.Context(), f.disks[0]
	f.Elect()
	testutil.Must(t, d.restart())
	copies := append([]metadata.SegmentRef{{Volume: block.VolumeID{1}}, f.gateways[0].volumes[0].ref(9, 0)}, d.copies...)
	cards, err := d.Client.CardsOf(ctx, copies)
	testutil.Must(t, err)
	for i, c := range copies {
		if pg, err := d.Client.PG(ctx, c.Volume.String(), 0, c.PG); !reflect.DeepEqual(cards[i].Group, pg) || err == nil && cards[i].Volume.ID != c.Volume {
			t.Errorf("copy %d: got %+v, want %+v", i, cards[i], pg)
		}
	}
	if _, err := d.Client.CardsOf(ctx, slices.Repeat(copies, metadata.MaxCards)); block.KindOf(err) != block.Invalid {
		t.Errorf("too many copies: %v", err)
	}
	if got, err := d.Client.Addresses(ctx, []block.NodeID{"none", d.Reg.Node}); err != nil || !slices.Equal(got, []string{"", d.Reg.Address}) {
		t.Errorf("addresses %q: %v", got, err)
	}
}

// Concurrent renewals of one volume replace each other's lists, so a retry can be refused too.
func TestH50RefusedRenewalIsNotGranted(t *testing.T) {
	f := newSteppedFleet(t, 6, 1, 1, state.Version)
	g := f.gateways[0]
	f.forgets = 2
	if reply, err := g.client.RenewLease(t.Context(), g.report(g.volumes[0], metadata.Reached{})); err != nil || reply.Size != block.TiB {
		t.Errorf("got %+v: %v", reply, err)
	}
}

func TestH51QueuedScanEndsWithItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newSteppedFleet(t, 0, 0, 0, state.Version), t.Context()
		s, _ := f.MetadataServer.(*rpc.Server)
		testutil.Must(t, s.Scans().Acquire(ctx, 1))
		errs := make(chan error)
		go func() { errs <- errorOf(s.Status(ctx, &pb.StatusRequest{})) }()
		go func() { errs <- errorOf(s.ListVolumes(ctx, &pb.ListVolumesRequest{})) }()
		go func() { errs <- errorOf(s.MapVolumes(ctx, &pb.MapVolumesRequest{})) }()
		synctest.Wait()
		f.Elect()
		s.Scans().Release(1)
		for range 3 {
			if <-errs == nil {
				t.Error("a scan was answered after its term had ended")
			}
		}
	})
}
