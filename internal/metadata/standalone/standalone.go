// Package standalone runs a metadata leader without Raft, a disk, a listener or goroutines: a command
// is committed as soon as it is proposed. The simulator and the backup's tests use it to run the
// leader's real decisions on a virtual clock.
//
// Calls about members of the metadata service, and calls that wait for time to pass, must not be made.
package standalone

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/sextantdisk/sextant/internal/backup/backuppb"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/health"
	"github.com/sextantdisk/sextant/internal/metadata/consensus"
	"github.com/sextantdisk/sextant/internal/metadata/leader"
	"github.com/sextantdisk/sextant/internal/metadata/rpc"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
)

// Leader is a metadata leader without Raft. It has the handlers of the Metadata service.
type Leader struct {
	pb.MetadataServer
	server  *rpc.Server
	leader  *leader.Leader
	member  *member
	clock   clock.Clock
	counted time.Duration // Tend has advanced the committed time up to here
}

// NewState returns the state of an empty cluster with the given id and cluster version.
func NewState(id block.ClusterID, level uint32) (*state.State, error) {
	entry, err := state.Encode(&pb.Command{Body: &pb.Command_InitCluster{InitCluster: &pb.InitCluster{Cluster: id[:], Level: level}}})
	if err != nil {
		return nil, err
	}
	st := state.New()
	return st, st.Apply(1, entry).Err
}

// New returns a leader for a cluster that is initialized in st. The leader applies its commands to
// st. It first passes each command to proposed, which may modify it.
func New(st *state.State, c clock.Clock, proposed func(*pb.Command)) *Leader {
	m := &member{cluster: st.Cluster(), proposed: proposed}
	m.fsm = consensus.NewFSM(c, func(error) { m.failed.Store(true) })
	m.fsm.Swap(func(*state.State) *state.State { return st })
	ld := leader.New(m, leader.Config{Logger: slog.New(slog.DiscardHandler), Clock: c, SparseHeartbeats: true})
	server := rpc.NewServer(m, ld)
	s := &Leader{MetadataServer: server, server: server, leader: ld, member: m, clock: c}
	s.Elect()
	return s
}

// Elect begins a new term: the leader forgets everything that was not committed.
func (s *Leader) Elect() {
	t := s.member.term.Load() + 1
	s.leader.BeginTerm(consensus.Term(t))
	s.member.term.Store(t)
	s.counted = s.clock.Elapsed()
}

// Apply commits a command that does not come through the API.
func (s *Leader) Apply(c *pb.Command) state.Result {
	r, err := s.member.Propose(context.Background(), c)
	r.Err = err
	return r.Result
}

// Oversee runs one round of the repair loop, as a leader does every second.
func (s *Leader) Oversee(ctx context.Context) { s.leader.RepairRound(ctx) }

// Report returns the status of the cluster, without conversion to the wire format.
func (s *Leader) Report() metadata.Status { return s.leader.Status() }

// SetLimits makes the leader expect shorter lists, and send them.
func (s *Leader) SetLimits(l health.Limits) { s.leader.SetLimits(l) }

// SetRandom replaces the random source for the backup's ownership tokens.
func (s *Leader) SetRandom(r io.Reader) { s.leader.SetRandom(r) }

// Tend runs one round of the time-driven work: it commits the passage of time, empties the trash,
// and calls TickBackup. The clock may have jumped by any amount.
func (s *Leader) Tend(ctx context.Context) error {
	for now := s.clock.Elapsed(); now-s.counted >= leader.TickEvery; {
		if !s.runsOut() {
			s.counted = now
			break
		}
		step := min(now-s.counted, 2*leader.TickEvery).Truncate(time.Second) // the most that one command adds
		if _, err := s.member.Propose(ctx, &pb.Command{Body: &pb.Command_Tick{Tick: &pb.Tick{Seconds: uint32(step / time.Second)}}}); err != nil {
			return err
		}
		s.counted += step
	}
	s.leader.EmptyTrash(ctx)
	return s.leader.TickBackup(ctx, false)
}

func (s *Leader) runsOut() (runs bool) {
	s.member.fsm.View(func(st *state.State) { runs = st.RunsOut() })
	return runs
}

// SetMemberClocks simulates other members whose wall clocks now read the given times. Elect forgets
// them.
func (s *Leader) SetMemberClocks(readings ...time.Time) {
	for i, t := range readings {
		s.leader.SetMemberClock(metadata.MemberID(fmt.Sprint("other-", i)), t)
	}
}

// Invoke answers a call without a network. With NewStream it makes s a grpc.ClientConnInterface,
// which metadata.Options.Conn takes.
func (s *Leader) Invoke(ctx context.Context, method string, req, reply any, _ ...grpc.CallOption) error {
	in, isRequest := req.(proto.Message)
	out, isReply := reply.(proto.Message)
	if !isRequest || !isReply {
		return status.Errorf(codes.InvalidArgument, "%s requires protobuf messages", method)
	}
	answer, err := s.handle(ctx, method, in)
	if err != nil {
		return err
	}
	proto.Reset(out)
	proto.Merge(out, answer)
	return nil
}

func (s *Leader) handle(ctx context.Context, method string, req proto.Message) (proto.Message, error) {
	var desc *grpc.ServiceDesc
	service, name := path.Split(method)
	switch service {
	case "/" + pb.Metadata_ServiceDesc.ServiceName + "/":
		desc = &pb.Metadata_ServiceDesc
	case "/" + pb.Gateways_ServiceDesc.ServiceName + "/":
		desc = &pb.Gateways_ServiceDesc
	case "/" + pb.Holds_ServiceDesc.ServiceName + "/":
		desc = &pb.Holds_ServiceDesc
	case "/" + pb.Lookups_ServiceDesc.ServiceName + "/":
		desc = &pb.Lookups_ServiceDesc
	case "/" + backuppb.Backups_ServiceDesc.ServiceName + "/":
		desc = &backuppb.Backups_ServiceDesc
	default:
		return nil, status.Errorf(codes.Unimplemented, "unknown service %s", service)
	}
	for _, m := range desc.Methods {
		if m.MethodName != name {
			continue
		}
		answer, err := m.Handler(s.server, ctx, func(into any) error {
			message, _ := into.(proto.Message) // generated handlers pass nothing else
			proto.Merge(message, req)
			return nil
		}, nil)
		message, _ := answer.(proto.Message)
		return message, metadata.ToStatus(err)
	}
	return nil, status.Errorf(codes.Unimplemented, "unknown method %s", method)
}

// NewStream fails: a standalone leader has no streaming calls.
func (s *Leader) NewStream(_ context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Errorf(codes.Unimplemented, "unknown method %s", method)
}

// member replaces the consensus: it is always the leader, and commits each command at once. It
// implements leader.Consensus and rpc.Consensus.
type member struct {
	cluster  block.ClusterID
	fsm      *consensus.FSM
	proposed func(*pb.Command)
	applying sync.Mutex // gives concurrent commands distinct indexes
	term     atomic.Uint64
	failed   atomic.Bool // a command could not be applied
}

func (m *member) Cluster() block.ClusterID { return m.cluster }
func (m *member) FSM() *consensus.FSM      { return m.fsm }

func (m *member) Serving() consensus.Term {
	if m.failed.Load() {
		return 0
	}
	return consensus.Term(m.term.Load())
}

func (m *member) Verify(context.Context) (consensus.Term, error) {
	t := m.Serving()
	if t == 0 {
		return 0, m.Redirect(consensus.NotLeader)
	}
	return t, nil
}

func (m *member) Propose(ctx context.Context, c *pb.Command) (consensus.Applied, error) {
	if _, err := m.Verify(ctx); err != nil {
		return consensus.Applied{}, err
	}
	m.fsm.Stamp(c)
	m.proposed(c)
	entry, err := state.Encode(c)
	if err != nil {
		return consensus.Applied{}, err
	}
	m.applying.Lock()
	defer m.applying.Unlock()
	r := m.fsm.ApplyNext(entry)
	return r, r.Err
}

func (m *member) Redirect(why string) error {
	return &metadata.Redirect{Reason: "the standalone leader " + why}
}

// errNoMembers is the error for any request that concerns the Raft membership.

var errNoMembers = block.Errorf(block.Invalid, "this metadata leader runs without Raft, so it has no members")

func (m *member) ID() metadata.MemberID           { return "" }
func (m *member) OtherLeader() string             { return "" }
func (m *member) Members() []metadata.Member      { return nil }
func (m *member) MostMembers() int                { return 0 }
func (m *member) Condition() metadata.Condition   { return metadata.Condition{} }
func (m *member) AppliedIndex() metadata.LogIndex { return 0 }

func (m *member) Dial(context.Context, string) (net.Conn, error)        { return nil, errNoMembers }
func (m *member) Join(context.Context, *pb.JoinRequest) error           { return errNoMembers }
func (m *member) RemoveMember(context.Context, string, *pb.Event) error { return errNoMembers }
