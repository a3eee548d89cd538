package leader

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/metadata/consensus"
	"github.com/sextantdisk/sextant/metadata"
)

// Three callers request each group of a volume, all at once. Each group is placed once, and the
// segments are spread evenly over the nodes.
func TestEnsurePGIsIdempotentAndEven(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, _, c := startOnFakeClock(t)
		sixDaemons(t, c)
		for _, id := range []string{"a3", "b3", "c3"} {
			newDaemon(t, c, id)
		}
		const groups = 30
		v := create(t, c, "v", groups*block.MiB)
		e := open(t, c, "v", "g1").Volume.Epoch
		var mu sync.Mutex
		seen := make(map[block.PGIndex][]metadata.Segment)
		var wg sync.WaitGroup
		for range 3 {
			for i := range block.PGIndex(groups) {
				wg.Go(func() {
					pg, err := c.EnsurePG(within(t), v.ID, e, i)
					mu.Lock()
					defer mu.Unlock()
					if before := seen[i]; err != nil || before != nil && !slices.Equal(before, pg.Segments) {
						t.Errorf("group %v: %v, %v, before %v", i, pg, err, before)
					}
					seen[i] = pg.Segments
				})
			}
		}
		wg.Wait()
		nodes, err := c.Nodes(within(t))
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			// Concurrent choices see the same nodes, so the shares are only roughly even.
			if n.Segments < 12 || n.Segments > 28 {
				t.Errorf("node %s has %d of %d segments on 9 nodes", n.ID, n.Segments, groups*6)
			}
		}
		all, err := c.AllPGs(within(t), "v", e)
		if err != nil || len(all) != groups {
			t.Fatalf("%d groups, %v", len(all), err)
		}
		for i, pg := range all {
			if pg.Index != block.PGIndex(i) || !slices.Equal(pg.Segments, seen[pg.Index]) || pg.Segments[0].Address == "" || !pg.Segments[0].Hydrated {
				t.Fatalf("group %d is listed as %+v", i, pg)
			}
		}
	})
}

// Any two of six nodes may be down when a group is placed. With three down, placement has to wait
// (protocol §2.1).
func TestEnsurePGWithDownNodes(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk, _, c := startOnFakeClock(t)
		daemons := sixDaemons(t, c)
		const groups = 15
		v := create(t, c, "v", (groups+1)*block.MiB)
		e := open(t, c, "v", "g1").Volume.Epoch
		silence := func(silent ...int) {
			clk.Advance(metadata.DownAfter)
			for i, d := range daemons {
				if !slices.Contains(silent, i) {
					d.Beat(nil)
				}
			}
		}
		index := block.PGIndex(0)
		for i := range daemons {
			for j := range i {
				silence(i, j)
				pg, err := c.EnsurePG(within(t), v.ID, e, index)
				if err != nil || len(pg.Segments) != 6 {
					t.Fatalf("%s and %s are down: %v, %v", six[i], six[j], pg, err)
				}
				index++
			}
		}
		silence(0, 2, 5)
		if _, err := c.EnsurePG(within(t), v.ID, e, index); !errors.Is(err, block.Unavailable) || !strings.Contains(err.Error(), "a1 is down") {
			t.Fatalf("three are down: %v", err)
		}
		daemons[2].Beat(nil)
		if _, err := c.EnsurePG(within(t), v.ID, e, index); err != nil {
			t.Fatalf("one is back: %v", err)
		}
	})
}

// A new leader does not assume that a node is down just because it has not heard from it yet. It
// places groups on nodes that it has heard from, or waits.
func TestEnsurePGUnderNewLeader(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk := clock.NewFake(time.Time{})
		n, c := startSingle(t, func(cfg *consensus.Config) { cfg.Clock = clk })
		clk.Advance(metadata.DownAfter)
		daemons := sixDaemons(t, c)
		v := create(t, c, "v", block.MiB)
		e := open(t, c, "v", "g1").Volume.Epoch
		n.mem.reset(n.node.Serving()) // as at the start of a leadership term
		for _, d := range daemons[:5] {
			d.Beat(nil)
		}
		if _, err := n.PlaceGroup(within(t), v.ID, e, 0); !errors.Is(err, block.Unavailable) || !strings.Contains(err.Error(), "has not heard from all nodes yet") {
			t.Fatalf("one of six was not heard yet: %v", err)
		}
		daemons[5].Beat(nil)
		if _, err := n.PlaceGroup(within(t), v.ID, e, 0); err != nil {
			t.Fatalf("all were heard: %v", err)
		}
	})
}

func TestEnsurePGRefusals(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, _, c := startOnFakeClock(t)
		sixDaemons(t, c)
		v := create(t, c, "v", 2*block.MiB)
		if _, err := c.EnsurePG(within(t), v.ID, 0, 0); !errors.Is(err, block.Fenced) {
			t.Errorf("a volume never opened: %v", err)
		}
		open(t, c, "v", "g1")
		e := open(t, c, "v", "g1").Volume.Epoch
		for name, bad := range map[string]struct {
			id    block.VolumeID
			epoch block.VolumeEpoch
			index block.PGIndex
			kind  block.Kind
		}{
			"R3 old epoch":     {v.ID, e - 1, 0, block.Fenced},
			"epoch to come":    {v.ID, e + 1, 0, block.Invalid},
			"behind the end":   {v.ID, e, 2, block.Invalid},
			"unknown volume":   {block.VolumeID{9}, e, 0, block.NotFound},
			"no volume at all": {block.VolumeID{}, e, 0, block.NotFound},
		} {
			if _, err := c.EnsurePG(within(t), bad.id, bad.epoch, bad.index); !errors.Is(err, bad.kind) {
				t.Errorf("%s: %v", name, err)
			}
		}
		if _, err := c.PG(within(t), "v", e, 1); !errors.Is(err, block.NotFound) {
			t.Errorf("a group that is not placed: %v", err)
		}
		if _, err := c.AllPGs(within(t), "v", e-1); !errors.Is(err, block.Fenced) {
			t.Errorf("R3: a list under an old epoch: %v", err)
		}
		for _, limit := range []int{0, -1, metadata.MaxPGPage + 1} {
			if _, err := c.PGs(within(t), "v", 0, 0, limit); !errors.Is(err, block.Invalid) {
				t.Errorf("a page of %d: %v", limit, err)
			}
		}
	})
}

// TestChoicesSeeEachOther checks that a placement counts every segment that another placement has
// chosen a node for, applied or not. That holds even if the other placement ends while this one
// reads the nodes.
func TestChoicesSeeEachOther(t *testing.T) {
	var p pendingPlacements
	p.reset()
	applied := 0
	read := func() []metadata.Node { return []metadata.Node{{ID: "a", Segments: applied}} }
	choose := func(read func() []metadata.Node) (seen int, placed func()) {
		_, placed, err := p.choose(read, func(nodes []metadata.Node) ([]block.NodeID, error) {
			seen = nodes[0].Segments
			return []block.NodeID{"a"}, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return seen, placed
	}
	_, first := choose(read)
	if seen, second := choose(read); seen != 1 {
		t.Errorf("one is being placed, %d are seen", seen)
	} else {
		second()
	}
	ended := make(chan struct{})
	if seen, _ := choose(func() []metadata.Node {
		nodes := read()
		applied++
		go func() { defer close(ended); first() }()
		return nodes
	}); seen != 1 {
		t.Errorf("one was applied meanwhile, %d are seen", seen)
	}
	<-ended
}

// TestR29ThroughTheService makes the calls of an operator and a gateway for a group that drops a
// zone and takes it back. Status reports each step, and the gateway learns of it through its lease
// renewals.
func TestR29ThroughTheService(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk, _, c := startOnFakeClock(t)
		daemons := sixDaemons(t, c)
		v := create(t, c, "v", 100*block.MiB)
		open(t, c, "v", "g1")
		if _, err := c.EnsurePG(within(t), v.ID, 1, 3); err != nil {
			t.Fatal(err)
		}
		if _, err := c.ReduceGroup(within(t), "v", 3, "b"); !errors.Is(err, block.Unavailable) {
			t.Fatalf("while the volume is opened: %v", err)
		}
		if err := c.OpenDone(within(t), v.ID, 1, nil); err != nil {
			t.Fatal(err)
		}
		ref := func(m block.MembershipEpoch) metadata.ChangeRef {
			return metadata.ChangeRef{Volume: v.ID, Epoch: 1, PG: 3, Membership: m}
		}
		// told returns what status and a lease renewal report.
		reported := func() (st metadata.VolumeStatus, changing []metadata.PGMembership) {
			t.Helper()
			s, err := c.Status(within(t))
			if err != nil {
				t.Fatal(err)
			}
			r, err := c.RenewLease(within(t), metadata.LeaseReport{Volume: v.ID, Epoch: 1, Gateway: "g1"})
			if err != nil {
				t.Fatal(err)
			}
			return s.Volumes[0], r.Changing
		}
		pg, err := c.ReduceGroup(within(t), v.ID.String(), 3, "b")
		if err != nil || !pg.Reducing() || pg.Membership != 2 {
			t.Fatalf("dropping the zone: %+v, %v", pg, err)
		}
		if st, changing := reported(); len(st.Changes) != 1 || st.Changes[0].Zone != "b" || st.Changes[0].Back || len(changing) != 1 {
			t.Errorf("dropping the zone: reported %+v, %+v", st.Changes, changing)
		}
		if pg, err = c.FinishChange(within(t), ref(2)); err != nil || !pg.Reduced() || len(pg.Sets[0]) != 4 || pg.Departed != 2 {
			t.Fatalf("gone: %+v, %v", pg, err)
		}
		if st, changing := reported(); len(st.Changes)+len(changing) != 0 || st.ReducedTotal != 1 ||
			st.Reduced[0] != (metadata.ReducedPG{PG: 3, Zone: "b", Copies: 4}) {
			t.Errorf("gone: reported %+v, %+v, %+v", st.Changes, st.Reduced, changing)
		}
		clk.Advance(4 * time.Second)
		for _, d := range daemons[3:] {
			d.Beat(func(*metadata.Heartbeat) {})
		}
		if _, err := c.RestoreGroup(within(t), "v", 3); !errors.Is(err, block.Unavailable) || !strings.Contains(err.Error(), string(daemons[0].Reg.Node)) {
			t.Errorf("three nodes are down, and the group takes all copies back: %v", err)
		}
		daemons[0].Beat(func(*metadata.Heartbeat) {})
		if pg, err = c.RestoreGroup(within(t), "v", 3); err != nil || !pg.Restoring() {
			t.Fatalf("taken back: %+v, %v", pg, err)
		}
		if st, changing := reported(); st.ReducedTotal != 0 || len(st.Changes) != 1 || !st.Changes[0].Back || st.Changes[0].Hydrated || len(changing) != 1 {
			t.Errorf("taken back: reported %+v, %+v", st, changing)
		}
		if _, err := c.MarkHydrated(within(t), ref(4)); err != nil {
			t.Fatal(err)
		}
		if pg, err = c.FinishChange(within(t), ref(4)); err != nil || pg.Joint() || len(pg.Sets[0]) != 6 || pg.Departed != 0 {
			t.Fatalf("back: %+v, %v", pg, err)
		}
		if _, err := c.ReduceGroup(within(t), "w", 3, "b"); !errors.Is(err, block.NotFound) {
			t.Errorf("a volume that does not exist: %v", err)
		}
	})
}

func TestCreateSaysWhatIsMissing(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, c := startSingle(t, nil)
		s := spec("v", block.MiB)
		s.AllowUnplaceable = false
		if _, err := c.CreateVolume(within(t), s); !errors.Is(err, block.Unavailable) || !strings.Contains(err.Error(), "no nodes yet") {
			t.Fatalf("without nodes: %v", err)
		}
		for _, id := range six[:5] {
			newDaemon(t, c, id)
		}
		if _, err := c.CreateVolume(within(t), s); !errors.Is(err, block.Unavailable) || !strings.Contains(err.Error(), "zone c has 1 usable node, 2 are needed") {
			t.Fatalf("with five nodes: %v", err)
		}
		newDaemon(t, c, "c2")
		v, err := c.CreateVolume(within(t), s)
		if err != nil {
			t.Fatal(err)
		}
		s.ID = v.ID
		if _, err := c.CreateVolume(within(t), s); err != nil {
			t.Fatalf("the same request again: %v", err)
		}
		if _, err := c.CreateVolume(within(t), spec("v", block.MiB)); !errors.Is(err, block.Exists) {
			t.Fatalf("the name again: %v", err)
		}
	})
}
