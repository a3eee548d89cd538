// Package raftnode runs a member of the metadata service. Nothing in it is on a volume's read or
// write path.
//
// It assembles three packages from internal/metadata: consensus replicates the state with Raft,
// leader holds the leader's memory and background work, and rpc serves the gRPC API over both.
package raftnode

import (
	"context"
	"log/slog"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/metadata/consensus"
	"github.com/sextantdisk/sextant/internal/metadata/leader"
	"github.com/sextantdisk/sextant/internal/metadata/rpc"
	"github.com/sextantdisk/sextant/internal/network"
	"github.com/sextantdisk/sextant/metadata"
)

// Config configures a member.
type Config struct {
	// ID defaults to the id in the data directory. For an empty directory, it is taken from the
	// certificate, or else generated.
	ID  metadata.MemberID
	Dir string // data directory; created if necessary
	// Listen is the HOST:PORT of the API, and RaftListen is the one for Raft's own traffic. Port 0
	// picks a free port; Raft reuses that port at the next start if it is still free. An empty
	// RaftListen means Listen's host and port 0.
	Listen, RaftListen string
	// Advertise is the host at which other processes reach this member. It defaults to the host of
	// Listen, which then must not be a wildcard.
	Advertise string
	// Bootstrap creates a one-member cluster in an empty directory. Join lists API addresses of
	// members of the cluster to join. An empty directory needs one of the two; a used directory
	// continues with the state that it has.
	//
	// With both, Join must list all members, in the same order for each. A member joins if another one
	// has a cluster. The first one creates it once all have answered that they are empty.
	Bootstrap bool
	Join      []string

	// Alone restarts Raft with this member as the only member, after the other members have lost their
	// data. It takes effect once; to take effect again, the member must first start without Alone.
	Alone bool
	// AcceptOlder, if not nil, lets the member continue alone although its data directory is empty or
	// its Raft log ends before this position. It recovers the missing metadata from all segment
	// daemons except those in Lost. If its log reaches the position, AcceptOlder has no effect.
	AcceptOlder *metadata.Position
	Lost        []block.NodeID

	// Peers authenticates this member to its peers and verifies them. Nil disables TLS.
	Peers *certs.Peers

	Logger *slog.Logger // defaults to slog.Default
	Clock  clock.Clock  // defaults to clock.Real; for liveness and leases only
	Timing Timing
	// Version is the version of the member's program, for display.
	Version string
}

// Timing holds a member's timeouts and intervals. Zero values select the defaults, given in
// parentheses.
type Timing struct {
	// Election is how long a follower waits without hearing from a leader before it starts an
	// election (1 s). A sole voter does not wait.
	Election time.Duration
	// DiskHangs is how long a write to the Raft log may take before the member stops leading and
	// serving (5 s).
	DiskHangs time.Duration
	// DownAfter is how long a node may go without a heartbeat before it counts as down
	// (metadata.DownAfter).
	DownAfter time.Duration
	// LeaseFor is the duration of a volume's lease (metadata.LeaseFor).
	LeaseFor time.Duration
	// SnapshotAfter is the number of commands after which a snapshot is taken (8192).
	SnapshotAfter int
	// SnapshotCheck is how often Raft checks whether a snapshot is due (30 s).
	SnapshotCheck time.Duration
}

// Node is a running member of the metadata service.
type Node struct {
	raft   *consensus.Node
	leader *leader.Leader
}

// Start starts a member. When it returns, the API is serving; use AwaitReady to wait for a leader.
// ctx bounds only the startup. Error kinds: Invalid; Held (a port or the directory is in use);
// Mismatch, Version, Corrupt (the directory is not this member's or is damaged, or the cluster to
// join rejects it); Unavailable (no join address answered).
func Start(ctx context.Context, cfg Config) (*Node, error) {
	return startOn(ctx, network.TCP{}, cfg)
}

func startOn(ctx context.Context, nw network.Network, cfg Config) (*Node, error) {
	t := cfg.Timing
	if t.DownAfter < 0 || t.LeaseFor < 0 {
		return nil, block.Errorf(block.Invalid, "metadata timing %+v: times must not be negative", t)
	}
	raft, err := consensus.New(consensus.Config{
		ID: cfg.ID, Dir: cfg.Dir, Listen: cfg.Listen, RaftListen: cfg.RaftListen, Advertise: cfg.Advertise,
		Bootstrap: cfg.Bootstrap, Join: cfg.Join, Alone: cfg.Alone, AcceptOlder: cfg.AcceptOlder, Lost: cfg.Lost,
		Peers: cfg.Peers, Logger: cfg.Logger, Clock: cfg.Clock, Version: cfg.Version, Network: nw,
		Timing: consensus.Timing{Election: t.Election, DiskHangs: t.DiskHangs, SnapshotAfter: t.SnapshotAfter, SnapshotCheck: t.SnapshotCheck},
	})
	if err != nil {
		return nil, err
	}
	ld := leader.New(raft, leader.Config{Logger: raft.Logger(), Clock: cfg.Clock, Peers: cfg.Peers, DownAfter: t.DownAfter, LeaseFor: t.LeaseFor})
	if err := raft.Start(ctx, ld, rpc.NewEndpoint(raft, rpc.NewServer(raft, ld))); err != nil {
		return nil, err
	}
	return &Node{raft: raft, leader: ld}, nil
}

// Addr returns the advertised HOST:PORT of the API.
func (n *Node) Addr() string { return n.raft.Addr() }

// RaftAddr returns the HOST:PORT for Raft's own traffic.
func (n *Node) RaftAddr() string { return n.raft.RaftAddr() }

// Cluster returns the id of the cluster that this member belongs to.
func (n *Node) Cluster() block.ClusterID { return n.raft.Cluster() }

// Ready returns nil if this member is the serving leader, or is a voter that knows the leader.
// Error kinds: Unavailable; any from Err.
func (n *Node) Ready() error { return n.raft.Ready() }

// CaughtUp returns nil if this member is a voter, and has had all committed entries at some time
// since it started. Error kind: Unavailable.
func (n *Node) CaughtUp() error { return n.raft.CaughtUp() }

// New reports whether this member is joining an existing cluster with an empty data directory.
func (n *Node) New() bool { return n.raft.IsNew() }

// AwaitReady waits until Ready returns nil. Error kinds: Unavailable (ctx is done); any from Err.
func (n *Node) AwaitReady(ctx context.Context) error { return n.raft.AwaitReady(ctx) }

// Failed returns a channel that is closed when the member fails. Err then returns the cause.
func (n *Node) Failed() <-chan struct{} { return n.raft.Failed() }

// Err returns the reason why the member has failed, or nil.
func (n *Node) Err() error { return n.raft.Err() }

// Close stops the member and waits for all its goroutines. It is idempotent.
//
// If the disk hangs, Close gives up after 10 seconds, and the process should then exit. The
// directory stays locked until the process exits or the disk recovers, because Raft may still write
// to it. Error kind: Unavailable (Close gave up).
func (n *Node) Close() error { return n.raft.Close() }
