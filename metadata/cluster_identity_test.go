package metadata_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	grpcmd "google.golang.org/grpc/metadata"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

func TestPositionsAreOrderedByTermThenIndex(t *testing.T) {
	order := []metadata.Position{{}, {Term: 1, Index: 90}, {Term: 2, Index: 3}, {Term: 2, Index: 17}, {Term: 10, Index: 1}}
	for i, p := range order {
		for j, q := range order {
			if p.Less(q) != (i < j) {
				t.Errorf("%v before %v: %v", p, q, p.Less(q))
			}
		}
		if got, err := metadata.ParsePosition(p.String()); err != nil || got != p {
			t.Errorf("%v is read as %v, %v", p, got, err)
		}
	}
	sealed := at(4, 17).Sealed()
	if p, err := metadata.OpenPosition(sealed); err != nil || p != at(4, 17) {
		t.Errorf("%q is read as %v, %v", sealed, p, err)
	}
	for i := range sealed {
		damaged := []byte(sealed)
		damaged[i] ^= 1
		if p, err := metadata.OpenPosition(string(damaged)); !errors.Is(err, block.Corrupt) {
			t.Errorf("%q is read as %v, %v", damaged, p, err)
		}
	}
	for _, bad := range []string{"", "4", "4.", ".17", "4.17 ", "4.-1", "4.17x", "04.17", "99999999999999999999.1"} {
		if p, err := metadata.ParsePosition(bad); !errors.Is(err, block.Invalid) {
			t.Errorf("%q is read as %v, %v", bad, p, err)
		}
	}
}

// heading makes the member answer with the given headers, as members of this version do. It returns
// a function that returns the heading of the last call.
func (m *member) heading(h metadata.Heading) (told func() metadata.Heading) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.heading = h
	return func() metadata.Heading {
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.mu.told
	}
}

// exchange implements the member's side of the headers.
func (m *member) exchange(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	md, _ := grpcmd.FromIncomingContext(ctx)
	m.mu.Lock()
	m.mu.told = metadata.HeadingOf(md)
	h := m.mu.heading
	m.mu.Unlock()
	if h != (metadata.Heading{}) {
		if err := grpc.SetHeader(ctx, h.MD()); err != nil {
			return nil, err
		}
	}
	return handle(ctx, req)
}

func at(term metadata.LogTerm, index metadata.LogIndex) metadata.Position {
	return metadata.Position{Term: term, Index: index}
}

var ours, theirs = block.ClusterID{1}, block.ClusterID{2}

// D7: a client remembers the highest position that it has received, including with errors, and
// sends it with its next call.
func TestD7ClientRemembersTheHighestPosition(t *testing.T) {
	m := newMember(t, always(nil))
	c := dial(t, metadata.Options{}, m.addr)
	steps := []struct{ says, then metadata.Position }{
		{at(2, 5), at(2, 5)}, {at(2, 4), at(2, 5)}, {at(3, 1), at(3, 1)}, {at(2, 9), at(3, 1)}, {at(0, 0), at(3, 1)},
	}
	for _, step := range steps {
		m.mu.answer = always(block.Errorf(block.NotFound, "no"))
		before, known := c.Seen()
		told := m.heading(metadata.Heading{Cluster: ours, Position: step.says})
		if _, err := c.Volumes(t.Context()); !errors.Is(err, block.NotFound) {
			t.Fatal(err)
		}
		if cluster, p := c.Seen(); cluster != ours || p != step.then {
			t.Errorf("reported %v: seen %v of %v, not %v", step.says, p, cluster, step.then)
		}
		if got := told(); got.Cluster != before || got.Position != known {
			t.Errorf("it sent %v, but had seen %v", got, known)
		}
	}
	c.SetSeen(theirs, at(9, 9))
	c.SetSeen(ours, at(2, 9))
	if cluster, p := c.Seen(); cluster != ours || p != at(3, 1) {
		t.Errorf("set to another cluster or lower: %v of %v", p, cluster)
	}
	c.SetSeen(ours, at(4, 1))
	if _, p := c.Seen(); p != at(4, 1) {
		t.Errorf("set higher: %v", p)
	}
}

// D7: the client ignores any answer from a member of another cluster, and moves on to the members
// of its own.
func TestD7OtherClustersAreIgnored(t *testing.T) { synctest.Test(t, testD7OtherClustersAreIgnored) }

func testD7OtherClustersAreIgnored(t *testing.T) {
	network := memNetwork{}
	stranger := network.newMember(t, "127.0.0.1:1", always(block.Errorf(block.NotFound, "volume v was deleted")))
	own := network.newMember(t, "127.0.0.1:2", always(nil))
	stranger.heading(metadata.Heading{Cluster: theirs, Position: at(9, 9)})
	own.heading(metadata.Heading{Cluster: ours, Position: at(1, 1)})
	c := dial(t, metadata.Options{Dialer: network.dial}, stranger.addr, own.addr)
	c.SetSeen(ours, at(1, 1))
	for range 3 {
		if _, err := c.Volumes(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if _, p := c.Seen(); stranger.calls() != 1 || own.calls() != 3 || p != at(1, 1) {
		t.Fatalf("the stranger was asked %d times, our member %d times, seen %v", stranger.calls(), own.calls(), p)
	}
	// A member of its own cluster has answered before, so the outage may be temporary.
	alone := network.newMember(t, "127.0.0.1:3", always(nil))
	alone.heading(metadata.Heading{Cluster: ours})
	c = dial(t, metadata.Options{Timeout: testTimeout, Dialer: network.dial}, alone.addr)
	if _, err := c.Volumes(t.Context()); err != nil {
		t.Fatal(err)
	}
	alone.heading(metadata.Heading{Cluster: theirs})
	if _, err := c.Volumes(t.Context()); !errors.Is(err, block.Unavailable) {
		t.Fatalf("another cluster at the address of ours: %v", err)
	}
}

// A client that finds another cluster at every address, and has never met its own, was started with
// the wrong addresses.
func TestD7OnlyOtherClustersAnswer(t *testing.T) {
	a := newMember(t, always(nil))
	a.heading(metadata.Heading{Cluster: theirs})
	c := dial(t, metadata.Options{}, a.addr)
	c.SetSeen(ours, at(1, 1))
	_, err := c.RegisterNode(t.Context(), metadata.NodeRegistration{Node: "n", Zone: "z", Address: "h:1", Disk: block.DiskID{1}, Boot: 1, Capacity: 1, Format: 1})
	if !errors.Is(err, block.Mismatch) || !strings.Contains(err.Error(), a.addr+" belongs to cluster "+theirs.String()) {
		t.Fatal(err)
	}
}

// D8: segment daemons send their listings to a member that is recovering lost metadata only if no
// leader has answered for a while.
func TestD8NothingIsListedWhileThereIsALeader(t *testing.T) {
	synctest.Test(t, testD8NothingIsListedWhileThereIsALeader)
}

func testD8NothingIsListedWhileThereIsALeader(t *testing.T) {
	network := memNetwork{}
	opts := metadata.Options{Dialer: network.dial}
	m := network.newMember(t, "127.0.0.1:1", always(&metadata.Redirect{Reason: "is recovering"}))
	ask := func(c *metadata.Client) {
		t.Helper()
		if callBriefly(t, c) == nil {
			t.Error("a recovering member has answered")
		}
	}
	fresh, served := dial(t, opts, m.addr), dial(t, opts, m.addr)
	ask(fresh)
	if fresh.WantsLists() {
		t.Error("no member has asked for lists")
	}
	m.heading(metadata.Heading{Cluster: ours, Lists: true})
	ask(fresh)
	if !fresh.WantsLists() {
		t.Error("a member has asked for lists")
	}
	m.setAnswer(always(nil))
	if _, err := served.Volumes(t.Context()); err != nil {
		t.Fatal(err)
	}
	m.setAnswer(always(&metadata.Redirect{Reason: "is recovering"}))
	ask(served)
	if served.WantsLists() {
		t.Error("a leader has just answered")
	}
}
