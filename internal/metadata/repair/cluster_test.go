package repair_test

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/metadata/repair"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
)

// cluster is a committed state, together with what its leader hears from nodes and gateways.
type cluster struct {
	cutOff bool   // the gateway does not renew its lease
	level  uint32 // if not 0, the newest cluster version that the daemons support

	tb      testing.TB
	s       *state.State
	index   state.Index
	ids     uint64
	w       repair.Watch
	now     time.Duration
	down    map[block.NodeID]time.Duration // when each node went down
	failed  map[block.NodeID]bool
	flush   map[block.NodeID]time.Duration   // flush times; 0 if unknown
	pulls   map[block.NodeID]block.ByteCount // what each node has yet to fetch from its peers
	lacking map[block.PGIndex]metadata.Lack
	more    bool
	idle    bool
	old     bool // the gateway does not report on copies
	r39     bool // the gateway copies in the background
	rules   repair.Rules
	// Nodes in blocked send heartbeats but accept no connections. Nodes in full accept no more
	// data.
	blocked, full []block.NodeID
	pulled        block.ByteCount // what each node has fetched from its peers so far
	probes        int
	// other is the space that each disk uses apart from its copies. If it is not nil, a copy takes
	// each bytes.
	other  map[block.NodeID]block.ByteCount
	each   block.ByteCount
	memory int // index memory that one copy takes, in percent
}

func id(n uint64) []byte {
	b := make([]byte, 16)
	binary.BigEndian.PutUint64(b[8:], n)
	b[0] = 1
	return b
}

var volume = block.VolumeID(id(1))

// newCluster returns a cluster with an open volume, and inZone nodes in each of three zones. The
// nodes are named a1, b1, c1, a2 and so on.
func newCluster(tb testing.TB, inZone int) *cluster {
	return newClusterFor(tb, inZone, metadata.Quorum{Copies: 6, Write: 4, Read: 3})
}

// newClusterFor is like newCluster, for a volume with the given quorum.
func newClusterFor(tb testing.TB, inZone int, q metadata.Quorum) *cluster {
	return newClusterAt(tb, inZone, q, state.Version)
}

// newClusterAt is like newClusterFor, at the given cluster version.
func newClusterAt(tb testing.TB, inZone int, q metadata.Quorum, level uint32) *cluster {
	c := &cluster{
		tb: tb, s: state.New(), ids: 1000, down: map[block.NodeID]time.Duration{}, failed: map[block.NodeID]bool{}, flush: map[block.NodeID]time.Duration{},
		lacking: map[block.PGIndex]metadata.Lack{}, now: time.Hour, each: block.TiB, rules: repair.Rules{RepairAfter: 10 * time.Minute},
	}
	c.ok(&pb.Command{Body: &pb.Command_InitCluster{InitCluster: &pb.InitCluster{Cluster: id(1), Level: level}}})
	c.join(0, 3*inZone)
	c.ok(&pb.Command{Body: &pb.Command_CreateVolume{CreateVolume: &pb.CreateVolume{
		Id: volume[:], Name: "v", Size: uint64(20000 * block.MiB), PgSize: uint64(block.MiB), CreatedNs: 1,
		Copies: uint32(q.Copies), WriteQuorum: uint32(q.Write), ReadQuorum: uint32(q.Read),
	}}})
	c.ok(&pb.Command{Body: &pb.Command_OpenVolume{OpenVolume: &pb.OpenVolume{Id: volume[:], Gateway: "g"}}})
	c.ok(&pb.Command{Body: &pb.Command_OpenDone{OpenDone: &pb.OpenDone{Id: volume[:], Epoch: 1}}})
	return c
}

func name(i int) string { return fmt.Sprintf("%c%d", 'a'+i%3, 1+i/3) }

// join registers n nodes, starting at index first, each on its own machine.
func (c *cluster) join(first, n int) {
	for i := range n {
		c.register(name(first+i), "m"+name(first+i))
	}
}

func (c *cluster) register(node, machine string) {
	c.ids++
	c.ok(&pb.Command{Body: &pb.Command_RegisterNode{RegisterNode: &pb.RegisterNode{
		Node: node, Zone: node[:1], Address: fmt.Sprintf("127.0.0.%d:%d", 1+c.ids>>15, 1+c.ids&0x7fff), Disk: id(c.ids), Boot: 1, Capacity: uint64(100 * block.TiB),
		Session: id(c.ids), Level: state.Version, Machine: machine,
	}}})
}

func (c *cluster) ok(cmd *pb.Command) state.Result {
	c.tb.Helper()
	b, err := state.Encode(cmd)
	if err != nil {
		c.tb.Fatal(err)
	}
	c.index++
	r := c.s.Apply(c.index, b)
	if r.Err != nil {
		c.tb.Fatalf("%v is refused: %v", cmd, r.Err)
	}
	return r
}

// place places the next group on the given nodes.
func (c *cluster) place(nodes ...string) block.PGIndex {
	v, err := c.s.Volume("v")
	if err != nil {
		c.tb.Fatal(err)
	}
	p := &pb.PlacePG{Volume: volume[:], Epoch: 1, Pg: uint32(v.PGs)}
	for _, n := range nodes {
		p.Segments = append(p.Segments, c.newSegment(block.NodeID(n)))
	}
	return c.ok(&pb.Command{Body: &pb.Command_PlacePg{PlacePg: p}}).PG.Index
}

// fill places groups on all nodes in rotation.
func (c *cluster) fill(groups, inZone int) {
	for g := range groups {
		var on []string
		for z := range 3 {
			on = append(on, name(z+3*(2*g%inZone)), name(z+3*((2*g+1)%inZone)))
		}
		c.place(on...)
	}
}

func (c *cluster) drain(node string) {
	c.ok(&pb.Command{Body: &pb.Command_SetNodeState{SetNodeState: &pb.SetNodeState{Node: node, State: pb.NodeState_NODE_STATE_DRAINING}}})
}

func (c *cluster) fail(nodes ...block.NodeID) {
	for _, n := range nodes {
		c.down[n] = c.now
	}
}

func (c *cluster) revive(nodes ...block.NodeID) {
	for _, n := range nodes {
		delete(c.down, n)
	}
}

func (c *cluster) nodes() []metadata.Node {
	all := c.s.Nodes()
	for i := range all {
		n := &all[i]
		since, silent := c.down[n.ID]
		n.Up, n.Heard, n.Health.Flush = !silent, true, c.flush[n.ID]
		n.Level = cmp.Or(c.level, state.Version)
		n.Health.Pulls.Left, n.Health.Pulls.Leaves = c.pulls[n.ID], c.pulled
		if has(c.full, n.ID) {
			n.Health.Fullness = metadata.DiskFull
		}
		if silent {
			n.Silent = c.now - since
		}
		if c.failed[n.ID] {
			n.Health.Failed = "input/output error"
		}
		if c.other != nil {
			n.Used = c.other[n.ID] + block.ByteCount(n.Segments)*c.each
			n.Live = n.Used
			n.Health.IndexLimit, n.Health.IndexBytes = 100*block.GiB, block.ByteCount(c.on(n.ID)*c.memory)*block.GiB
			if n.Health.IndexBytes >= 75*block.GiB {
				n.Health.Fullness = metadata.NoNewSegments
			}
		}
	}
	return all
}

// lose updates the gateway's report of incomplete copies, such as those on nodes that are down.
func (c *cluster) lose() {
	clear(c.lacking)
	page, err := c.s.Groups(volume, 0, 20000)
	if err != nil {
		c.tb.Fatal(err)
	}
	for _, pg := range page.PGs {
		l := metadata.Lack{Membership: pg.Membership}
		for i, s := range pg.Segments {
			if _, silent := c.down[s.Node]; silent || c.failed[s.Node] || has(c.blocked, s.Node) || has(c.full, s.Node) || !s.Hydrated {
				l.Copies |= 1 << i
			}
			if c.r39 && s.Hydrated && has(c.full, s.Node) {
				l.Intact |= 1 << i
			}
			if !s.Hydrated {
				l.Ready |= 1 << i // there is no sync point yet (R39)
			}
		}
		if l.Copies != 0 {
			c.lacking[pg.Index] = l
		}
	}
}

func (c *cluster) plan() repair.Plan {
	nodes := c.nodes()
	c.w.See(c.now, nodes)
	v, err := c.s.Volume("v")
	if err != nil {
		c.tb.Fatal(err)
	}
	if holds := block.ByteCount(v.PGs) * c.each; c.other != nil {
		v.Used = &holds
	}
	v.Leased = !c.idle && !c.cutOff
	told := v.Leased && !c.old
	var others []repair.Volume
	if detached, err := c.s.Volume("detached"); err == nil {
		others = append(others, repair.Volume{Volume: detached, Idle: true})
	}
	return c.w.Round(c.now, c.s, nodes, append(others, repair.Volume{
		Volume: v, Told: told, CopiesInBackground: told && c.r39, Lacking: c.lacking, More: c.more, Idle: c.idle,
	}), c.rules)
}

// round makes a plan and commits its orders, as the leader does.
func (c *cluster) round() repair.Plan {
	c.tb.Helper()
	p := c.plan()
	returns := len(slices.DeleteFunc(slices.Clone(p.Restore), func(o repair.Restore) bool { return o.PG.Forced || len(o.Add) > 0 }))
	if p.Orders()-len(p.Reduce)-returns > 32 || max(len(p.Reduce), returns) > 512 {
		c.tb.Fatalf("%d orders in a round", p.Orders())
	}
	if len(p.GiveUp) > 0 {
		c.ok(declaredLost(false, p.GiveUp))
	}
	if len(p.TakeBack) > 0 {
		c.ok(declaredLost(true, p.TakeBack))
	}
	for _, o := range p.Cancel {
		c.ok(&pb.Command{Body: &pb.Command_CancelChange{CancelChange: &pb.CancelChange{Group: c.about(&o.PG), Own: true}}})
	}
	for _, o := range p.Reduce {
		c.ok(&pb.Command{Body: &pb.Command_BeginReduce{BeginReduce: &pb.BeginReduce{Group: c.about(&o.PG), Zone: string(o.Zone), Own: true}}})
	}
	for _, o := range p.Restore {
		c.ok(o.Command(c.about(&o.PG), c.newSegment))
	}
	for _, o := range p.Begin {
		c.change(&o.PG, o.Leaving, o.To, true, o.Moves)
	}
	return p
}

func (c *cluster) newSegment(on block.NodeID) *pb.PlacedSegment {
	c.ids++
	return &pb.PlacedSegment{Id: id(c.ids), Node: string(on)}
}

func declaredLost(back bool, nodes []block.NodeID) *pb.Command {
	g := &pb.GiveUpNodes{Back: back}
	for _, n := range nodes {
		g.Nodes = append(g.Nodes, string(n))
	}
	return &pb.Command{Body: &pb.Command_GiveUpNodes{GiveUpNodes: g}}
}

func (c *cluster) about(pg *metadata.PGConfig) *pb.GroupChange {
	v, _ := c.s.Volume("v")
	return &pb.GroupChange{Volume: volume[:], Epoch: uint32(v.Epoch), Pg: uint32(pg.Index), Membership: uint32(pg.Membership)}
}

func (c *cluster) begin(pg *metadata.PGConfig, leaving block.SegmentID, to block.NodeID, own bool) {
	c.tb.Helper()
	c.change(pg, leaving, to, own, false)
}

func (c *cluster) change(pg *metadata.PGConfig, leaving block.SegmentID, to block.NodeID, own, moves bool) {
	c.tb.Helper()
	c.ok(&pb.Command{Body: &pb.Command_BeginReplace{BeginReplace: &pb.BeginReplace{
		Group: c.about(pg), Leaving: leaving[:], Joining: c.newSegment(to), Own: own, Moves: moves,
	}}})
}

func (c *cluster) group(i block.PGIndex) *metadata.PGConfig {
	c.tb.Helper()
	pg, placed, err := c.s.Group(volume, i)
	if err != nil || !placed {
		c.tb.Fatalf("group %d: %v %v", i, placed, err)
	}
	return &pg
}

// finish acts as the gateway, and finishes all changes.
func (c *cluster) finish() {
	c.tb.Helper()
	for _, pg := range c.s.Of(volume).ChangingGroups() {
		c.ok(&pb.Command{Body: &pb.Command_MarkHydrated{MarkHydrated: &pb.MarkHydrated{Group: c.about(&pg)}}})
		c.ok(&pb.Command{Body: &pb.Command_FinishChange{FinishChange: &pb.FinishChange{Group: c.about(&pg)}}})
	}
	c.dropAll()
}

// dropAll makes the nodes that are up drop the copies that have left their groups.
func (c *cluster) dropAll() {
	c.tb.Helper()
	for _, n := range c.nodes() {
		if gone := c.s.Doomed(n.ID, 1000); n.Up && len(gone) > 0 {
			c.ok(&pb.Command{Body: &pb.Command_ForgetSegments{ForgetSegments: &pb.ForgetSegments{Node: string(n.ID), Segments: metadata.SegmentRefsToPB(gone)}}})
		}
	}
}

// probe makes one daemon in each zone probe the nodes that it is asked about.
func (c *cluster) probe() {
	for _, zone := range []block.Zone{"a", "b", "c"} {
		var report metadata.Reached
		for _, id := range c.w.AskDaemon(zone) {
			c.probes++
			if _, silent := c.down[id]; silent || has(c.blocked, id) {
				report.Missed = append(report.Missed, id)
			} else {
				report.Reached = append(report.Reached, id)
			}
		}
		c.w.Hear(c.now, report)
	}
}

// pass advances time, with one round and one set of probes every second.
func (c *cluster) pass(d time.Duration, each func(repair.Plan)) {
	c.tb.Helper()
	for end := c.now + d; c.now < end; c.now += time.Second {
		c.lose()
		p := c.round()
		c.probe()
		if each != nil {
			each(p)
		}
	}
}

// on counts the live copies on a node.
func (c *cluster) on(node block.NodeID) (count int) {
	c.tb.Helper()
	n, err := c.s.Node(node)
	if err != nil {
		c.tb.Fatal(err)
	}
	return n.Segments - n.Departed
}

func has(nodes []block.NodeID, id block.NodeID) bool { return slices.Contains(nodes, id) }
