package raftnode

import (
	"time"

	"golang.org/x/net/netutil"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	"github.com/sextantdisk/sextant/internal/backup/backuppb"
	"github.com/sextantdisk/sextant/internal/descriptors"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// Bounds of the API's server.
const (
	connectionsMax = 4096
	streamsMax     = 1024 // calls under way on one connection
	helloTimeout   = 10 * time.Second
	// keepaliveEvery is how often an idle connection is probed;
	// keepaliveShortest how often a client may probe.
	keepaliveEvery    = 30 * time.Second
	keepaliveTimeout  = 10 * time.Second
	keepaliveShortest = 5 * time.Second
)

// server answers the API's calls, which are sorted by who makes them, as metadata.Client has them. Each
// method reads and checks the request, then calls what the Node knows to do.
type server struct {
	unknown
	forGateways
	forDaemons
	forVolumes
	forCluster
}

type (
	// forGateways answers who has a volume open, or opens it.
	forGateways struct{ *Node }
	// forDaemons answers segment daemons.
	forDaemons struct{ *Node }
	// forVolumes answers who manages volumes, their snapshots and their owners.
	forVolumes struct{ *Node }
	// forCluster answers who runs the cluster: its members, nodes, copies and settings.
	forCluster struct{ *Node }
	// unknown refuses the calls that newer clients make. It lies deeper than the others, which go first.
	unknown struct{ pb.UnimplementedMetadataServer }
)

func newServer(n *Node) *server {
	return &server{forGateways: forGateways{n}, forDaemons: forDaemons{n}, forVolumes: forVolumes{n}, forCluster: forCluster{n}}
}

// serve begins to answer. gRPC's goroutines end with Close.
func (n *Node) serve() {
	n.grpc = grpc.NewServer(
		grpc.Creds(n.porter.api()),
		grpc.MaxRecvMsgSize(metadata.MaxRequestBytes),
		grpc.MaxSendMsgSize(metadata.MaxReplyBytes),
		grpc.MaxConcurrentStreams(streamsMax),
		grpc.ConnectionTimeout(helloTimeout),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: keepaliveEvery, Timeout: keepaliveTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveShortest, PermitWithoutStream: true}),
		grpc.UnaryInterceptor(n.intercept),
		grpc.StreamInterceptor(n.interceptStream),
		grpc.WaitForHandlers(true),
	)
	pb.RegisterMetadataServer(n.grpc, newServer(n))
	pb.RegisterGatewaysServer(n.grpc, &gatewayServer{node: n})
	backuppb.RegisterBackupsServer(n.grpc, &backupServer{node: n})
	pb.RegisterRelayServer(n.grpc, &relayServer{node: n})
	state := health.NewServer()
	healthpb.RegisterHealthServer(n.grpc, state)
	reflection.Register(n.grpc)
	n.wg.Go(func() {
		api := descriptors.Guard(n.api, descriptors.Peers, n.log)
		if err := n.grpc.Serve(netutil.LimitListener(api, connectionsMax)); err != nil {
			n.fail(err)
		}
	})
	n.wg.Go(func() {
		select {
		case <-n.background.Done():
		case <-n.failed:
		}
		state.Shutdown()
	})
}
