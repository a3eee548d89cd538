package leader

import (
	"testing"

	"github.com/sextantdisk/sextant/internal/metadata/consensus"
	"github.com/sextantdisk/sextant/internal/metadata/metadatatest"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// Short names for the shared test helpers.
var (
	virtual    = metadatatest.Virtual
	networkOf  = metadatatest.Network
	within     = metadatatest.Context
	logger     = metadatatest.Logger
	client     = metadatatest.Client
	newDaemon  = metadatatest.NewDaemon
	six        = metadatatest.SixNodes
	sixDaemons = metadatatest.SixDaemons
	spec       = metadatatest.Spec
	create     = metadatatest.Create
	open       = metadatatest.Open
)

type daemon = metadatatest.Daemon

// startSingle starts a one-member cluster and waits until it serves.
func startSingle(t testing.TB, change func(*consensus.Config)) (*member, *metadata.Client) {
	t.Helper()
	cfg := loopback("m1", t.TempDir())
	if change != nil {
		change(&cfg)
	}
	n := start(t, cfg)
	ready(t, n)
	return n, client(t, n.node.Addr())
}

func ready(t testing.TB, nodes ...*member) {
	t.Helper()
	for _, n := range nodes {
		if err := n.node.AwaitReady(within(t)); err != nil {
			t.Fatal(err)
		}
	}
}

var eventually = testutil.Eventually

// NewAPI returns a member's handlers and their endpoint. It is set in api_test.go, because package
// rpc imports this one.
var NewAPI func(*consensus.Node, *Leader) (pb.MetadataServer, consensus.API)

// member is a cluster of one member.
type member struct {
	*Leader
	node   *consensus.Node
	server pb.MetadataServer
}

func loopback(id, dir string) consensus.Config {
	return consensus.Config{ID: metadata.MemberID(id), Dir: dir, Listen: "127.0.0.1:0", Bootstrap: true, Logger: logger(), Clock: metadatatest.Clock()}
}

func start(t testing.TB, cfg consensus.Config) *member {
	t.Helper()
	cfg.Network = networkOf(t)
	node, err := consensus.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ld := New(node, Config{Logger: node.Logger(), Clock: cfg.Clock})
	server, api := NewAPI(node, ld)
	if err := node.Start(within(t), ld, api); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close() })
	return &member{ld, node, server}
}

func upsertMember(m metadata.Member) *pb.Command {
	return &pb.Command{Body: &pb.Command_UpsertMember{UpsertMember: &pb.UpsertMember{
		Id: string(m.ID), Address: m.Address, RaftAddress: m.RaftAddress, Instance: metadata.IDToPB(m.Instance),
	}}}
}
