package journal

import (
	"maps"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// Config is where a gateway takes the backup of a volume up.
type Config struct {
	Cluster   block.ClusterID
	Volume    block.VolumeID
	GroupSize block.ByteCount
	Epoch     block.VolumeEpoch
	Writer    pack.Writer
	// Follows is the newest pack that counts, and what it tells: the zero values, if there is
	// none. It may be of this epoch and writer, if the backup was interrupted.
	Follows   pack.Name
	Moment    pack.MomentNumber
	Time      time.Time
	Lacks     bool // that moment does not count
	Positions []pack.Position
}

// Journal is the backup's state in the gateway that has the volume.
type Journal struct {
	cfg    Config
	groups map[block.PGIndex]*group
	// unready are groups that keep moments from counting.
	unready map[block.PGIndex]bool
	changes map[block.PGIndex][]Change // since the last moment
	bytes   block.ByteCount            // of their data
	moment  pack.Moment                // the last one
	origin  *pack.Origin               // of moments to come
	lacks   string                     // why these do not count; empty: they do
	owing   bool                       // the last moment does not count
	draft   draft
	follows pack.Name
	packs   pack.Number
	// touched are groups whose position has changed since the last moment, moved those whose
	// position as of the last moment no pack has yet.
	touched, moved map[block.PGIndex]bool
}

// group is one protection group that is placed.
type group struct {
	state State
	at    block.LSN     // up to which it was taken
	whole block.LSN     // see pack.Position
	cut   pack.Position // as of the last moment
}

// State is how far the backup of a group is.
type State uint8

// The states of a group.
const (
	Unopened State = iota // its gateway has not opened it yet
	Linked                // what comes next is in the gateway's memory
	Behind                // it is not: see Next
	Ahead                 // the store has more than the cluster: all of it has to be read anew
)

// New takes up the backup of a volume.
func New(cfg Config) *Journal {
	j := &Journal{
		cfg: cfg, groups: map[block.PGIndex]*group{}, unready: map[block.PGIndex]bool{}, changes: map[block.PGIndex][]Change{},
		moment: pack.Moment{Number: cfg.Moment, Time: cfg.Time}, follows: cfg.Follows, owing: cfg.Lacks,
		touched: map[block.PGIndex]bool{}, moved: map[block.PGIndex]bool{},
	}
	if cfg.Follows.Epoch == cfg.Epoch {
		j.packs = cfg.Follows.Number
	}
	for _, p := range cfg.Positions {
		j.groups[p.Group] = &group{at: p.LSN, whole: p.Whole, cut: p}
		if p.LSN != 0 || p.Whole != 0 { // else the packs have no data of it
			j.unready[p.Group] = true
		}
	}
	return j
}

// Below says what has the blocks that the volume lacks, from the next moment on; nil: nothing has. lacks
// says why such moments do not count, if they do not.
func (j *Journal) Below(o *pack.Origin, lacks string) { j.origin, j.lacks = o, lacks }

// Placed tells of a group that exists.
func (j *Journal) Placed(g block.PGIndex) {
	if j.groups[g] == nil {
		j.groups[g] = &group{cut: pack.Position{Group: g}}
	}
	if j.groups[g].state == Unopened {
		j.unready[g] = true
	}
}

// Unplaced reports that the volume does not have a group that the packs have, and that Read has
// overwritten all of it. The group starts from its first record if it is placed later.
func (j *Journal) Unplaced(g block.PGIndex) {
	x := j.groups[g]
	x.at, x.whole = 0, 0
	j.touched[g] = true
	delete(j.unready, g)
}

// Opened tells where the gateway has found the end of a group's log: what it writes itself
// follows that record.
func (j *Journal) Opened(g block.PGIndex, end block.LSN) {
	j.Placed(g)
	x := j.groups[g]
	switch {
	case x.state != Unopened:
		return
	case x.at == end:
		x.state = Linked
	case x.at > end:
		x.state = Ahead
	default:
		x.state = Behind
	}
	j.judge(g)
}

// judge notes whether a group keeps moments from counting (K4).
func (j *Journal) judge(g block.PGIndex) {
	x := j.groups[g]
	if x.state == Linked && x.at >= x.whole || mutant.On(mutant.BehindCounts) {
		delete(j.unready, g)
		return
	}
	j.unready[g] = true
}

// State tells how far the backup of a group is, and from which record on it goes on.
func (j *Journal) State(g block.PGIndex) (State, block.LSN) {
	x := j.groups[g]
	if x == nil {
		return Unopened, 0
	}
	return x.state, x.at
}

// Unready are the groups of which there is no state as of now, rising.
func (j *Journal) Unready() []block.PGIndex { return slices.Sorted(maps.Keys(j.unready)) }

// Lost tells that the gateway's memory does not reach back to a group's position any more.
func (j *Journal) Lost(g block.PGIndex) {
	if x := j.groups[g]; x.state == Linked {
		x.state = Behind
		j.judge(g)
	}
}

// Caught tells that it does again.
func (j *Journal) Caught(g block.PGIndex) {
	if x := j.groups[g]; x.state == Behind {
		x.state = Linked
		j.judge(g)
	}
}

// Take adds the records that follow a group's position, up to another one. after is where the
// first of them links to: if that is not the position it is refused (K7). Error kind: Behind.
func (j *Journal) Take(g block.PGIndex, after, upTo block.LSN, changes []Change) error {
	x := j.groups[g]
	if after != x.at && !mutant.On(mutant.PieceUnlinked) {
		return block.Errorf(block.Behind, "group %v: the records follow %v, the backup has it up to %v", g, after, x.at)
	}
	j.add(g, changes)
	x.at = upTo
	j.touched[g] = true
	j.judge(g)
	return nil
}

// Read adds what blocks of a group had at a read-point, though the records before it were not
// taken: only from there on there is a state of the group again.
func (j *Journal) Read(g block.PGIndex, at block.LSN, changes []Change) {
	x := j.groups[g]
	x.whole = max(x.whole, at)
	j.add(g, changes)
	j.touched[g] = true
	j.judge(g)
}

// Skip tells that everything was read that has changed up to a record: it goes on from there.
func (j *Journal) Skip(g block.PGIndex, to block.LSN) {
	x := j.groups[g]
	x.at = to
	if x.state == Ahead {
		x.state = Behind
	}
	j.touched[g] = true
	j.judge(g)
}

// The memory that a change and a restore point take besides data. It counts towards K6's bound,
// which trims and idle seconds would otherwise escape.
const (
	changeBytes = 128
	momentBytes = 256
)

func (j *Journal) add(g block.PGIndex, changes []Change) {
	if len(changes) == 0 {
		return
	}
	j.changes[g] = append(j.changes[g], changes...)
	for i := range changes {
		j.bytes += changeBytes + block.ByteCount(len(changes[i].Data))
	}
}
