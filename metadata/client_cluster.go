package metadata

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// Status returns the health of the whole cluster, with advice for each problem.
func (c *ClusterCalls) Status(ctx context.Context) (Status, error) {
	reply, err := call(ctx, c.link, pb.MetadataClient.Status, &pb.StatusRequest{})
	if err != nil {
		return Status{}, err
	}
	return decode((*decoder).status, reply)
}

// Events returns the events that the metadata service has kept, oldest first.
func (c *ClusterCalls) Events(ctx context.Context) ([]Event, error) {
	reply, err := call(ctx, c.link, pb.MetadataClient.ListEvents, &pb.ListEventsRequest{})
	return sliceutil.Map(reply.GetEvents(), upgradedEventFromPB), err
}

// EventsAfter returns the events that follow the last event with the given timestamp, or all events
// if none has that timestamp.
func (c *ClusterCalls) EventsAfter(ctx context.Context, last time.Time) ([]Event, error) {
	reply, err := call(ctx, c.link, pb.MetadataClient.ListEvents, &pb.ListEventsRequest{AfterNs: timeToPB(last)})
	return EventsSince(sliceutil.Map(reply.GetEvents(), upgradedEventFromPB), last), err // an older leader returns all events
}

func upgradedEventFromPB(p *pb.Event) Event { return EventFromPB(p).Upgraded() }

// EventsSince returns the events in all that follow the last one with the given timestamp, or all
// of them if none has that timestamp.
func EventsSince(all []Event, last time.Time) []Event {
	for i, e := range slices.Backward(all) {
		if e.At.Equal(last) {
			return all[i+1:]
		}
	}
	return all
}

// ClusterInfo returns the cluster's id and members, as known to the member that answers. It works
// without a leader.
func (c *ClusterCalls) ClusterInfo(ctx context.Context) (ClusterInfo, error) {
	reply, err := call(ctx, c.link, pb.MetadataClient.ClusterInfo, &pb.ClusterInfoRequest{})
	if err != nil {
		return ClusterInfo{}, err
	}
	return decode((*decoder).clusterInfo, reply)
}

// Answers reports whether the member at address answers within the given time.
func (c *ClusterCalls) Answers(ctx context.Context, address string, within time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	conn, err := c.link.pool.at(address)
	if err != nil {
		return false
	}
	_, err = pb.NewMetadataClient(conn).ClusterInfo(ctx, &pb.ClusterInfoRequest{}, grpc.WaitForReady(true))
	return err == nil
}

// JoinRequest asks to add a member, or announces the new addresses of an existing one.
type JoinRequest struct {
	Member  Member
	Cluster block.ClusterID // as recorded in the member's data directory
	Format  uint32          // format of the member's data directory
	// Again is set if the data directory has joined the cluster before. If its member has since
	// been removed, the member is not added back.
	Again bool
	Level uint32 // newest cluster version that the member supports
	// Learns is set while the member still lacks committed Raft entries. A new member becomes a
	// voter once it calls Join with Learns unset.
	Learns bool
}

// Join makes a member a voter, or updates its addresses. A member calls it at startup. Error kinds:
// Invalid; Mismatch if the directory belongs to another cluster, or the member had a different
// directory before; Exists if there are already MaxMembers; NotFound if the member was removed;
// Version.
func (c *ClusterCalls) Join(ctx context.Context, r JoinRequest) error {
	_, err := call(ctx, c.link, pb.MetadataClient.Join, &pb.JoinRequest{
		Member: MemberToPB(r.Member), Cluster: IDToPB(r.Cluster), Format: r.Format, Again: r.Again, Level: r.Level, Learns: r.Learns,
	})
	return err
}

// RemoveMember removes a member from the metadata service. Error kinds: NotFound; Invalid if it is
// the only member.
func (c *ClusterCalls) RemoveMember(ctx context.Context, id MemberID) error {
	_, err := call(ctx, c.link, pb.MetadataClient.RemoveMember, &pb.RemoveMemberRequest{Id: string(id)})
	return err
}

// Upgrade raises the cluster version to the newest one that the leader supports, and returns it.
// Error kinds: Version if a member does not support it; Unavailable if a member does not answer.
func (c *ClusterCalls) Upgrade(ctx context.Context) (level uint32, err error) {
	reply, err := call(ctx, c.link, pb.MetadataClient.Upgrade, &pb.UpgradeRequest{})
	if errors.Is(err, block.Version) {
		info, _ := c.ClusterInfo(ctx) // if this fails, the first error is good enough
		for _, m := range info.Members {
			if m.Leader && info.Knows == 0 {
				return 0, block.Errorf(block.Version, "the metadata leader %s runs a release that predates cluster versions: upgrade it first", m.ID)
			}
		}
	}
	return reply.GetLevel(), err
}
