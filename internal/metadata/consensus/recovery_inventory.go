package consensus

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
)

const (
	// inventoryPoll is how often a forced recovery checks whether the segment daemons have reported.
	inventoryPoll = 200 * time.Millisecond
	// inventoryQuiet is how long a forced recovery waits for further segment daemons after the last
	// new one has called. Running daemons call every second, and less often after failures.
	inventoryQuiet = 5 * time.Second
	// listingTimeout is how long a daemon may take from its first call until it starts to list its
	// segments. The daemon looks for a leader first.
	listingTimeout = 20 * time.Second
)

// inventory serves the API during a forced recovery of the metadata service, and collects the
// highest Raft position that callers have seen committed. If wantListings is set, it also asks
// segment daemons to list their segments. All callers are redirected until the member is the
// leader.
type inventory struct {
	pb.UnimplementedMetadataServer
	member       metadata.MemberID
	wantListings bool
	fresh        bool // the directory is empty, so the daemons determine the cluster
	mu           struct {
		sync.Mutex
		cluster    block.ClusterID // zero until a daemon has reported it
		listed     *state.Census
		parts      map[block.NodeID]*metadata.Listing // listings that are still incomplete
		pending    map[block.NodeID]pendingNode       // nodes that have called but not listed yet
		floor      metadata.Position                  // highest committed position any caller has seen
		source     string
		lastChange time.Time // time of the last new caller or finished listing
		err        error     // why the inventory has failed
	}
}

// pendingNode is a storage node that has contacted this member, but not yet listed its segments.
type pendingNode struct {
	since  time.Time
	failed string // the node's reason for not listing its segments
}

// describe returns the node's id, followed by the reason why it has not listed its segments, if
// that is known.
func (s pendingNode) describe(id block.NodeID) string {
	switch {
	case s.failed != "":
		return fmt.Sprintf("%s (%s)", id, s.failed)
	case time.Since(s.since) > listingTimeout:
		return fmt.Sprintf("%s (connected, but sent no list: upgrade it if it runs an older Sextant)", id)
	}
	return string(id)
}

func newInventory(member metadata.MemberID, cluster block.ClusterID, lists bool, lost []block.NodeID) *inventory {
	c := &inventory{member: member, wantListings: lists, fresh: cluster.IsZero()}
	c.mu.cluster, c.mu.listed, c.mu.lastChange = cluster, state.NewCensus(lost), time.Now()
	c.mu.parts, c.mu.pending = make(map[block.NodeID]*metadata.Listing), make(map[block.NodeID]pendingNode)
	return c
}

// intercept handles API calls during a forced recovery. Only ListCopies reaches its handler.
func (inv *inventory) intercept(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	_, reported, err := admit(ctx, info.FullMethod, req)
	if err != nil {
		return nil, metadata.ToStatus(err)
	}
	daemon := daemonOf(req)
	answer, err := inv.recordCall(reported, daemon)
	if _, asks := req.(*pb.ClusterInfoRequest); asks && err == nil && !answer.Cluster.IsZero() {
		// Send no gRPC header, so that other members do not take this reply as evidence of where this
		// member's Raft log ends (D8).
		return metadata.ClusterInfoToPB(metadata.ClusterInfo{
			Cluster: answer.Cluster, Format: Format,
			Members: []metadata.Member{{ID: inv.member}}, Knows: state.Version,
		}), nil
	}
	if headErr := grpc.SetHeader(ctx, answer.MD()); headErr != nil && err == nil {
		err = headErr
	}
	if _, lists := req.(*pb.ListCopiesRequest); lists && err == nil {
		reply, err := handle(ctx, req)
		return reply, metadata.ToStatus(err)
	}
	if err == nil {
		err = &metadata.Redirect{
			Reason: "metadata member " + string(inv.member) + " is in forced recovery, and is waiting for reports from the segment daemons",
		}
	}
	return nil, metadata.ToStatus(err)
}

// daemonOf returns the node whose segment daemon sent req, or "". A daemon whose directory belongs
// to no cluster yet has nothing to report and joins later, so it also yields "".
func daemonOf(req any) block.NodeID {
	switch r := req.(type) {
	case *pb.RegisterNodeRequest:
		if c, err := metadata.IDFromPB[block.ClusterID]("cluster", r.GetCluster()); err != nil || c.IsZero() {
			return ""
		}
		return block.NodeID(r.GetNode())
	case *pb.HeartbeatRequest:
		return block.NodeID(r.GetNode())
	case *pb.ListCopiesRequest:
		return block.NodeID(r.GetNode())
	}
	return ""
}

// recordCall records the Raft position that a caller reports, and returns the header for the reply.
// Error kind: Unavailable (the call comes from another cluster).
func (inv *inventory) recordCall(reported metadata.Heading, daemon block.NodeID) (metadata.Heading, error) {
	inv.mu.Lock()
	defer inv.mu.Unlock()
	if inv.mu.cluster.IsZero() && daemon != "" {
		inv.mu.cluster = reported.Cluster
	}
	if !reported.Cluster.IsZero() && !inv.mu.cluster.IsZero() && reported.Cluster != inv.mu.cluster {
		if inv.fresh && daemon != "" && inv.mu.err == nil {
			inv.mu.err = block.Errorf(block.Mismatch,
				"segment daemons of two clusters are connecting, %s and %s (node %s): "+
					"check their --metadata, then restart this member", inv.mu.cluster, reported.Cluster, daemon)
		}
		return metadata.Heading{Cluster: inv.mu.cluster}, &metadata.Redirect{
			Reason: fmt.Sprintf("metadata member %s is recovering cluster %s, not %s", inv.member, inv.mu.cluster, reported.Cluster),
		}
	}
	if inv.mu.floor.Less(reported.Position) {
		inv.mu.floor, inv.mu.source = reported.Position, "a caller"
		if daemon != "" {
			inv.mu.source = "node " + string(daemon)
		}
	}
	if daemon == "" || inv.mu.listed.Has(daemon) {
		return metadata.Heading{Cluster: inv.mu.cluster, Waits: true}, nil
	}
	if _, known := inv.mu.pending[daemon]; !known {
		inv.mu.lastChange = time.Now()
		inv.mu.pending[daemon] = pendingNode{since: inv.mu.lastChange}
	}
	return metadata.Heading{Cluster: inv.mu.cluster, Lists: inv.wantListings, Waits: true}, nil
}

// ListCopies receives one part of a node's segment listing.
func (inv *inventory) ListCopies(_ context.Context, req *pb.ListCopiesRequest) (*pb.ListCopiesReply, error) {
	l, err := metadata.ListingFromPB(req)
	if err != nil {
		return nil, err
	}
	inv.mu.Lock()
	defer inv.mu.Unlock()
	before := inv.mu.parts[l.Node]
	switch {
	case inv.mu.listed.Has(l.Node):
		return &pb.ListCopiesReply{}, nil
	case l.Failed != "":
		inv.mu.pending[l.Node] = pendingNode{failed: l.Failed}
		return &pb.ListCopiesReply{}, nil
	case l.Part > 0 && (before == nil || before.Part+1 != l.Part || before.Boot != l.Boot):
		return nil, block.Errorf(block.Unavailable, "node %s: part %d of its segment list is out of order; the list must be sent again", l.Node, l.Part)
	case l.Part > 0:
		l.Copies = append(before.Copies, l.Copies...)
	}
	if l.More {
		inv.mu.parts[l.Node] = &l
		return &pb.ListCopiesReply{}, nil
	}
	delete(inv.mu.parts, l.Node)
	delete(inv.mu.pending, l.Node)
	inv.mu.lastChange = time.Now()
	if err := inv.mu.listed.Add(l); err != nil && inv.mu.err == nil {
		inv.mu.err = err
	}
	return &pb.ListCopiesReply{}, inv.mu.err
}

// done reports whether every node named in s or in a segment's stored metadata has listed its
// segments, and no new node has appeared for a while. If not, the string tells the operator why.
func (inv *inventory) done(s *state.State) (ended bool, waits string, err error) {
	inv.mu.Lock()
	defer inv.mu.Unlock()
	if inv.mu.err != nil {
		return false, "", inv.mu.err
	}
	if !inv.wantListings {
		ended, waits = inv.enoughReportersLocked(s)
		return ended, waits, nil
	}
	var awaited []string
	for _, id := range s.Awaited(inv.mu.listed) {
		if _, called := inv.mu.pending[id]; !called {
			awaited = append(awaited, string(id))
		}
	}
	for id, why := range inv.mu.pending {
		if inv.mu.listed.Lost(id) {
			continue
		}
		awaited = append(awaited, why.describe(id))
	}
	slices.Sort(awaited)
	switch {
	case len(awaited) > 0:
		return false, fmt.Sprintf(
			"%d nodes have listed their segments, but not these: %s. Start any that are not running. "+
				"If a node's disk is permanently lost, add --lost NODE", inv.mu.listed.Nodes(), strings.Join(awaited, ", ")), nil
	case inv.mu.listed.Nodes() == 0 || inv.mu.cluster.IsZero():
		return false, "no segment daemon of the cluster has connected yet: start all of them", nil
	}
	ended, waits = inv.quietLocked()
	return ended, waits, nil
}

// enoughReportersLocked reports whether enough active segment daemons have contacted this member to
// establish how far the Raft log was committed (see voteGate), and no new one has for a while.
func (inv *inventory) enoughReportersLocked(s *state.State) (ended bool, waits string) {
	var active []*reporter
	var absent []string
	for _, n := range s.Nodes() {
		if n.State != metadata.NodeActive || inv.mu.listed.Lost(n.ID) {
			continue
		}
		_, has := inv.mu.pending[n.ID]
		active = append(active, &reporter{id: n.ID, zone: n.Zone, called: has})
		if !has {
			absent = append(absent, string(n.ID))
		}
	}
	if len(active) == 0 {
		return true, ""
	}
	if !enoughReporters(active) {
		return false, fmt.Sprintf("start the segment daemons: %s. These have not: %s. If their disks are permanently lost, add --lost NODE,...",
			reportersNeeded(len(active)-len(absent), len(active)), strings.Join(absent, ", "))
	}
	return inv.quietLocked()
}

// quietLocked reports whether no new daemon has called for a while.
func (inv *inventory) quietLocked() (ended bool, waits string) {
	return time.Since(inv.mu.lastChange) >= inventoryQuiet, "more segment daemons may be about to connect"
}
