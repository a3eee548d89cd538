package leader

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/metadata/consensus"
	"github.com/sextantdisk/sextant/metadata"
)

func TestRegistrationRules(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, c := startSingle(t, nil)
		d := newDaemon(t, c, "a1")
		again := func(change func(*metadata.NodeRegistration)) error {
			r := d.Reg
			change(&r)
			_, err := c.RegisterNode(within(t), r)
			return err
		}
		if err := again(func(*metadata.NodeRegistration) {}); err != nil {
			t.Errorf("the same start again: %v", err)
		}
		for name, c := range map[string]struct {
			change func(*metadata.NodeRegistration)
			kind   block.Kind
		}{
			"R28 an older copy":   {func(r *metadata.NodeRegistration) { r.Session = metadata.NewSession() }, block.Mismatch},
			"T13 another disk":    {func(r *metadata.NodeRegistration) { r.Boot, r.Disk = 2, block.DiskID{1} }, block.Mismatch},
			"another cluster":     {func(r *metadata.NodeRegistration) { r.Boot, r.Cluster = 2, block.ClusterID{1} }, block.Mismatch},
			"newer format":        {func(r *metadata.NodeRegistration) { r.Boot, r.Format = 2, metadata.NodeFormat+1 }, block.Version},
			"no port":             {func(r *metadata.NodeRegistration) { r.Address = "127.0.0.1:0" }, block.Invalid},
			"a wildcard":          {func(r *metadata.NodeRegistration) { r.Address = "0.0.0.0:7" }, block.Invalid},
			"an impossible name":  {func(r *metadata.NodeRegistration) { r.Node = "a b" }, block.Invalid},
			"an impossible start": {func(r *metadata.NodeRegistration) { r.Boot = 0 }, block.Invalid},
		} {
			if err := again(c.change); !errors.Is(err, c.kind) {
				t.Errorf("%s: %v", name, err)
			}
		}
		d.Beat(nil)
		for name, c := range map[string]struct {
			change func(*metadata.Heartbeat)
			kind   block.Kind
		}{
			"unknown node": {func(h *metadata.Heartbeat) { h.Node = "zz" }, block.NotFound},
			"another disk": {func(h *metadata.Heartbeat) { h.Disk = block.DiskID{2} }, block.Mismatch},
			"older start":  {func(h *metadata.Heartbeat) { h.Boot = 0 }, block.Mismatch},
			"newer start":  {func(h *metadata.Heartbeat) { h.Boot = 2 }, block.NotFound},
			"too much": {func(h *metadata.Heartbeat) {
				h.Segments = make([]metadata.SegmentReport, metadata.MaxSegmentReports+1)
			}, block.Invalid},
		} {
			h := metadata.Heartbeat{Node: d.Reg.Node, Disk: d.Reg.Disk, Boot: d.Reg.Boot}
			c.change(&h)
			if _, err := d.Client.Heartbeat(within(t), h); !errors.Is(err, c.kind) {
				t.Errorf("heartbeat, %s: %v", name, err)
			}
		}
	})
}

func TestDeleteDropsSegments(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, c := startSingle(t, nil)
		daemons := sixDaemons(t, c)
		v := create(t, c, "v", 4*block.MiB)
		o := open(t, c, "v", "g1")
		for i := range block.PGIndex(2) {
			if _, err := c.EnsurePG(within(t), v.ID, o.Volume.Epoch, i); err != nil {
				t.Fatal(err)
			}
		}
		refused := make(chan error, 1)
		go func() { refused <- c.DeleteVolume(within(t), "v", false) }()
		var err error
		eventually(t, "the answer whether a volume whose owner lives is deleted", func() bool {
			if err := renew(t, c, o.Volume, "g1"); err != nil {
				t.Fatal(err)
			}
			select {
			case err = <-refused:
				return true
			default:
				return false
			}
		})
		if !errors.Is(err, block.Held) {
			t.Fatalf("a volume whose owner lives: %v", err)
		}
		if err := c.DeleteVolume(within(t), "v", true); err != nil {
			t.Fatal(err)
		}
		if _, err := c.RenewLease(within(t), metadata.LeaseReport{Volume: v.ID, Epoch: 1, Gateway: "g1"}); !errors.Is(err, block.NotFound) {
			t.Fatalf("a lease on a deleted volume: %v", err)
		}
		create(t, c, "v", block.MiB) // the name is free
		for _, d := range daemons {
			drop := d.Beat(nil).Drop
			if len(drop) != 2 {
				t.Fatalf("node %s is to drop %v", d.Reg.Node, drop)
			}
			if left := d.Beat(func(h *metadata.Heartbeat) { h.Dropped = drop }).Drop; len(left) != 0 {
				t.Fatalf("node %s is still to drop %v", d.Reg.Node, left)
			}
		}
		if _, err := c.Volume(within(t), v.ID.String()); !errors.Is(err, block.NotFound) {
			t.Fatalf("all its segments are dropped, but the volume is there: %v", err)
		}
	})
}

// TestReplaceIsUndone checks that a node that an operator has declared lost by mistake can keep its
// copies, even while it is down.
func TestReplaceIsUndone(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk := clock.NewFake(time.Time{})
		n, c := startSingle(t, func(cfg *consensus.Config) { cfg.Clock = clk })
		clk.Advance(time.Hour)
		sixDaemons(t, c)
		clk.Advance(time.Minute) // all nodes are down
		if err := c.ReplaceNodes(within(t), []block.NodeID{"a1"}, ""); err != nil {
			t.Fatal(err)
		}
		if a1 := n.Nodes(false)[0]; !a1.GivenUp {
			t.Fatalf("a node that is to be replaced: %+v", a1)
		}
		if err := c.ActivateNode(within(t), "a1"); err != nil {
			t.Fatal(err)
		}
		if a1 := n.Nodes(false)[0]; a1.GivenUp {
			t.Fatalf("that is undone: %+v", a1)
		}
	})
}

func TestNodeStates(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk := clock.NewFake(time.Time{})
		_, c := startSingle(t, func(cfg *consensus.Config) { cfg.Clock = clk })
		clk.Advance(time.Hour) // a leader this old knows which nodes are down
		sixDaemons(t, c)
		v := create(t, c, "v", 8*block.MiB)
		o := open(t, c, "v", "g1")
		if _, err := c.EnsurePG(within(t), v.ID, o.Volume.Epoch, 0); err != nil {
			t.Fatal(err)
		}
		if err := c.RemoveNode(within(t), "a1"); !errors.Is(err, block.Held) {
			t.Fatalf("removing a node with segments: %v", err)
		}
		if err := c.DrainNode(within(t), "a1"); err != nil {
			t.Fatal(err)
		}
		if _, err := c.EnsurePG(within(t), v.ID, o.Volume.Epoch, 1); !errors.Is(err, block.Unavailable) || !strings.Contains(err.Error(), "a1 is draining") {
			t.Fatalf("placing without enough nodes: %v", err)
		}
		newDaemon(t, c, "a3")
		pg, err := c.EnsurePG(within(t), v.ID, o.Volume.Epoch, 1)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range pg.Segments {
			if s.Node == "a1" {
				t.Fatal("a draining node was given a segment")
			}
		}
		if err := c.ActivateNode(within(t), "a1"); err != nil {
			t.Fatal(err)
		}
		n, err := c.Node(within(t), "a1")
		if err != nil || n.State != metadata.NodeActive || n.Segments != 1 || !n.Up {
			t.Fatalf("node a1 is %+v, %v", n, err)
		}
		if _, err := c.Node(within(t), "zz"); !errors.Is(err, block.NotFound) {
			t.Fatalf("an unknown node: %v", err)
		}
		if err := c.RemoveNode(within(t), "zz"); !errors.Is(err, block.NotFound) {
			t.Fatalf("removing an unknown node: %v", err)
		}
	})
}
