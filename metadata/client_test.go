package metadata_test

import (
	"context"
	"errors"
	"net"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/ports"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// member is a fake metadata member whose answers the test controls.
type member struct {
	pb.UnimplementedMetadataServer
	addr string
	mu   struct {
		sync.Mutex
		calls  int
		answer func(call int) error
		page   *pb.PGsReply
		last   *pb.RegisterNodeRequest
		listed int // number of copies listed

		heading, told metadata.Heading // sent with its answers; received with the last call
	}
}

// testTimeout is the timeout for calls that are expected to fail.
const testTimeout = 100 * time.Millisecond

func newMember(t *testing.T, answer func(call int) error) *member {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return serveMember(t, l, l.Addr().String(), answer)
}

// memNetwork connects clients to members in memory, so that a test can run on synctest's clock.
type memNetwork map[string]*bufconn.Listener

func (n memNetwork) newMember(t *testing.T, addr string, answer func(call int) error) *member {
	n[addr] = bufconn.Listen(64 << 10)
	return serveMember(t, n[addr], addr, answer)
}

func (n memNetwork) dial(ctx context.Context, addr string) (net.Conn, error) {
	return n[addr].DialContext(ctx)
}

func serveMember(t *testing.T, l net.Listener, addr string, answer func(call int) error) *member {
	m := &member{addr: addr}
	m.mu.answer = answer
	g := grpc.NewServer(grpc.WaitForHandlers(true), grpc.UnaryInterceptor(m.exchange))
	pb.RegisterMetadataServer(g, m)
	done := make(chan struct{})
	go func() {
		defer close(done)
		g.Serve(l)
	}()
	t.Cleanup(func() { g.Stop(); <-done })
	return m
}

func (m *member) called() error {
	m.mu.Lock()
	m.mu.calls++
	call, answer := m.mu.calls, m.mu.answer
	m.mu.Unlock()
	return metadata.ToStatus(answer(call))
}

func (m *member) calls() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.calls
}

func (m *member) setAnswer(answer func(call int) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.answer = answer
}

// callBriefly returns the error of a call with a deadline of testTimeout. Only on synctest's clock is
// that certain to be enough for a member's answer.
func callBriefly(t *testing.T, c *metadata.Client) error {
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	_, err := c.Volumes(ctx)
	return err
}

func (m *member) ListVolumes(context.Context, *pb.ListVolumesRequest) (*pb.ListVolumesReply, error) {
	return &pb.ListVolumesReply{}, m.called()
}

func (m *member) RegisterNode(_ context.Context, r *pb.RegisterNodeRequest) (*pb.RegisterNodeReply, error) {
	m.mu.Lock()
	m.mu.last = r
	m.mu.Unlock()
	return &pb.RegisterNodeReply{Cluster: make([]byte, 16)}, m.called()
}

func (m *member) ListPGs(context.Context, *pb.ListPGsRequest) (*pb.PGsReply, error) {
	if err := m.called(); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.page, nil
}

func dial(t *testing.T, opts metadata.Options, addrs ...string) *metadata.Client {
	t.Helper()
	c, err := metadata.Dial(addrs, opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func always(err error) func(int) error { return func(int) error { return err } }

func TestClientFollowsTheLeader(t *testing.T) { synctest.Test(t, testClientFollowsTheLeader) }

func testClientFollowsTheLeader(t *testing.T) {
	network := memNetwork{}
	leader := network.newMember(t, "127.0.0.1:1", always(nil))
	follower := network.newMember(t, "127.0.0.1:2", always(&metadata.Redirect{Leader: leader.addr, Reason: "not me"}))
	c := dial(t, metadata.Options{Dialer: network.dial}, follower.addr)
	for range 3 {
		if _, err := c.Volumes(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if follower.calls() != 1 || leader.calls() != 3 {
		t.Fatalf("the follower was asked %d times, the leader %d times", follower.calls(), leader.calls())
	}
}

func TestClientFindsALiveMember(t *testing.T) {
	dead, err := ports.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	live := newMember(t, always(nil))
	if _, err := dial(t, metadata.Options{}, dead.String(), live.addr).Volumes(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// A member that accepts calls and never answers does not block the client.
func TestClientLeavesAMemberThatHangs(t *testing.T) {
	hung, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections, but never answers
	if err != nil {
		t.Fatal(err)
	}
	defer hung.Close()
	live := newMember(t, always(nil))
	if _, err := dial(t, metadata.Options{Attempt: 50 * time.Millisecond}, hung.Addr().String(), live.addr).Volumes(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// TestHungMemberIsTriedLast checks that the client avoids a hung leader. The other members elect a
// new one only once they get calls (D8), and until then they may still name the hung one.
func TestHungMemberIsTriedLast(t *testing.T) { synctest.Test(t, testHungMemberIsTriedLast) }

func testHungMemberIsTriedLast(t *testing.T) {
	const attempt = 500 * time.Millisecond
	network, over := memNetwork{}, make(chan struct{})
	opts := metadata.Options{Attempt: attempt, Dialer: network.dial}
	hung := network.newMember(t, "127.0.0.1:1", func(int) error { <-over; return nil })
	t.Cleanup(func() { close(over) })
	live := network.newMember(t, "127.0.0.1:2", func(call int) error {
		switch {
		case call < 4:
			return &metadata.Redirect{Leader: hung.addr, Reason: "does not lead"}
		case call < 8:
			return &metadata.Redirect{Reason: "there is no leader"}
		}
		return nil
	})
	c := dial(t, opts, hung.addr, live.addr)
	if _, err := c.Volumes(t.Context()); err != nil || hung.calls() != 1 {
		t.Errorf("the hung member was asked %d times; %v", hung.calls(), err)
	}
	c = dial(t, opts, hung.addr, live.addr)
	ctx, cancel := context.WithTimeout(t.Context(), attempt) // a short deadline, like that of a lease renewal
	defer cancel()
	if _, err := c.Volumes(ctx); err == nil {
		t.Error("the hung member has answered")
	}
	if _, err := c.Volumes(t.Context()); err != nil || hung.calls() != 2 {
		t.Errorf("then the hung member was asked %d times; %v", hung.calls()-1, err)
	}
}

// TestCanceledCallDoesNotMarkMemberHung checks that a member does not count as hung when the caller
// cancels a call.
func TestCanceledCallDoesNotMarkMemberHung(t *testing.T) {
	synctest.Test(t, testCanceledCallDoesNotMarkMemberHung)
}

func testCanceledCallDoesNotMarkMemberHung(t *testing.T) {
	network, asked, over := memNetwork{}, make(chan struct{}), make(chan struct{})
	leader := network.newMember(t, "127.0.0.1:1", func(call int) error {
		if call == 1 {
			close(asked)
			<-over
		}
		return nil
	})
	t.Cleanup(func() { close(over) })
	other := network.newMember(t, "127.0.0.1:2", always(&metadata.Redirect{Leader: leader.addr, Reason: "does not lead"}))
	c := dial(t, metadata.Options{Attempt: 4 * time.Second, Dialer: network.dial}, leader.addr, other.addr)
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-asked
		time.AfterFunc(1100*time.Millisecond, cancel) // longer than unresponsiveAfter
	}()
	if _, err := c.Volumes(ctx); err == nil {
		t.Error("a canceled call has an answer")
	}
	if _, err := c.Volumes(t.Context()); err != nil || other.calls() != 0 {
		t.Errorf("the leader is passed over for a call that its caller gave up: %d calls went elsewhere, %v", other.calls(), err)
	}
}

// TestClientRetriesWhatTheMemberAbandoned checks that the client retries an attempt that times out at
// the member. The member has the same deadline, and may report it before the client's own timer
// fires.
func TestClientRetriesWhatTheMemberAbandoned(t *testing.T) {
	m := newMember(t, func(call int) error {
		switch call {
		case 1:
			return &metadata.Redirect{Reason: "does not lead"}
		case 2:
			return context.DeadlineExceeded
		}
		return nil
	})
	if _, err := dial(t, metadata.Options{}, m.addr).Volumes(t.Context()); err != nil || m.calls() != 3 {
		t.Errorf("after %d calls: %v", m.calls(), err)
	}
}

func TestClientRepeatsUntilThereIsALeader(t *testing.T) {
	m := newMember(t, func(call int) error {
		if call < 5 {
			return &metadata.Redirect{Reason: "no leader yet"}
		}
		return nil
	})
	if _, err := dial(t, metadata.Options{}, m.addr).Volumes(t.Context()); err != nil || m.calls() != 5 {
		t.Fatalf("%d calls, %v", m.calls(), err)
	}
}

func TestClientGivesUpWithItsContext(t *testing.T) { synctest.Test(t, testClientGivesUpWithItsContext) }

func testClientGivesUpWithItsContext(t *testing.T) {
	network := memNetwork{}
	m := network.newMember(t, "127.0.0.1:1", always(&metadata.Redirect{Reason: "no leader yet"}))
	err := callBriefly(t, dial(t, metadata.Options{Dialer: network.dial}, m.addr))
	if !errors.Is(err, block.Unavailable) || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "no leader yet") {
		t.Fatal(err)
	}
	_, err = dial(t, metadata.Options{Timeout: 50 * time.Millisecond, Dialer: network.dial}, m.addr).Volumes(t.Context())
	if !errors.Is(err, block.Unavailable) {
		t.Fatalf("without a deadline: %v", err)
	}
}

// Two members that redirect to each other do not make the client loop without a pause.
func TestRedirectsInACircleAreBounded(t *testing.T) {
	a := newMember(t, nil)
	b := newMember(t, always(&metadata.Redirect{Leader: a.addr, Reason: "a leads"}))
	a.mu.answer = always(&metadata.Redirect{Leader: b.addr, Reason: "b leads"})
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if _, err := dial(t, metadata.Options{}, a.addr).Volumes(ctx); !errors.Is(err, block.Unavailable) {
		t.Fatal(err)
	}
	if calls := a.calls() + b.calls(); calls > 60 {
		t.Fatalf("%d calls in 300 ms", calls)
	}
}

// The client returns a refusal by the service to its caller, and does not retry.
func TestDecisionsAreNotRepeated(t *testing.T) {
	for _, k := range []block.Kind{block.NotFound, block.Held, block.Fenced, block.Unavailable, block.Mismatch} {
		m := newMember(t, always(block.Errorf(k, "no")))
		if _, err := dial(t, metadata.Options{}, m.addr).Volumes(t.Context()); !errors.Is(err, k) || m.calls() != 1 {
			t.Errorf("%v: %d calls, %v", k, m.calls(), err)
		}
	}
}

func TestClosedClient(t *testing.T) {
	c := dial(t, metadata.Options{}, "127.0.0.1:1")
	c.Close()
	c.Close()
	if _, err := c.Volumes(t.Context()); !errors.Is(err, block.Closed) {
		t.Fatal(err)
	}
}

func TestDialChecksItsAddresses(t *testing.T) {
	for _, addrs := range [][]string{nil, {"x"}, {"127.0.0.1:0"}, make([]string, 17)} {
		if _, err := metadata.Dial(addrs, metadata.Options{}); !errors.Is(err, block.Invalid) {
			t.Errorf("%q: %v", addrs, err)
		}
	}
}

// A registration that is retried after a lost reply does not count as a second start.
func TestRegistrationKeepsItsSession(t *testing.T) {
	m := newMember(t, func(call int) error {
		if call == 1 {
			return &metadata.Redirect{Reason: "lost"}
		}
		return nil
	})
	r := metadata.NodeRegistration{Node: "n", Zone: "z", Address: "h:1", Disk: block.DiskID{1}, Boot: 1, Capacity: 1, Format: 1}
	c := dial(t, metadata.Options{}, m.addr)
	var sessions []string
	for range 2 {
		if _, err := c.RegisterNode(t.Context(), r); err != nil {
			t.Fatal(err)
		}
		sessions = append(sessions, string(m.mu.last.GetSession()))
	}
	if len(sessions[0]) != 16 || sessions[0] != sessions[1] {
		t.Fatalf("sessions %q", sessions)
	}
}

func (m *member) ListCopies(_ context.Context, r *pb.ListCopiesRequest) (*pb.ListCopiesReply, error) {
	m.mu.Lock()
	m.mu.listed += len(r.GetCopies())
	m.mu.Unlock()
	return &pb.ListCopiesReply{}, m.called()
}

// TestListingsCarryLongDescriptors checks that a listing is also split by size. With large segment
// descriptors, a part with MaxListed segments would exceed the message limit.
func TestListingsCarryLongDescriptors(t *testing.T) {
	m := newMember(t, always(nil))
	l := metadata.Listing{Node: "n", Zone: "z", Disk: block.DiskID{1}, Boot: 1, Copies: make([]metadata.ListedCopy, metadata.MaxListed)}
	for i := range l.Copies {
		l.Copies[i].Card = make([]byte, 12<<10)
	}
	if err := dial(t, metadata.Options{}, m.addr).ListCopies(t.Context(), l); err != nil || m.mu.listed != len(l.Copies) {
		t.Errorf("%d of %d copies were listed, %v", m.mu.listed, len(l.Copies), err)
	}
}

func TestPagesSurviveTheWire(t *testing.T) {
	segment := func(n byte, node string) metadata.Segment {
		return metadata.Segment{
			ID: block.SegmentID{n}, Born: 3, Hydrated: n%2 == 0, Node: block.NodeID(node), Zone: block.Zone(node[:1]),
			Address: node + ":1", Disk: block.DiskID{node[1]}, Boot: block.Boot(n),
		}
	}
	one, other := segment(1, "a1"), segment(2, "b1")
	again := one
	again.ID = block.SegmentID{9}
	want := metadata.PGPage{Epoch: 7, PGs: []metadata.PGConfig{
		{Index: 1, Membership: 2, Born: 3, Segments: []metadata.Segment{one, other}, Sets: [][]int{{0}, {0, 1}}},
		{Index: 5, Membership: 1, Born: 4, Segments: []metadata.Segment{again, other}, Sets: [][]int{{0, 1}}},
	}}
	m := newMember(t, always(nil))
	m.mu.page = metadata.PGPageToPB(want)
	if n := len(m.mu.page.GetNodes()); n != 2 {
		t.Errorf("%d nodes travel, not 2", n)
	}
	c := dial(t, metadata.Options{}, m.addr)
	got, err := c.PGs(t.Context(), "v", 7, 0, 10)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, %v", got, err)
	}
	for name, spoil := range map[string]func(*pb.PGsReply){
		"a node too far":   func(r *pb.PGsReply) { r.Pgs[0].Segments[0].Node = 2 },
		"a member too far": func(r *pb.PGsReply) { r.Pgs[0].Sets[0].Members[0] = 2 },
		"a short id":       func(r *pb.PGsReply) { r.Pgs[0].Segments[0].Id = []byte{1} },
		"a short disk":     func(r *pb.PGsReply) { r.Nodes[0].Disk = []byte{1} },
	} {
		m.mu.page = metadata.PGPageToPB(want)
		spoil(m.mu.page)
		if _, err := c.PGs(t.Context(), "v", 7, 0, 10); !errors.Is(err, block.Invalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// The client reports a live member's explanation in preference to network errors from dead members.
func TestClientReportsTheLivingMember(t *testing.T) {
	dead, err := ports.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	const why = "there is no leader: more than half of the 3 members must run"
	live := newMember(t, always(&metadata.Redirect{Reason: why}))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var reasons []string
	waits := func(reason string) {
		if len(reasons) > 0 || reason == why {
			reasons = append(reasons, reason)
		}
		if len(reasons) == 4 {
			cancel()
		}
	}
	_, err = dial(t, metadata.Options{Waits: waits}, live.addr, dead.String()).Volumes(ctx)
	for _, got := range append(reasons, err.Error()) {
		if !strings.Contains(got, why) {
			t.Errorf("the caller gets %q", got)
		}
	}
}
