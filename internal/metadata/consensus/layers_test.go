package consensus_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/sextantdisk/sextant/internal/metadata/consensus"
	"github.com/sextantdisk/sextant/internal/metadata/leader"
	"github.com/sextantdisk/sextant/internal/metadata/rpc"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// TestMain supplies leader and rpc to the package's internal tests, which cannot import them without a cycle.
func TestMain(m *testing.M) {
	consensus.NewUpperLayers = func(n *consensus.Node, cfg consensus.Config) (consensus.Application, consensus.API) {
		ld := leader.New(n, leader.Config{Logger: n.Logger(), Clock: cfg.Clock, Peers: cfg.Peers})
		return ld, rpc.NewEndpoint(n, rpc.NewServer(n, ld))
	}
	consensus.NewHandlers = func(n *consensus.Node, app consensus.Application) pb.MetadataServer {
		return rpc.NewServer(n, app.(*leader.Leader))
	}
	goleak.VerifyTestMain(m)
}
