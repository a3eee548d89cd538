package consensus

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/sextantdisk/sextant/internal/metadata/metadatatest"
	"github.com/sextantdisk/sextant/internal/network"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
)

// Short names for the shared test helpers.
var (
	virtual     = metadatatest.Virtual
	networkOf   = metadatatest.Network
	within      = metadatatest.Context
	logger      = metadatatest.Logger
	client      = metadatatest.Client
	newDaemon   = metadatatest.NewDaemon
	six         = metadatatest.SixNodes
	sixDaemons  = metadatatest.SixDaemons
	spec        = metadatatest.Spec
	create      = metadatatest.Create
	open        = metadatatest.Open
	freeAddress = metadatatest.FreeAddress
	certified   = metadatatest.ClientWithCerts
)

const patience = metadatatest.Patience

type daemon = metadatatest.Daemon

func loopback(id, dir string) Config {
	return Config{ID: metadata.MemberID(id), Dir: dir, Listen: "127.0.0.1:0", Logger: logger(), Clock: metadatatest.Clock()}
}

func start(t testing.TB, cfg Config) *Node {
	t.Helper()
	n, err := tryStart(within(t), networkOf(t), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return n
}

// startSingle starts a one-member cluster and waits until it serves.
func startSingle(t testing.TB, change func(*Config)) (*Node, *metadata.Client) {
	t.Helper()
	cfg := loopback("m1", t.TempDir())
	cfg.Bootstrap = true
	if change != nil {
		change(&cfg)
	}
	n := start(t, cfg)
	ready(t, n)
	return n, client(t, n.Addr())
}

func ready(t testing.TB, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		if err := n.AwaitReady(within(t)); err != nil {
			t.Fatal(err)
		}
	}
}

// call makes segment daemons send heartbeats to a member, as real ones do every second, until it
// answers or the test ends.
func call(t testing.TB, n *Node, daemons ...*daemon) {
	t.Helper()
	for _, d := range daemons {
		again := *d
		again.Client = client(t, n.Addr())
		ctx, cancel := context.WithCancel(within(t))
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_, _ = again.Client.Heartbeat(ctx, d.Heartbeat())
		}()
		t.Cleanup(func() { cancel(); <-ended })
	}
}

var eventually, soon = testutil.Eventually, testutil.Soon

func file(t testing.TB, dir, name string) string {
	t.Helper()
	p := filepath.Join(dir, name)
	if _, err := os.Stat(p); err != nil {
		t.Fatal(err)
	}
	return p
}

// The tests run whole members. These functions supply packages leader and rpc, which import this
// one. They are set in layers_test.go.
var (
	NewUpperLayers func(*Node, Config) (Application, API)
	NewHandlers    func(*Node, Application) pb.MetadataServer
)

// tryStart starts a member as raftnode.Start does.
func tryStart(ctx context.Context, nw network.Network, cfg Config) (*Node, error) {
	cfg.Network = nw
	n, err := New(cfg)
	if err != nil {
		return nil, err
	}
	app, api := NewUpperLayers(n, cfg)
	return n, n.Start(ctx, app, api)
}

// volume looks a volume up in the state that this member has applied.
func (n *Node) volume(name string) (v metadata.Volume, err error) {
	n.fsm.View(func(s *state.State) { v, err = s.Volume(name) })
	return v, err
}
