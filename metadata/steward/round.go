package steward

import (
	"fmt"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/placement"
	"github.com/sextantdisk/sextant/metadata/state"
)

const (
	// ordersMost bounds the orders of a round.
	ordersMost = 32
	// joiningMost bounds the copies that a node takes at a time, givingMost the groups that it
	// gives to (H11).
	joiningMost = 2
	givingMost  = 4
)

// Rules are what operators may change.
type Rules struct {
	// RepairAfter is how long a node is in trouble before its copies are made anew; 0: they are
	// only if a person says so.
	RepairAfter time.Duration
	// ReduceAfter is how long a zone is silent before groups go on without it; 0: as RepairAfter.
	ReduceAfter time.Duration
	// RepairPaused: no lost copies are made anew; MovesPaused: no others are moved.
	RepairPaused, MovesPaused bool
}

// Volume is a volume as its writer tells of it.
type Volume struct {
	metadata.Volume
	// Told: a gateway has it open, and has told which copies are complete.
	Told bool
	// Lacking are the groups with copies that are not; More: it has told of the worst only.
	Lacking map[block.PGIndex]metadata.Lack
	More    bool
	// Idle: nobody has it open, so nobody carries changes on.
	Idle bool
}

// Begin is the order to begin a change.
type Begin struct {
	Volume  metadata.Volume
	PG      metadata.PGConfig
	Leaving block.SegmentID
	To      block.NodeID
	Moves   bool // as in metadata.PGConfig
}

// Cancel is the order to take a change back.
type Cancel struct {
	Volume metadata.Volume
	PG     metadata.PGConfig
}

// Plan is what a round wants done, all of it at once.
type Plan struct {
	GiveUp, TakeBack []block.NodeID
	Cancel           []Cancel
	Begin            []Begin
	Reduce           []Reduce
	Restore          []Restore
	Rebuild          []Rebuild
	// Crowded are disks that are too full, and that neither moves nor rebuilds relieve (H30).
	Crowded []block.NodeID
	// Idle are volumes that need somebody to carry changes on, the neediest first.
	Idle []block.VolumeID
	// Waiting are others, of which a person has had groups changed: they may be needed in a moment.
	Waiting []block.VolumeID
	// Findings are about nodes that copies are to leave, or would: for people.
	Findings []metadata.Repair
	// Balance is how far that is which was asked for; Balanced: it is done.
	Balance  metadata.Balance
	Balanced bool
}

// Orders counts what the plan wants agreed.
func (p *Plan) Orders() int {
	return len(p.GiveUp) + len(p.TakeBack) + len(p.Cancel) + len(p.Begin) + len(p.Reduce) + len(p.Restore) + len(p.Rebuild)
}

// round is one look at everything.
type round struct {
	w       *Watch
	now     time.Duration
	agreed  *state.State
	groups  groups
	nodes   []metadata.Node
	byID    map[block.NodeID]*metadata.Node
	volumes []Volume
	rules   Rules
	plan    Plan

	joining, giving map[block.NodeID]int
	returning       map[block.NodeID]int    // copies that groups take back now
	leaving         map[block.NodeID]int    // changes under way that take copies off a node
	waits           map[block.NodeID]string // why others do not begin
	stuck           map[block.NodeID]string // why one of those under way does not finish
	moving          int                     // changes under way that move copies that are well
	changing        map[block.VolumeID]int  // groups that change, or are to
	wanted          map[block.VolumeID]bool // those in plan.Idle
	onDisks         *disks                  // nil: not read yet
	takers          *placement.Takers       // nil: not sorted yet
}

// Round looks at what is agreed and heard, and says what is to be done now. Nodes and volumes
// are those of the state, with what the leader has heard; See has been called with the nodes.
func (w *Watch) Round(now time.Duration, agreed *state.State, nodes []metadata.Node, volumes []Volume, rules Rules) Plan {
	r := w.look(now, agreed, nodes, volumes, rules)
	r.judgeNodes()
	r.judgeChanges()
	r.judgeZones()
	r.beginChanges()
	r.tell()
	foresee(r)
	r.makeRoom()
	r.evenOut()
	return r.plan
}

func (w *Watch) look(now time.Duration, agreed *state.State, nodes []metadata.Node, volumes []Volume, rules Rules) *round {
	r := &round{
		w: w, now: now, agreed: agreed, groups: groups{agreed, w.pause}, nodes: nodes, volumes: volumes, rules: rules,
		byID: make(map[block.NodeID]*metadata.Node, len(nodes)), joining: make(map[block.NodeID]int), giving: make(map[block.NodeID]int),
		leaving: make(map[block.NodeID]int), waits: make(map[block.NodeID]string), wanted: make(map[block.VolumeID]bool),
		changing: make(map[block.VolumeID]int), returning: make(map[block.NodeID]int), stuck: make(map[block.NodeID]string),
	}
	for i := range nodes {
		r.byID[nodes[i].ID] = &nodes[i]
	}
	return r
}

// lost reports whether the copies of a node are to be made anew.
func (r *round) lost(n *metadata.Node) bool { return n.GivenUp && r.w.of(n.ID).trouble }

// moves reports whether the copies of a node are to go elsewhere, though it is well.
func (r *round) moves(n *metadata.Node) bool {
	return n.State == metadata.NodeDraining && !r.w.of(n.ID).trouble
}

// works notes that a change of a group is under way, or begins.
func (r *round) works(pg *metadata.PGConfig, from, to block.NodeID) {
	r.leaving[from]++
	r.joining[to]++
	for _, s := range pg.Segments {
		if s.Node != to && !r.w.of(s.Node).trouble {
			r.giving[s.Node]++
		}
	}
}

// busy reports whether a node gives to as many groups as it may, anyBusy whether one of a group's does.
func (r *round) busy(id block.NodeID) bool { return r.giving[id] >= givingMost }

func (r *round) anyBusy(pg *metadata.PGConfig) bool {
	return slices.ContainsFunc(pg.Segments, func(s metadata.Segment) bool { return r.busy(s.Node) })
}

// mayChange reports whether a further group of a volume may change.
func (r *round) mayChange(v *Volume) bool { return r.changing[v.ID] < metadata.MaxChanging }

// changeable returns a group if the state machine would accept a change of it now (L9).
func (r *round) changeable(v *Volume, index block.PGIndex) (metadata.PGConfig, bool) {
	pg, placed, err := r.agreed.Group(v.ID, index)
	return pg, err == nil && placed && r.agreed.Of(v.ID).MayBeginChange(index) == nil
}

// tell adds what becomes of the nodes that copies leave.
func (r *round) tell() {
	for i := range r.nodes {
		n := &r.nodes[i]
		if n.Copies() == 0 || !r.lost(n) && n.State != metadata.NodeDraining {
			continue
		}
		f := metadata.Repair{Node: n.ID, Copies: n.Copies(), Moving: r.leaving[n.ID], Why: r.stuck[n.ID]}
		if f.Moving == 0 {
			f.Why = r.waits[n.ID]
		}
		r.plan.Findings = append(r.plan.Findings, f)
	}
}

// there reports whether all nodes of a group are well. A gateway has yet to tell of a group that was
// placed a moment ago, perhaps on some that are not.
func (r *round) there(pg *metadata.PGConfig) bool {
	return !slices.ContainsFunc(pg.Segments, func(s metadata.Segment) bool { return r.w.of(s.Node).trouble })
}

// mayStop is another node of a group that is in maintenance, so it may be stopped at any moment, or empty.
func (r *round) mayStop(pg *metadata.PGConfig, leaving block.NodeID) block.NodeID {
	i := slices.IndexFunc(pg.Segments, func(s metadata.Segment) bool {
		n := r.byID[s.Node]
		return s.Node != leaving && n != nil && n.Maintenance > 0
	})
	if i < 0 {
		return ""
	}
	return pg.Segments[i].Node
}

// maintained is why copies wait for a node.
func maintained(id block.NodeID) string {
	return fmt.Sprintf("node %s is in maintenance: copies move when that is over", id)
}

// lacks is which copies of a group are not complete, as a set of indexes into its segments;
// false: nobody has told.
func (v *Volume) lacks(pg *metadata.PGConfig) (set uint32, known bool) {
	l, listed := v.Lacking[pg.Index]
	switch {
	case !v.Told, !listed && v.More, listed && l.Membership != pg.Membership:
		return 0, false
	}
	return l.Copies, true
}
