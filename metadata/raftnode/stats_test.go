package raftnode

import (
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// The overview tracks the state of the cluster, and treats nodes in maintenance as healthy.
func TestOverview(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk, n, c := startOnFakeClock(t)
		daemons := sixDaemons(t, c)
		v := create(t, c, "v", 100*block.MiB)
		all := spec("all", block.MiB)
		all.Quorum = metadata.Quorum{Copies: 1, Write: 1, Read: 1}
		if _, err := c.CreateVolume(within(t), all); err != nil {
			t.Fatal(err)
		}
		if open(t, c, "v", "g1"); n.Stats().Overview == nil {
			t.Fatal("the leader knows nothing")
		}
		pg, err := c.EnsurePG(within(t), v.ID, 1, 0)
		if err != nil {
			t.Fatal(err)
		}
		beat := func(all []*daemon) {
			clk.Advance(4 * time.Second)
			for _, d := range all {
				d.Beat(func(h *metadata.Heartbeat) { h.Live, h.Health.Pulls.Left = block.GiB, block.MiB })
			}
		}
		renew := func(lacking uint32) {
			t.Helper()
			l := &metadata.Lacking{Groups: []metadata.GroupLack{{PG: 0, Lack: metadata.Lack{Membership: pg.Membership, Copies: lacking}}}}
			if _, err := c.RenewLease(within(t), metadata.LeaseReport{Volume: v.ID, Epoch: 1, Gateway: "g1", Lacking: l, Clients: []string{"c"}}); err != nil {
				t.Fatal(err)
			}
		}
		look := func(when string, reserve, afterZone, lacking, gone int, well bool) {
			t.Helper()
			o := n.Stats().Overview
			if v := o.Standing["v"]; v.Reserve != reserve || v.AfterZone != afterZone || o.Lacking != lacking ||
				o.GatewaysGone != gone || (o.Problems+o.Severe == 0) != well {
				t.Errorf("%s: %+v; status says %+v", when, o, n.leader.Status().Problems)
			}
		}

		beat(daemons)
		if err := c.OpenDone(within(t), v.ID, 1, nil); err != nil {
			t.Fatal(err)
		}
		renew(0)
		look("all is well", 2, 0, 0, 0, true)
		if left := n.Stats().Overview.RepairLeft; left != 6*block.MiB {
			t.Errorf("%v are still to be copied", left)
		}
		if r, reported := n.Stats().Overview.Standing["all"]; reported {
			t.Errorf("a volume of one copy stands so: %+v", r)
		}
		beat(daemons[1:])
		gone := uint32(0)
		for i, s := range pg.Segments {
			if s.Node == daemons[0].Reg.Node {
				gone = 1 << i
			}
		}
		renew(gone)
		look("a node is down", 1, -1, 1, 0, false)
		if err := c.MaintainNode(within(t), daemons[0].Reg.Node, time.Hour); err != nil {
			t.Fatal(err)
		}
		look("that is planned", 2, 0, 0, 0, true)
		if st := n.leader.Status(); !strings.HasPrefix(metadata.ReserveText(&st),
			"Any one disk may fail. If a whole zone does, some writes wait. More may fail once") {
			t.Errorf("with a node down, the failures tolerated are: %s", metadata.ReserveText(&st))
		}
		renew(0b111111)
		look("its gateway reaches no copy", -3, -4, 5, 0, true)
		beat(daemons)
		look("its gateway is gone", 2, 0, 0, 1, false)
	})
}
