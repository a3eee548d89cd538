package consensus

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	grpcmd "google.golang.org/grpc/metadata"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/access"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// Discovery decides whether an empty member with both Bootstrap and Join creates a cluster or joins
// one (U20). It creates one only if it is first in the Join list, and every listed member reports
// an empty directory and the same list. Equal lists make the choice of the creator unanimous.

// An empty member refuses all calls during discovery, and adds these headers to its replies.
const (
	processHeader = "sextant-empty-process" // random, so that a member recognizes itself under any address
	joinHeader    = "sextant-empty-join"    // Config.Join, separated by commas
)

const (
	discoveryRetry   = 200 * time.Millisecond
	discoveryTimeout = 10 * time.Second // of one probe; allows for a repeated DNS query
)

// probeResult describes the member at one Join address. If err is nil, it belongs to a cluster.
type probeResult struct {
	address       string
	err           error
	process, join string // the headers of an empty member
}

// discover waits until this member may create a cluster, and then returns nil, or until other
// members have one, and then returns their addresses. Error kinds: Invalid, Held, Unavailable.
func (n *Node) discover(ctx context.Context) (members []string, err error) {
	process := rand.Text()
	stop, err := n.serveEmpty(process)
	if err != nil {
		return nil, err
	}
	defer stop()
	for quiet := time.Now().Add(waitLogAfter); ; {
		results := n.probeAll(ctx)
		for _, r := range results {
			if r.err == nil {
				members = append(members, r.address)
			}
		}
		if len(members) > 0 {
			return members, nil
		}
		err := mayCreate(process, n.cfg.Join, results)
		if !errors.Is(err, block.Unavailable) {
			return nil, err
		}
		if time.Now().After(quiet) {
			n.log.Warn("the data directory is empty; waiting to create or join a cluster", "why", err)
			quiet = time.Now().Add(waitLogEvery)
		}
		if !clock.Sleep(ctx, clock.Real(), discoveryRetry) {
			return nil, block.Wrap(block.Unavailable, ctx.Err(), "%v", err)
		}
	}
}

// mayCreate returns nil if the given process is to create the cluster. results are in the order of
// join. Error kinds: Unavailable (keep waiting); Invalid.
func mayCreate(process string, join []string, results []probeResult) error {
	for i, r := range results {
		switch {
		case r.process == "":
			return block.Errorf(block.Unavailable, "the member at %s may have a cluster already; start it with the same --bootstrap and --join (%v)", r.address, r.err)
		case slices.ContainsFunc(results[:i], func(earlier probeResult) bool { return earlier.process == r.process }):
			return block.Errorf(block.Unavailable, "%s reaches the same member as an earlier address in --join; check the list and its DNS records", r.address)
		case r.join != strings.Join(join, ","):
			return block.Errorf(block.Unavailable, "the member at %s has --join %s; give all members the same list, in the same order", r.address, r.join)
		}
	}
	switch slices.IndexFunc(results, func(r probeResult) bool { return r.process == process }) {
	case -1:
		return block.Errorf(block.Invalid, "with --bootstrap, --join must list all members, including this one")
	case 0:
		return nil
	}
	return block.Errorf(block.Unavailable, "the first member, at %s, has not created the cluster yet; see its log", join[0])
}

// serveEmpty serves the API port as an empty member, until stop is called.
func (n *Node) serveEmpty(process string) (stop func(), err error) {
	l, err := n.cfg.listen(n.cfg.Listen)
	if err != nil {
		return nil, err
	}
	refuse := func(_ any, stream grpc.ServerStream) error {
		if err := stream.SendHeader(grpcmd.Pairs(processHeader, process, joinHeader, strings.Join(n.cfg.Join, ","))); err != nil {
			return err
		}
		return metadata.ToStatus(&metadata.Redirect{Reason: fmt.Sprintf("metadata member %s is new, and is waiting for the other members to start", n.cfg.ID)})
	}
	server := grpc.NewServer(grpc.Creds(newAuthenticator(n.cfg.Peers, n.log).apiCredentials()),
		grpc.UnknownServiceHandler(refuse), grpc.ConnectionTimeout(discoveryTimeout), grpc.WaitForHandlers(true))
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) }) // after a failure, discover reports this address as unreachable
	return func() {
		server.Stop()
		serving.Wait()
	}, nil
}

func (n *Node) probeAll(ctx context.Context) []probeResult {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	results := make([]probeResult, len(n.cfg.Join))
	var probes sync.WaitGroup
	for i, address := range n.cfg.Join {
		probes.Go(func() { results[i] = n.probe(ctx, address) })
	}
	probes.Wait()
	return results
}

// probe asks exactly one address. A metadata.Client would retry, and follow redirects.
func (n *Node) probe(ctx context.Context, address string) probeResult {
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithContextDialer(n.Dial), grpc.WithNoProxy(),
		grpc.WithTransportCredentials(access.Credentials(n.cfg.Peers, nil, nil)))
	if err != nil {
		return probeResult{address: address, err: err}
	}
	defer conn.Close()
	var header grpcmd.MD
	_, err = pb.NewMetadataClient(conn).ClusterInfo(ctx, &pb.ClusterInfoRequest{}, grpc.Header(&header))
	return probeResult{
		address: address, err: metadata.FromStatus(err),
		process: strings.Join(header.Get(processHeader), ""), join: strings.Join(header.Get(joinHeader), ""),
	}
}
