package rpc

import (
	"context"
	"net"
	"time"

	"google.golang.org/grpc"

	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/internal/tunnel"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

const (
	// relaysMax bounds the connections that a member relays: one for each daemon that is
	// cut off from the leader.
	relaysMax = 1024
	// relayCheckEvery is how often a relay checks that its target is still the leader.
	relayCheckEvery = 100 * time.Millisecond
	// relayDialTimeout bounds the attempt to reach the leader.
	relayDialTimeout = 2 * time.Second
)

// Relay forwards one connection to the leader, for a caller that cannot reach it (L14), until
// either end closes it or the leader changes. It dials only its current leader, so it cannot be
// used as a proxy to any other address.
func (s *Server) Relay(stream grpc.BidiStreamingServer[pb.RelayFrame, pb.RelayFrame]) error {
	defer s.relays.Add(-1)
	if s.relays.Add(1) > relaysMax || mutant.On(mutant.NoRelay) {
		return metadata.ToStatus(s.raft.Redirect("is relaying too many connections"))
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	leader := s.raft.OtherLeader()
	if leader == "" || leader != first.GetLeader() {
		return metadata.ToStatus(s.raft.Redirect("relays only to its current leader"))
	}
	conn, err := (&net.Dialer{Timeout: relayDialTimeout}).DialContext(stream.Context(), "tcp", leader)
	if err != nil {
		return metadata.ToStatus(s.raft.Redirect("cannot reach the leader either: " + err.Error()))
	}
	defer conn.Close()
	if err := stream.Send(&pb.RelayFrame{}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	go func() {
		// Close the connection when the leader changes, so that calls do not stay stuck on a hung
		// leader.
		defer conn.Close()
		clock.Every(ctx, relayCheckEvery, func() {
			if s.raft.OtherLeader() != leader {
				cancel()
			}
		})
	}()
	tunnel.Carry(conn, func(data []byte) error { return stream.Send(&pb.RelayFrame{Data: data}) }, func() ([]byte, error) {
		frame, err := stream.Recv()
		return frame.GetData(), err
	})
	return nil
}
