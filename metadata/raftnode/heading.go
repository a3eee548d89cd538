package raftnode

import (
	"context"

	"google.golang.org/grpc"
	grpcmd "google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/access"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// intercept is this member's side of rule D7: it reads what each caller has seen,
// and tells where this member is. Callers of before say nothing.
func (n *Node) intercept(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	var reply any
	told, err := admit(ctx, info.FullMethod, req)
	if err == nil {
		reply, err = n.answer(ctx, told, req, handle)
	}
	_, asked := req.(*pb.ClusterInfoRequest)
	if headErr := grpc.SetHeader(ctx, n.heading(asked).MD()); headErr != nil && err == nil {
		err = headErr
	}
	if err != nil {
		return nil, metadata.ToStatus(err)
	}
	return reply, nil
}

// admit lets a call in that its caller may make (C6, C7), with what he tells of the log. Whose word counts for
// nothing has told of no position.
func admit(ctx context.Context, method string, req any) (told metadata.Heading, err error) {
	who, err := access.Admit(ctx, method, req)
	md, _ := grpcmd.FromIncomingContext(ctx)
	if told = metadata.HeadingOf(md); !access.Believed(who) {
		told.Position = metadata.Position{}
	}
	return told, err
}

// interceptStream is intercept for streams: relayed connections, and what tools ask the port.
func (n *Node) interceptStream(service any, s grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	if _, err := access.Admit(s.Context(), info.FullMethod, nil); err != nil {
		return metadata.ToStatus(err)
	}
	return handle(service, s)
}

func (n *Node) answer(ctx context.Context, h metadata.Heading, req any, handle grpc.UnaryHandler) (any, error) {
	if !h.Cluster.IsZero() && h.Cluster != n.id.cluster {
		return nil, &metadata.Redirect{Reason: "metadata member " + string(n.cfg.ID) + " belongs to cluster " + n.id.cluster.String() + ", not to " + h.Cluster.String()}
	}
	from := "a caller"
	if p, ok := peer.FromContext(ctx); ok {
		from = p.Addr.String()
	}
	n.door.hear(h.Position, diskOf(req), from)
	for _, seen := range []metadata.Position{n.door.highest(), h.Position} {
		if err := n.checkHistory(ctx, seen); err != nil {
			return nil, err
		}
	}
	return handle(ctx, req)
}

// diskOf is the disk of the segment daemon that sends a request, or zero.
func diskOf(req any) (d block.DiskID) {
	switch r := req.(type) {
	case *pb.RegisterNodeRequest:
		d, _ = metadata.IDFromPB[block.DiskID]("disk", r.GetDisk()) // what is wrong is refused later
	case *pb.HeartbeatRequest:
		d, _ = metadata.IDFromPB[block.DiskID]("disk", r.GetDisk())
	}
	return d
}

// heading is what this member tells with each answer. Only who serves as leader
// knows a position that is agreed; the end of the log is for members that ask.
func (n *Node) heading(end bool) metadata.Heading {
	h := metadata.Heading{Cluster: n.id.cluster}
	if term := n.lead.agreedTerm(); term != 0 {
		h.Position = metadata.Position{Term: metadata.LogTerm(term), Index: metadata.LogIndex(n.raft.CommitIndex())}
	} else if _, leader := n.raft.LeaderWithID(); leader == "" {
		h.Waits = n.door.shut(n.end()) != ""
	}
	if end {
		h.End = n.end()
	}
	return h
}

// checkHistory ends this member if it leads, and lacks what somebody has seen agreed.
// All that was agreed in its own term or before is in the log of a leader, so a higher
// index proves that it has lost history. A higher term may be that of a leader elected
// since; but not if a majority still follows this one.
func (n *Node) checkHistory(ctx context.Context, seen metadata.Position) error {
	term := n.lead.agreedTerm()
	switch {
	case term == 0:
		return nil // who does not lead decides nothing
	case seen.Term > metadata.LogTerm(term):
		if err := n.followed(ctx, term); err != nil {
			return err
		}
	case seen.Index <= metadata.LogIndex(n.raft.CommitIndex()):
		return nil
	}
	n.fail(n.notes.outdo(seen))
	return n.redirect("lacks what was agreed up to " + seen.String())
}
