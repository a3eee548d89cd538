package leader

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// H23: the leader advances the committed time once a minute, and only while something is waiting to
// expire.
func TestH23LeaderAdvancesCommittedTime(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk, n, c := startOnFakeClock(t)
		for _, d := range sixDaemons(t, c) {
			d.Beat(nil)
		}
		clk.Advance(time.Second)
		left := func() time.Duration {
			node, err := c.Node(within(t), "a1")
			if err != nil {
				t.Fatal(err)
			}
			return node.Maintenance
		}
		began, index := time.Now(), n.raft.AppliedIndex()
		if next := n.advanceTime(t.Context(), began.Add(-time.Hour)); next.Before(began) || n.raft.AppliedIndex() != index {
			t.Error("time was advanced although nothing can expire")
		}
		if err := c.MaintainNode(within(t), "a1", time.Hour); err != nil {
			t.Fatal(err)
		}
		all := left()
		if since := time.Now().Add(-TickEvery / 2); n.advanceTime(t.Context(), since) != since || left() != all {
			t.Error("half a minute was counted")
		}
		if next := n.advanceTime(t.Context(), time.Now().Add(-TickEvery)); next.Before(began) || all-left() != TickEvery {
			t.Errorf("%v have passed, not a minute", all-left())
		}
	})
}

// H8: a node may be stopped if each group has a write quorum of complete copies without it.
func TestH8MayStop(t *testing.T) {
	pg := metadata.PGConfig{Sets: [][]int{{0, 1, 2, 3, 4, 5}}}
	for i, id := range six {
		pg.Segments = append(pg.Segments, metadata.Segment{Node: block.NodeID(id), ID: block.SegmentID{byte(i + 1)}})
	}
	for name, c := range map[string]struct {
		lost []block.NodeID
		ill  []int
		may  bool
	}{
		"all others are there":              {nil, nil, true},
		"one is lost":                       {[]block.NodeID{"b1"}, nil, true},
		"two are lost":                      {[]block.NodeID{"b1", "c1"}, nil, false},
		"one is lost, another catches up":   {[]block.NodeID{"b1"}, []int{5}, false},
		"one is lost, and its copy was ill": {[]block.NodeID{"b1"}, []int{2}, true},
	} {
		lost, bad := map[block.NodeID]bool{"a1": true}, make(map[block.SegmentID]bool)
		for _, id := range c.lost {
			lost[id] = true
		}
		for _, i := range c.ill {
			bad[pg.Segments[i].ID] = true
		}
		if whole, needs := copiesLeft(pg, metadata.DefaultQuorum, "a1", lost, nil, bad); (whole >= needs) != c.may {
			t.Errorf("%s: %d copies are left, %d are needed", name, whole, needs)
		}
	}
	if whole, needs := copiesLeft(pg, metadata.DefaultQuorum, "elsewhere", map[block.NodeID]bool{"a1": true, "b1": true, "c1": true}, nil, nil); whole < needs {
		t.Error("a group that has nothing on the node keeps it from being stopped")
	}
}

// TestH8MaintenanceCountsAsStopped checks that a node in maintenance counts as stopped, because it may stop at any
// time. Whether the requests are sequential or concurrent, no more nodes are allowed to stop than
// the groups can do without.
func TestH8MaintenanceCountsAsStopped(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, _, c := startOnFakeClock(t)
		for _, d := range sixDaemons(t, c) {
			d.Beat(nil)
		}
		v := create(t, c, "v", block.MiB)
		if _, err := c.EnsurePG(within(t), v.ID, open(t, c, "v", "g1").Volume.Epoch, 0); err != nil {
			t.Fatal(err)
		}
		var granted atomic.Int32
		var asking sync.WaitGroup
		for _, id := range six {
			asking.Go(func() {
				switch err := c.MaintainNode(within(t), block.NodeID(id), time.Hour); {
				case err == nil:
					granted.Add(1)
				case !errors.Is(err, block.Held) || !strings.Contains(err.Error(), "counted as stopped"):
					t.Errorf("%s: %v", id, err)
				}
			})
		}
		asking.Wait()
		if n := granted.Load(); n != 2 {
			t.Fatalf("%d of six nodes may be stopped at once", n)
		}
		nodes, err := c.Nodes(within(t))
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes { // a node in maintenance may extend it or end it
			if n.Maintenance > 0 {
				for _, lasts := range []time.Duration{time.Hour, 0} {
					if err := c.MaintainNode(within(t), n.ID, lasts); err != nil {
						t.Error(err)
					}
				}
			}
		}
		if err := c.MaintainNode(within(t), "a1", time.Hour); err != nil {
			t.Errorf("the work on the others is done: %v", err)
		}
	})
}
