package state

import (
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// The way back when the newest folder of the metadata service is lost (D8). An older
// folder does not know what was agreed since. Going on with it would show the groups that
// were placed since as zeroes, and place them again. But each segment has a card with its
// volume and its group. So what is lost is taken back from the segment daemons, all of
// them, before anything is served.

// epochsSkipped is by how much the epochs of volumes rise when a state begins anew: a lost
// leader may have given some out that no segment has heard of.
const epochsSkipped = 4096

// BeginAnew makes of the state that of a service whose other members are lost: it has no
// members, all volumes are closed, and their epochs are above all that were given out. It
// stands at index at. A member hears half of the active nodes before it leads (D8): if more are
// lost for good than that leaves, they are drained. Otherwise they stay a last resort for new
// groups, which would find no place without them if there are just enough nodes.
func (s *State) BeginAnew(at Index, lost []block.NodeID) {
	s.applied = at
	active, gone := 0, []*node(nil)
	for _, n := range s.nodes.byID {
		if n.state == metadata.NodeActive {
			active++
			if slices.Contains(lost, n.id) {
				gone = append(gone, n)
			}
		}
	}
	if 2*len(gone) > active {
		for _, n := range gone {
			n.state = metadata.NodeDraining
		}
	}
	clear(s.members)
	s.nodes.version++
	for _, v := range s.volumes.byID {
		for _, g := range v.pgs {
			for i := range g.segments {
				if slices.Contains(lost, s.byNumber[g.segments[i].node].id) {
					g.succeed(i)
					g.membership++
				}
			}
		}
		v.epoch = min(v.epoch+epochsSkipped, block.MaxVolumeEpoch-1) // the last one is left
		if v.keys != nil {
			// A backup may know later ones, and takes the highest revision for the newest (E8).
			keys := *v.keys
			keys.Revision += epochsSkipped
			v.keys = &keys
		}
		v.open, v.clean, v.unopened = metadata.Closed, false, nil
		v.gateway, v.description = "", ""
		v.version++
	}
	s.restartLedger()
}

// place is a group of a volume.
type place struct {
	volume block.VolumeID
	pg     block.PGIndex
}

// found is what the segments of a group say of it.
type found struct {
	card       *metadata.Card // the newest; nil: none has one
	from       block.NodeID   // whose card that is
	membership block.MembershipEpoch
	copies     map[block.SegmentID]block.LSN // their SCL
}

// Census is what segment daemons have listed, put together.
type Census struct {
	listings map[block.NodeID]metadata.Listing // without their copies
	lost     []block.NodeID
	groups   map[place]*found
	promised map[block.VolumeID]block.VolumeEpoch
	sizes    map[block.VolumeID]block.ByteCount
	origins  map[block.VolumeID]*metadata.Origin
	whole    map[block.VolumeID]bool // a card says that the volume has all its data (K22)
	access   map[block.VolumeID]*metadata.Access
	keys     map[block.VolumeID]*metadata.Keys // of the highest revision
	names    map[block.VolumeID]called         // on the newest card
}

// NewCensus is one to which nobody has listed anything. lost are nodes that never will.
func NewCensus(lost []block.NodeID) *Census {
	return &Census{
		listings: make(map[block.NodeID]metadata.Listing), lost: lost, groups: make(map[place]*found),
		promised: make(map[block.VolumeID]block.VolumeEpoch), sizes: make(map[block.VolumeID]block.ByteCount),
		origins: make(map[block.VolumeID]*metadata.Origin), whole: make(map[block.VolumeID]bool), access: make(map[block.VolumeID]*metadata.Access),
		keys: make(map[block.VolumeID]*metadata.Keys), names: make(map[block.VolumeID]called),
	}
}

// Add takes what a node has listed, all of it. Error kinds: Corrupt; Mismatch: it knows a
// group in another way than an earlier one.
func (c *Census) Add(l metadata.Listing) error {
	for i := range l.Copies {
		if err := c.add(l.Node, &l.Copies[i]); err != nil {
			return err
		}
	}
	l.Copies = nil
	c.listings[l.Node] = l
	return nil
}

// Nodes counts those that have listed their segments.
func (c *Census) Nodes() int { return len(c.listings) }

// Lost reports whether a node is one that never will.
func (c *Census) Lost(id block.NodeID) bool { return slices.Contains(c.lost, id) }

// Has reports whether a node has.
func (c *Census) Has(id block.NodeID) bool {
	_, listed := c.listings[id]
	return listed
}

func (c *Census) add(from block.NodeID, copied *metadata.ListedCopy) error {
	at := place{copied.Volume, copied.PG}
	f := c.groups[at]
	if f == nil {
		f = &found{copies: make(map[block.SegmentID]block.LSN)}
		c.groups[at] = f
	}
	f.copies[copied.Segment] = copied.SCL
	f.membership = max(f.membership, copied.Membership)
	c.promised[at.volume] = max(c.promised[at.volume], copied.Promised)
	if len(copied.Card) == 0 {
		return nil
	}
	card, err := metadata.OpenCard(copied.Card)
	if err != nil || card.Volume.ID != at.volume || card.Group.Index != at.pg {
		return block.Wrap(block.Corrupt, err, "node %s, segment %s of volume %s, group %v: its card is not understood", from, copied.Segment, at.volume, at.pg)
	}
	c.sizes[at.volume] = max(c.sizes[at.volume], card.Volume.Geometry.Size)
	if o := card.Volume.Origin; o != nil {
		c.origins[at.volume] = o
	}
	c.keys[at.volume] = newest(c.keys[at.volume], card.Volume.Keys)
	if name := (called{card.Volume.Name, card.Volume.Version, card.At}); c.names[at.volume].compare(name) <= 0 {
		c.names[at.volume] = name
	}
	c.whole[at.volume] = c.whole[at.volume] || !card.Volume.Origin.Needed()
	if a := card.Volume.Access; a.Last() > c.access[at.volume].Last() {
		c.access[at.volume] = a
	}
	if f.card == nil || f.card.Group.Membership < card.Group.Membership {
		f.card, f.from = &card, from
		return nil
	}
	if f.card.Group.Membership == card.Group.Membership {
		return unite(&f.card.Group, &card.Group, at, string(f.from), string(from))
	}
	return nil
}

// unite takes into a what b knows of the same configuration: who counts for data. That
// only grows as long as the sets stay. Error kind: Mismatch: they are not the same.
func unite(a, b *metadata.PGConfig, at place, who, other string) error {
	same := func(x, y metadata.Segment) bool { return x.ID == y.ID && x.Node == y.Node && x.Disk == y.Disk }
	if !slices.EqualFunc(a.Segments, b.Segments, same) {
		return block.Errorf(block.Mismatch, "volume %s, group %v was placed twice: %s and %s know different copies of it; nothing is changed: keep all disks", at.volume, at.pg, who, other)
	}
	for i := range a.Segments {
		a.Segments[i].Hydrated = a.Segments[i].Hydrated || b.Segments[i].Hydrated
	}
	return nil
}

// Awaited are the nodes that have to list their segments still, in order: those that the
// state or a card names.
func (s *State) Awaited(c *Census) []block.NodeID {
	var awaited []block.NodeID
	want := func(id block.NodeID) {
		if !c.Has(id) && !c.Lost(id) {
			awaited = append(awaited, id)
		}
	}
	for _, n := range s.nodes.byID {
		if n.state != metadata.NodeRemoved {
			want(n.id)
		}
	}
	for _, f := range c.groups {
		if f.card == nil {
			continue
		}
		for _, seg := range f.card.Group.Segments {
			if n := s.nodes.byID[seg.Node]; n == nil || n.state != metadata.NodeRemoved {
				want(seg.Node)
			}
		}
	}
	slices.Sort(awaited)
	return slices.Compact(awaited)
}
