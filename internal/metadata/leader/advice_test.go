package leader

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
)

// outage is a cluster of six daemons with an open volume v of two groups. Automatic repair is off.
type outage struct {
	t       *testing.T
	hand    *clock.Fake
	n       *member
	c       *metadata.Client
	v       metadata.Volume
	daemons []*daemon
	closed  bool
}

func newOutage(t *testing.T) *outage {
	t.Helper()
	d := &outage{t: t}
	d.hand, d.n, d.c = startOnFakeClock(t)
	setAll(t, d.c, metadata.SettingText{Name: "repair-after", Value: "off"}, metadata.SettingText{Name: "zone-reduce-after", Value: "off"})
	d.daemons = sixDaemons(t, d.c)
	create(t, d.c, "v", 100*block.MiB)
	d.v = open(t, d.c, "v", "g1").Volume
	for i := range block.PGIndex(2) {
		d.must(d.c.EnsurePG(within(t), d.v.ID, 1, i))
	}
	d.must(nil, d.c.OpenDone(within(t), d.v.ID, 1, nil))
	return d
}

func (d *outage) must(_ any, err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// lose advances the clock while the given nodes are down. The gateway reports their copies as
// unreachable.
func (d *outage) lose(ids ...block.NodeID) {
	d.t.Helper()
	d.hand.Advance(4 * time.Second)
	for _, daemon := range d.daemons {
		if !slices.Contains(ids, daemon.Reg.Node) {
			daemon.Beat(nil)
		}
	}
	if d.closed {
		return
	}
	r := metadata.LeaseReport{Volume: d.v.ID, Epoch: 1, Gateway: "g1"}
	d.n.eachGroup(d.v.ID, func(pg metadata.PGConfig) {
		for i, s := range pg.Segments {
			if slices.Contains(ids, s.Node) && !pg.Out(i) {
				r.Unhealthy = append(r.Unhealthy, metadata.SegmentHealth{PG: pg.Index, Segment: s.ID, State: metadata.Unreachable})
			}
		}
	})
	d.must(d.c.RenewLease(within(d.t), r))
}

func (d *outage) reduce(zone block.Zone) {
	d.t.Helper()
	for i := range block.PGIndex(2) {
		pg, err := d.c.ReduceGroup(within(d.t), "v", i, zone)
		d.must(nil, err)
		d.must(d.c.FinishChange(within(d.t), metadata.ChangeRef{Volume: d.v.ID, Epoch: 1, PG: i, Membership: pg.Membership}))
	}
}

var advised = regexp.MustCompile(`sextant (pg|node replace) [^;.]*`)

// wantAdvice checks which group-changing commands status suggests.
func (d *outage) wantAdvice(when string, want ...string) {
	d.t.Helper()
	var got []string
	for _, p := range d.n.Status().Problems {
		for _, command := range advised.FindAllString(p.Do, -1) {
			got = append(got, strings.TrimPrefix(command, "sextant "))
		}
	}
	if slices.Sort(got); !slices.Equal(slices.Compact(got), want) {
		d.t.Errorf("%s: status advises %q, want %q", when, got, want)
	}
}

// TestL9AdviceToReduce checks that status suggests dropping a zone when writes are waiting for it,
// and only if the command would be accepted and would help.
func TestL9AdviceToReduce(t *testing.T) {
	virtual(t, func(t *testing.T) {
		d := newOutage(t)
		d.lose("c1", "c2")
		d.wantAdvice("a zone is down", "pg reduce v --all --zone c")
		d.lose("a1", "b1", "c1", "c2")
		d.wantAdvice("a zone and two disks are down", "pg trust v --all --lost a1,b1,c1,c2")
		d.lose("b1", "c1", "c2")
		d.must(nil, d.c.OpenDone(within(t), d.v.ID, 1, []block.PGIndex{1}))
		d.wantAdvice("a group is not open", "pg trust v --all --lost b1,c1,c2")
		d.must(nil, d.c.OpenDone(within(t), d.v.ID, 1, nil))
		d.wantAdvice("a zone and one disk are down", "pg reduce v --all --zone c")
		d.reduce("c")
	})
}

// TestL9AdviceAfterAZoneIsLost checks that the advice leads from a manual reduction back to six
// copies.
func TestL9AdviceAfterAZoneIsLost(t *testing.T) {
	virtual(t, func(t *testing.T) {
		d := newOutage(t)
		d.reduce("c")
		d.lose("c1", "c2")
		d.wantAdvice("zone c is down", "node replace --zone c", "node replace c1 c2")
		d.daemons = append(d.daemons, newDaemon(t, d.c, "c3"), newDaemon(t, d.c, "c4"))
		d.wantAdvice("new disks run in zone c", "node replace c1 c2")
		if err := d.c.ReplaceZone(within(t), "c"); err == nil || !strings.Contains(err.Error(), "sextant node replace c1 c2") {
			t.Errorf("replacing the zone: %v", err)
		}
		d.must(nil, d.c.ReplaceNodes(within(t), []block.NodeID{"c1", "c2"}, ""))
		d.wantAdvice("the copies are being replaced")
		for i := range block.PGIndex(2) {
			for _, lost := range []string{"c1", "c2"} {
				d.must(d.c.ReplaceSegment(within(t), metadata.ReplaceRequest{Volume: "v", PG: i, Leaving: lost}))
			}
		}
		d.wantAdvice("the copies are on the new disks", "pg restore v --all")
		d.must(d.c.RestoreGroup(within(t), "v", 0))
	})
}

// TestL10OperatorIsAdvisedToCancel checks that status suggests canceling a change in which only the
// old set can write. No copy has to be declared lost.
func TestL10OperatorIsAdvisedToCancel(t *testing.T) {
	virtual(t, func(t *testing.T) {
		d := newOutage(t)
		d.reduce("c")
		for i := range block.PGIndex(2) {
			d.must(d.c.RestoreGroup(within(t), "v", i))
		}
		d.lose("a1", "c1", "c2")
		d.wantAdvice("the zone and one disk fail during a restore", "pg restore v --all --cancel")
	})
}

// TestL9AdviceNamesAnIdleVolume checks the advice for an idle volume that could not be opened.
func TestL9AdviceNamesAnIdleVolume(t *testing.T) {
	virtual(t, func(t *testing.T) {
		d := newOutage(t)
		d.must(nil, d.c.CloseVolume(within(t), metadata.CloseRequest{Volume: d.v.ID, Epoch: 1}))
		d.closed = true
		d.lose("a1", "b1")
		d.wantAdvice("two disks are down")
		d.lose("a1", "b1", "c1")
		d.wantAdvice("three disks are down", "pg trust v --all --lost a1,b1,c1")
	})
}

// A group that must fence every copy cannot open without one of them, although it has a quorum. Status
// says how to continue, but only until the group has been opened.
func TestD15AdviceForAGroupThatFencesEveryCopy(t *testing.T) {
	virtual(t, func(t *testing.T) {
		d := newOutage(t)
		pg, err := d.c.PG(within(t), "v", 0, 0)
		d.must(nil, err)
		d.must(nil, d.c.ApplyTrust(within(t), d.v.ID, &pg, metadata.TrustPlan{Voters: []int{1, 2, 3, 4, 5}}))
		d.closed = true
		lost := pg.Segments[5].Node
		trusts := func() bool {
			return slices.ContainsFunc(d.n.Status().Problems, func(p metadata.Problem) bool {
				return strings.Contains(p.Do, "pg trust v --all --lost "+string(lost))
			})
		}
		if d.lose(lost); !trusts() {
			t.Errorf("the volume is detached: %v", d.n.Status().Problems)
		}
		epoch := open(t, d.c, "v", "g1").Volume.Epoch
		if d.must(nil, d.c.OpenDone(within(t), d.v.ID, epoch, []block.PGIndex{0})); !trusts() {
			t.Errorf("the group is not open: %v", d.n.Status().Problems)
		}
		if d.must(nil, d.c.CloseVolume(within(t), metadata.CloseRequest{Volume: d.v.ID, Epoch: epoch})); !trusts() {
			t.Errorf("the client has given up: %v", d.n.Status().Problems)
		}
		epoch = open(t, d.c, "v", "g1").Volume.Epoch
		if d.must(nil, d.c.OpenDone(within(t), d.v.ID, epoch, nil)); trusts() {
			t.Errorf("the group is open: %v", d.n.Status().Problems)
		}
	})
}

// TestL6StatusNamesAnUnreachableNode checks that status names an unreachable node, and that
// placement avoids it.
func TestL6StatusNamesAnUnreachableNode(t *testing.T) {
	virtual(t, func(t *testing.T) {
		d := newOutage(t)
		d.daemons = append(d.daemons, newDaemon(t, d.c, "a3"))
		asked := make(map[*daemon][]metadata.NodeAt)
		for range 8 {
			d.hand.Advance(2 * time.Second)
			for _, daemon := range d.daemons {
				asked[daemon] = daemon.Beat(func(h *metadata.Heartbeat) {
					for _, n := range asked[daemon] {
						if n.Node == "a3" {
							h.Reached.Missed = append(h.Reached.Missed, n.Node)
						} else {
							h.Reached.Reached = append(h.Reached.Reached, n.Node)
						}
					}
				}).Ask
			}
			d.n.repair.plan()
		}
		named := func(p metadata.Problem) bool {
			return p.Subject == "node a3" && strings.HasPrefix(p.What, "is unreachable")
		}
		if problems := d.n.Status().Problems; !slices.ContainsFunc(problems, named) {
			t.Errorf("status: %+v", problems)
		}
		nodes, err := d.c.Nodes(within(t))
		if err != nil || len(nodes) == 0 || slices.ContainsFunc(nodes, func(n metadata.Node) bool { return n.Unreachable != (n.ID == "a3") }) {
			t.Errorf("node list: %+v, %v", nodes, err)
		}
		pg, err := d.c.EnsurePG(within(t), d.v.ID, 1, 5)
		if err != nil || slices.ContainsFunc(pg.Segments, func(s metadata.Segment) bool { return s.Node == "a3" }) {
			t.Errorf("a new group: %+v, %v", pg, err)
		}
	})
}

// TestL6MisplacedGroup checks a group whose gateway reaches only three of its nodes. The gateway is
// told to place it again once better nodes exist.
func TestL6MisplacedGroup(t *testing.T) {
	virtual(t, func(t *testing.T) {
		d := newOutage(t)
		missed := []block.NodeID{"a1", "b1", "c1"}
		report := func() []metadata.PGMembership {
			d.n.repair.plan()
			r := metadata.LeaseReport{Volume: d.v.ID, Epoch: 1, Gateway: "g1", Reached: metadata.Reached{Missed: missed}}
			r.Lacking = &metadata.Lacking{Groups: []metadata.GroupLack{{PG: 1, Lack: metadata.Lack{Membership: 1, Copies: 63}}}}
			for _, daemon := range d.daemons {
				if !slices.Contains(missed, daemon.Reg.Node) {
					r.Reached.Reached = append(r.Reached.Reached, daemon.Reg.Node)
				}
			}
			reply, err := d.c.RenewLease(within(t), r)
			d.must(nil, err)
			return reply.Misplaced
		}
		if got := report(); len(got) > 0 {
			t.Errorf("there are no other nodes, and %v are misplaced", got)
		}
		d.daemons = append(d.daemons, newDaemon(t, d.c, "a3"))
		if got := report(); !slices.Equal(got, []metadata.PGMembership{{PG: 1, Membership: 1}}) {
			t.Fatalf("%v are misplaced", got)
		}
		pg, err := d.c.PlaceAgain(within(t), metadata.ChangeRef{Volume: d.v.ID, Epoch: 1, PG: 1, Membership: 1})
		if err != nil || pg.Membership != 2 || slices.ContainsFunc(pg.Segments, func(s metadata.Segment) bool { return s.Node == "a1" }) {
			t.Errorf("placed again: %+v, %v", pg, err)
		}
	})
}
