package metadata

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// PGPageToPB converts a page to its wire form. Each node is sent once, however many segments it
// has, so a page of 512 groups takes about 75 KB.
func PGPageToPB(page PGPage) *pb.PGsReply {
	reply := &pb.PGsReply{Epoch: uint32(page.Epoch), Next: uint32(page.Next), More: page.More}
	numbers := make(map[block.NodeID]uint32)
	number := func(s Segment) uint32 {
		n, known := numbers[s.Node]
		if !known {
			n = uint32(len(reply.Nodes))
			numbers[s.Node] = n
			reply.Nodes = append(reply.Nodes, &pb.NodeRef{
				Node: string(s.Node), Zone: string(s.Zone), Address: s.Address, Disk: IDToPB(s.Disk), Boot: uint64(s.Boot),
			})
		}
		return n
	}
	for _, pg := range page.PGs {
		out := &pb.PG{Index: uint32(pg.Index), Membership: uint32(pg.Membership), Born: uint32(pg.Born), Departed: uint32(pg.Departed),
			Reached: uint64(pg.Reached), GivenUp: uint32(pg.GivenUp)}
		for _, s := range pg.Segments {
			out.Segments = append(out.Segments, &pb.Segment{Id: IDToPB(s.ID), Node: number(s), Born: uint32(s.Born), Hydrated: s.Hydrated, Doubted: s.Doubted})
		}
		for _, set := range pg.Sets {
			out.Sets = append(out.Sets, &pb.QuorumSet{Members: sliceutil.Map(set, func(i int) uint32 { return uint32(i) })})
		}
		reply.Pgs = append(reply.Pgs, out)
	}
	return reply
}

func pgPageFromPB(p *pb.PGsReply) (page PGPage, err error) {
	page = PGPage{Epoch: block.VolumeEpoch(p.GetEpoch()), Next: block.PGIndex(p.GetNext()), More: p.GetMore()}
	nodes := make([]Segment, len(p.GetNodes()))
	for i, n := range p.GetNodes() {
		nodes[i] = Segment{Node: block.NodeID(n.GetNode()), Zone: block.Zone(n.GetZone()), Address: n.GetAddress(), Boot: block.Boot(n.GetBoot())}
		if nodes[i].Disk, err = IDFromPB[block.DiskID]("disk", n.GetDisk()); err != nil {
			return page, err
		}
	}
	page.PGs, err = mapErr(p.GetPgs(), func(p *pb.PG) (PGConfig, error) { return pgFromPB(p, nodes) })
	return page, err
}

func pgFromPB(p *pb.PG, nodes []Segment) (PGConfig, error) {
	pg := PGConfig{
		Index: block.PGIndex(p.GetIndex()), Membership: block.MembershipEpoch(p.GetMembership()), Born: block.VolumeEpoch(p.GetBorn()),
		Departed: int(p.GetDeparted()), Reached: block.LSN(p.GetReached()), GivenUp: block.VolumeEpoch(p.GetGivenUp()),
		Segments: make([]Segment, len(p.GetSegments())),
	}
	for i, s := range p.GetSegments() {
		if int(s.GetNode()) >= len(nodes) {
			return pg, block.Errorf(block.Invalid, "group %v refers to node number %d, but the message lists only %d nodes", pg.Index, s.GetNode(), len(nodes))
		}
		seg := nodes[s.GetNode()]
		seg.Born, seg.Hydrated, seg.Doubted = block.VolumeEpoch(s.GetBorn()), s.GetHydrated(), s.GetDoubted()
		var err error
		if seg.ID, err = IDFromPB[block.SegmentID]("segment", s.GetId()); err != nil {
			return pg, err
		}
		pg.Segments[i] = seg
	}
	for _, set := range p.GetSets() {
		members := make([]int, len(set.GetMembers()))
		for i, m := range set.GetMembers() {
			if int(m) >= len(pg.Segments) {
				return pg, block.Errorf(block.Invalid, "the quorum of group %v refers to copy number %d, but the group has only %d copies", pg.Index, m, len(pg.Segments))
			}
			members[i] = int(m)
		}
		pg.Sets = append(pg.Sets, members)
	}
	return pg, nil
}

// MembershipToPB converts a group and its membership epoch to their wire form.
func MembershipToPB(m PGMembership) *pb.PGMembership {
	return &pb.PGMembership{Pg: uint32(m.PG), Membership: uint32(m.Membership)}
}

func membershipFromPB(p *pb.PGMembership) PGMembership {
	return PGMembership{PG: block.PGIndex(p.GetPg()), Membership: block.MembershipEpoch(p.GetMembership())}
}

func changeRefToPB(r ChangeRef) *pb.ChangeRequest {
	return &pb.ChangeRequest{Volume: IDToPB(r.Volume), Epoch: uint32(r.Epoch), Pg: uint32(r.PG), Membership: uint32(r.Membership)}
}

func changeToPB(c PGChange) *pb.PGChange {
	return &pb.PGChange{
		Pg: uint32(c.PG), Leaving: IDToPB(c.Leaving), LeavingNode: string(c.LeavingNode),
		Joining: IDToPB(c.Joining), JoiningNode: string(c.JoiningNode), Hydrated: c.Hydrated,
		Zone: string(c.Zone), Back: c.Back,
	}
}

func reducedToPB(r ReducedPG) *pb.ReducedPG {
	return &pb.ReducedPG{Pg: uint32(r.PG), Zone: string(r.Zone), Copies: uint32(r.Copies), Own: r.Own}
}

func reducedFromPB(p *pb.ReducedPG) ReducedPG {
	return ReducedPG{PG: block.PGIndex(p.GetPg()), Zone: block.Zone(p.GetZone()), Copies: int(p.GetCopies()), Own: p.GetOwn()}
}

func changeFromPB(p *pb.PGChange) (c PGChange, err error) {
	c = PGChange{
		PG: block.PGIndex(p.GetPg()), LeavingNode: block.NodeID(p.GetLeavingNode()),
		JoiningNode: block.NodeID(p.GetJoiningNode()), Hydrated: p.GetHydrated(),
		Zone: block.Zone(p.GetZone()), Back: p.GetBack(),
	}
	if c.Leaving, err = IDFromPB[block.SegmentID]("segment", p.GetLeaving()); err != nil {
		return c, err
	}
	c.Joining, err = IDFromPB[block.SegmentID]("segment", p.GetJoining())
	return c, err
}

// The functions below convert the reports of incomplete copies and of node reachability.

func lackingToPB(l *Lacking) *pb.LackingCopies {
	if l == nil {
		return nil
	}
	out := &pb.LackingCopies{More: l.More}
	for _, g := range l.Groups {
		out.Pgs, out.Memberships, out.Copies = append(out.Pgs, uint32(g.PG)), append(out.Memberships, uint32(g.Membership)), append(out.Copies, g.Copies)
		out.Opening = append(out.Opening, g.Opening)
	}
	return out
}

func lackingFromPB(p *pb.LackingCopies) (*Lacking, error) {
	if p == nil {
		return nil, nil //nolint:nilnil // nothing was told
	}
	n := len(p.GetPgs())
	if n > MaxLacking || len(p.GetMemberships()) != n || len(p.GetCopies()) != n {
		return nil, block.Errorf(block.Invalid, "a gateway reports %d degraded groups, %d epochs and %d sets of copies: the counts must be equal, and at most %d",
			n, len(p.GetMemberships()), len(p.GetCopies()), MaxLacking)
	}
	l := &Lacking{More: p.GetMore()}
	for i, g := range p.GetPgs() {
		lack := Lack{Membership: block.MembershipEpoch(p.GetMemberships()[i]), Copies: p.GetCopies()[i]}
		lack.Opening = i < len(p.GetOpening()) && p.GetOpening()[i]
		l.Groups = append(l.Groups, GroupLack{block.PGIndex(g), lack})
	}
	return l, nil
}

func nodeID(s string) block.NodeID { return block.NodeID(s) }

func nodeName(id block.NodeID) string { return string(id) }

func reachedToPB(r Reached) *pb.Reached {
	if len(r.Reached)+len(r.Missed) == 0 {
		return nil
	}
	return &pb.Reached{Reached: sliceutil.Map(r.Reached, nodeName), Missed: sliceutil.Map(r.Missed, nodeName)}
}

func reachedFromPB(p *pb.Reached) (r Reached, err error) {
	if n := len(p.GetReached()) + len(p.GetMissed()); n > MaxAsked {
		return r, block.Errorf(block.Invalid, "a reachability report lists %d nodes, more than the limit of %d", n, MaxAsked)
	}
	return Reached{Reached: sliceutil.Map(p.GetReached(), nodeID), Missed: sliceutil.Map(p.GetMissed(), nodeID)}, nil
}

// AskToPB converts the nodes that a daemon is asked to probe for reachability to their wire form.
func AskToPB(nodes []NodeAt) []*pb.NodeRef {
	return sliceutil.Map(nodes, func(n NodeAt) *pb.NodeRef {
		return &pb.NodeRef{Node: string(n.Node), Disk: IDToPB(n.Disk), Address: n.Address}
	})
}

func askFromPB(nodes []*pb.NodeRef) ([]NodeAt, error) {
	return mapErr(nodes, func(p *pb.NodeRef) (NodeAt, error) {
		disk, err := IDFromPB[block.DiskID]("disk", p.GetDisk())
		return NodeAt{Node: block.NodeID(p.GetNode()), Disk: disk, Address: p.GetAddress()}, err
	})
}
