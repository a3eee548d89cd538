package leader

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/metadata/consensus"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/setting"
)

// startOnFakeClock starts a one-member cluster on a fake clock, and advances the clock until the member has
// led for longer than a lease.
func startOnFakeClock(t testing.TB) (*clock.Fake, *member, *metadata.Client) {
	t.Helper()
	clk := clock.NewFake(time.Time{})
	n, c := startSingle(t, func(cfg *consensus.Config) { cfg.Clock = clk })
	clk.Advance(time.Minute)
	return clk, n, c
}

func tryOpen(t testing.TB, c *metadata.Client, gateway string, takeover bool) (metadata.Opened, error) {
	t.Helper()
	return c.OpenVolume(within(t), metadata.OpenRequest{Volume: "v", Gateway: metadata.GatewayID(gateway), Description: "a test", Takeover: takeover})
}

func renew(t testing.TB, c *metadata.Client, v metadata.Volume, gateway string) error {
	t.Helper()
	_, err := c.RenewLease(within(t), metadata.LeaseReport{Volume: v.ID, Epoch: v.Epoch, Gateway: metadata.GatewayID(gateway), Clients: []string{""}})
	return err
}

// opening is an OpenVolume call that is blocked in the service.
type opening struct {
	t      testing.TB
	opened metadata.Opened
	answer chan error
}

// startOpen calls OpenVolume in the background. It returns once the service is waiting to hear from
// the owner.
func startOpen(t testing.TB, clk *clock.Fake, c *metadata.Client, gateway string) *opening {
	t.Helper()
	o := &opening{t: t, answer: make(chan error, 1)}
	go func() {
		var err error
		o.opened, err = tryOpen(t, c, gateway, false)
		o.answer <- err
	}()
	if err := clk.AwaitRunning(within(t), 1); err != nil {
		t.Fatal(err)
	}
	return o
}

func (o *opening) waits() {
	o.t.Helper()
	select {
	case err := <-o.answer:
		o.t.Fatalf("answered before it was known whether the owner lives: %v", err)
	default:
	}
}

// A gateway that asks for a volume with a live lease waits. It is refused if the owner renews the
// lease in time, and gets the volume if the lease expires.
func TestOpenWaitsForRenewalOrExpiry(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk, _, c := startOnFakeClock(t)
		create(t, c, "v", block.MiB)
		v := open(t, c, "v", "g1").Volume
		o := startOpen(t, clk, c, "g2")
		clk.Advance(metadata.LeaseFor - 1)
		o.waits()
		if err := renew(t, c, v, "g1"); err != nil {
			t.Fatal(err)
		}
		err := <-o.answer
		if !errors.Is(err, block.Held) {
			t.Fatalf("the owner lives: %v", err)
		}
		for _, says := range []string{"volume v", "gateway g1", "a test", "--force", "2s"} {
			if !strings.Contains(err.Error(), says) {
				t.Errorf("the refusal does not say %q: %v", says, err)
			}
		}
		if clk.Running() != 0 {
			t.Error("a timer was left behind")
		}
		clk.Advance(metadata.LeaseFor / 2)
		o = startOpen(t, clk, c, "g2")
		clk.Advance(metadata.LeaseFor/2 - 1)
		o.waits()
		clk.Advance(1) // the lease expires relative to the last renewal, not to the request
		if err := <-o.answer; err != nil || o.opened.Volume.Epoch != 2 || o.opened.CleanHandover {
			t.Fatalf("the owner is down: %+v, %v", o.opened, err)
		}
		if err := renew(t, c, v, "g1"); !errors.Is(err, block.Fenced) {
			t.Fatalf("the first owner renews: %v", err)
		}
		clk.Advance(metadata.LeaseFor)
		if o, err := tryOpen(t, c, "g3", false); err != nil || o.Volume.Epoch != 3 {
			t.Fatalf("long after the lease: %+v, %v", o, err)
		}
	})
}

// The wait for an owner that may be dead ends as soon as the owner closes the volume.
func TestCloseEndsTheWaitForTheOwner(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk, _, c := startOnFakeClock(t)
		create(t, c, "v", block.MiB)
		v := open(t, c, "v", "g1").Volume
		o := startOpen(t, clk, c, "g2")
		if err := c.CloseVolume(within(t), metadata.CloseRequest{Volume: v.ID, Epoch: v.Epoch, ReadLeasesExpired: true}); err != nil {
			t.Fatal(err)
		}
		if err := <-o.answer; err != nil || !o.opened.CleanHandover {
			t.Fatalf("%+v, %v", o.opened, err)
		}
	})
}

// TestA7GatewayWithoutClientsYields checks that a gateway without clients learns that another
// gateway wants its volume. The other gateway gets the volume when the first closes it. It is
// refused if a client connects to the first gateway before then, or if that gateway keeps the
// volume anyway.
func TestA7GatewayWithoutClientsYields(t *testing.T) {
	virtual(t, func(t *testing.T) {
		for _, then := range []string{"goodbye", "client", "neither"} {
			clk, _, c := startOnFakeClock(t)
			create(t, c, "v", block.MiB)
			v := open(t, c, "v", "g1").Volume
			report := func(clients ...string) (wanted bool) {
				t.Helper()
				r, err := c.RenewLease(within(t), metadata.LeaseReport{Volume: v.ID, Epoch: v.Epoch, Gateway: "g1", Clients: clients})
				if err != nil {
					t.Fatal(err)
				}
				return r.Wanted
			}
			if report() {
				t.Error("the gateway is asked to yield, although no other wants the volume")
			}
			o := startOpen(t, clk, c, "g2")
			if !report() {
				t.Error("the gateway is not told that another one is waiting")
			}
			switch then {
			case "goodbye":
				if err := c.CloseVolume(within(t), metadata.CloseRequest{Volume: v.ID, Epoch: v.Epoch, ReadLeasesExpired: true}); err != nil {
					t.Fatal(err)
				}
				if err := <-o.answer; err != nil || !o.opened.CleanHandover {
					t.Errorf("after a clean close: %+v, %v", o.opened, err)
				}
				continue
			case "client":
				report("")
			default:
				for range 3 {
					clk.Advance(metadata.LeaseFor / 2)
					report()
				}
			}
			if err := <-o.answer; !errors.Is(err, block.Held) {
				t.Errorf("%s: %v", then, err)
			}
		}
	})
}

func TestTakeoverAndTheSameGatewayNeedNotWait(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, _, c := startOnFakeClock(t)
		create(t, c, "v", block.MiB)
		open(t, c, "v", "g1")
		if o, err := tryOpen(t, c, "g1", false); err != nil || o.Volume.Epoch != 2 || o.CleanHandover {
			t.Fatalf("the same gateway again: %+v, %v", o, err)
		}
		o, err := tryOpen(t, c, "g2", true)
		if err != nil || o.Volume.Epoch != 3 || o.CleanHandover {
			t.Fatalf("a takeover: %+v, %v", o, err)
		}
		if err := c.OpenDone(within(t), o.Volume.ID, 2, nil); !errors.Is(err, block.Fenced) {
			t.Fatalf("the old owner reports its recovery done: %v", err)
		}
		if err := c.OpenDone(within(t), o.Volume.ID, 3, nil); err != nil {
			t.Fatal(err)
		}
		if err := renew(t, c, metadata.Volume{ID: o.Volume.ID, Epoch: 3}, "g1"); !errors.Is(err, block.Mismatch) {
			t.Fatalf("another gateway renews under the owner's epoch: %v", err)
		}
	})
}

// R14: closing a volume frees it at once. The next owner may skip its wait only if the previous
// owner reports that its read leases have expired.
func TestR14CloseFreesTheVolume(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, _, c := startOnFakeClock(t)
		create(t, c, "v", block.MiB)
		for i, expired := range []bool{false, true} {
			o := open(t, c, "v", fmt.Sprint("g", i))
			if err := c.CloseVolume(within(t), metadata.CloseRequest{Volume: o.Volume.ID, Epoch: o.Volume.Epoch, ReadLeasesExpired: expired}); err != nil {
				t.Fatal(err)
			}
			if err := renew(t, c, o.Volume, fmt.Sprint("g", i)); !errors.Is(err, block.Fenced) {
				t.Fatalf("an owner renews after closing: %v", err)
			}
			next := open(t, c, "v", "next")
			if next.CleanHandover != expired {
				t.Errorf("read leases expired %v: clean handover %v", expired, next.CleanHandover)
			}
			if err := c.CloseVolume(within(t), metadata.CloseRequest{Volume: o.Volume.ID, Epoch: next.Volume.Epoch, ReadLeasesExpired: true}); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// A new leader knows no leases. It waits for one lease duration before it gives a volume to another
// gateway, so that the holder has time to renew.
func TestFreshLeaderWaitsOneLease(t *testing.T) {
	for _, heard := range []bool{false, true} {
		t.Run(fmt.Sprint("holder heard ", heard), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				clk := clock.NewFake(time.Time{})
				cfg := loopback("m1", t.TempDir())
				cfg.Clock = clk
				n := start(t, cfg)
				ready(t, n)
				c := client(t, n.node.Addr())
				create(t, c, "v", block.MiB)
				v := open(t, c, "v", "g1").Volume
				n.node.Close()

				n = start(t, cfg)
				ready(t, n)
				c = client(t, n.node.Addr())
				o := startOpen(t, clk, c, "g2")
				clk.Advance(metadata.LeaseFor - 1)
				o.waits()
				if heard {
					if err := renew(t, c, v, "g1"); err != nil {
						t.Fatal(err)
					}
				} else {
					clk.Advance(1)
				}
				if err := <-o.answer; heard != errors.Is(err, block.Held) || !heard && err != nil {
					t.Fatalf("after a lease's time: %v", err)
				}
			})
		})
	}
}

// A new leader's wait ends when the caller's context is done.
func TestFreshLeaderWaitEndsWithContext(t *testing.T) {
	clk := clock.NewFake(time.Time{})
	s := newMemory(clk, metadata.DownAfter, metadata.LeaseFor, func() setting.Values { return nil })
	ctx, cancel := context.WithCancel(context.Background())
	answer := make(chan error, 1)
	go func() {
		_, err := s.awaitFree(ctx, requester{gateway: "g2"}, 0, func() (metadata.Volume, error) {
			return metadata.Volume{Name: "v", State: metadata.Open, Gateway: "g1", Epoch: 1}, nil
		})
		answer <- err
	}()
	if err := clk.AwaitRunning(within(t), 1); err != nil {
		t.Fatal(err)
	}
	cancel()
	if err := <-answer; !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	if clk.Running() != 0 {
		t.Fatal("a timer was left behind")
	}
}

// If many gateways find a volume free at the same time, exactly one gets it. The winner stays
// alive, so the others are refused.
func TestOneOfManyOpensWins(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk, _, c := startOnFakeClock(t)
		create(t, c, "v", block.MiB)
		for round := range block.VolumeEpoch(5) {
			const many = 12
			errs := make(chan error, many)
			for i := range many {
				go func() {
					_, err := tryOpen(t, c, fmt.Sprintf("g%d-%d", round, i), false)
					errs <- err
				}()
			}
			won, answered := 0, 0
			var owner metadata.Volume
			eventually(t, "every gateway answered", func() bool {
				if owner.Epoch != round+1 {
					owner, _ = c.Volume(within(t), "v")
				}
				if owner.Epoch == round+1 { // renew, so that late callers see a live owner
					if err := renew(t, c, owner, string(owner.Gateway)); err != nil {
						t.Fatal(err)
					}
				}
				for {
					select {
					case err := <-errs:
						answered++
						if err == nil {
							won++
						} else if !errors.Is(err, block.Held) {
							t.Errorf("a loser was told: %v", err)
						}
					default:
						return answered == many
					}
				}
			})
			v, err := c.Volume(within(t), "v")
			if won != 1 || err != nil || v.Epoch != round+1 {
				t.Fatalf("round %d: %d gateways won, epoch %d, %v", round, won, v.Epoch, err)
			}
			clk.Advance(metadata.LeaseFor)
		}
	})
}

func TestRenewalReportsResize(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, _, c := startOnFakeClock(t)
		create(t, c, "v", block.MiB)
		v := open(t, c, "v", "g1").Volume
		if _, err := c.ResizeVolume(within(t), "v", 3*block.MiB); err != nil {
			t.Fatal(err)
		}
		r, err := c.RenewLease(within(t), metadata.LeaseReport{Volume: v.ID, Epoch: 1, Gateway: "g1"})
		if err != nil || r.Size != 3*block.MiB || r.Version <= v.Version {
			t.Fatalf("%+v, %v", r, err)
		}
		if _, err := c.ResizeVolume(within(t), "v", block.MiB); !errors.Is(err, block.Invalid) {
			t.Fatalf("shrinking: %v", err)
		}
	})
}

// When one call renews several leases, each has its own result.
func TestSeveralLeasesAreRenewed(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk, n, c := startOnFakeClock(t)
		req := &pb.RenewLeasesRequest{}
		for i, epoch := range []uint32{1, 9} { // epoch 9 was never issued
			create(t, c, fmt.Sprint("v", i), block.MiB)
			v := open(t, c, fmt.Sprint("v", i), "g1").Volume
			req.Leases = append(req.Leases, &pb.RenewLeaseRequest{Volume: v.ID[:], Epoch: epoch, Gateway: "g1"})
		}
		clk.Advance(metadata.LeaseFor)
		s := n.server
		reply, err := s.RenewLeases(within(t), req)
		if err != nil {
			t.Fatal(err)
		}
		good, bad := reply.GetLeases()[0], reply.GetLeases()[1]
		if good.GetReply().GetSize() != uint64(block.MiB) || bad.GetReply() != nil || bad.GetMessage() == "" {
			t.Errorf("the answers are %v and %v", good, bad)
		}
		for i, leased := range []bool{true, false} {
			if v, err := c.Volume(within(t), fmt.Sprint("v", i)); err != nil || v.Leased != leased {
				t.Errorf("volume %d is leased: %v, want %v (%v)", i, v.Leased, leased, err)
			}
		}
		req.Leases = make([]*pb.RenewLeaseRequest, metadata.MaxRenewals+1)
		if _, err := s.RenewLeases(within(t), req); !errors.Is(err, block.Invalid) {
			t.Errorf("too many leases: %v", err)
		}
	})
}

func TestLivenessFollowsTheClock(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk, _, c := startOnFakeClock(t)
		d := newDaemon(t, c, "a1")
		up := func() bool {
			n, err := c.Node(within(t), "a1")
			if err != nil {
				t.Fatal(err)
			}
			return n.Up
		}
		clk.Advance(metadata.DownAfter - 1)
		if !up() {
			t.Fatal("down before DownAfter has passed")
		}
		clk.Advance(1)
		if up() {
			t.Fatal("up though nothing was heard for DownAfter")
		}
		d.Beat(func(h *metadata.Heartbeat) { h.Used = 7 })
		if n, _ := c.Node(within(t), "a1"); !n.Up || n.Used != 7 || !n.Heard {
			t.Fatalf("after a heartbeat: %+v", n)
		}
		d.Reg.Boot = 2 // a new boot registers, so the old process's heartbeats are refused
		d.Reg.Session = metadata.NewSession()
		if _, err := c.RegisterNode(within(t), d.Reg); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Heartbeat(within(t), metadata.Heartbeat{Node: "a1", Disk: d.Reg.Disk, Boot: 1}); !errors.Is(err, block.Mismatch) {
			t.Fatalf("the older process: %v", err)
		}
	})
}

// A new owner gets a lower bound on how long the previous epoch was the newest. The member measures
// it from when it applied that epoch, or else from its own start (R14).
func TestR14OpenReportsAgeOfPreviousEpoch(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk := clock.NewFake(time.Time{})
		cfg := loopback("m1", t.TempDir())
		cfg.Clock = clk
		n := start(t, cfg)
		ready(t, n)
		c := client(t, n.node.Addr())
		create(t, c, "v", block.MiB)
		create(t, c, "w", block.MiB)
		former := func(volume string) time.Duration {
			t.Helper()
			o, err := c.OpenVolume(within(t), metadata.OpenRequest{Volume: volume, Gateway: "g", Description: "a test", Takeover: true})
			if err != nil {
				t.Fatal(err)
			}
			return o.FormerFor
		}
		want := func(volume string, d time.Duration) {
			t.Helper()
			if got := former(volume); got != d {
				t.Errorf("volume %s had the epoch before for %v, want %v", volume, got, d)
			}
		}
		former("v")
		clk.Advance(time.Minute)
		former("w")
		want("v", time.Minute)
		clk.Suspend(time.Second)
		want("v", time.Second)
		if _, err := c.ResizeVolume(within(t), "v", 2*block.MiB); err != nil {
			t.Fatal(err)
		}
		clk.Advance(time.Second)
		want("v", time.Second)
		want("w", 2*time.Second)
		clk.Advance(time.Hour)
		n.node.Close()
		n = start(t, cfg) // after a restart, it does not know the age of the last epoch
		ready(t, n)
		c = client(t, n.node.Addr())
		clk.Advance(time.Millisecond)
		want("v", time.Millisecond)
	})
}
