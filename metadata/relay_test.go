package metadata_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/trust"
	"github.com/sextantdisk/sextant/internal/trust/trusttest"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/access"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/raftnode"
)

func TestL14MemberRelaysToItsLeader(t *testing.T) {
	ca := trusttest.NewCA(t, "ours")
	peers := func(role trust.Role, id string) *trust.Peers {
		return ca.Peer(trust.Name{Role: role, ID: id}, trust.Require)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	start := func(id string, join ...string) string {
		n, err := raftnode.Start(ctx, raftnode.Config{
			ID: metadata.MemberID(id), Dir: t.TempDir(), Listen: "127.0.0.1:0", Bootstrap: join == nil, Join: join, Peers: peers(trust.Metadata, id),
			Logger: slog.New(slog.DiscardHandler), Timing: raftnode.Timing{Election: 4 * time.Second},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { n.Close() })
		if err := n.AwaitReady(ctx); err != nil {
			t.Fatal(err)
		}
		return n.Addr()
	}
	leader := start("m1")
	follower := start("m2", leader)
	hole, err := net.Listen("tcp", "127.0.0.1:0") // connections are made, and nothing answers
	if err != nil {
		t.Fatal(err)
	}
	defer hole.Close()
	cutOff := func(role trust.Role) *metadata.Client {
		c := dial(t, metadata.Options{Attempt: 500 * time.Millisecond, Peers: peers(role, "x")}, leader, follower)
		if err := metadata.Divert(c, leader, hole.Addr().String()); err != nil {
			t.Fatal(err)
		}
		return c
	}

	change := []metadata.SettingText{{Name: "repair-after", Value: "1h"}}
	admin := cutOff(trust.Admin)
	for range 3 {
		if _, err := admin.SetSettings(ctx, change); err != nil {
			t.Fatalf("a client that reaches only the follower: %v", err)
		}
	}
	if _, err := cutOff(trust.Viewer).SetSettings(ctx, change); !errors.Is(err, block.Mismatch) || !strings.Contains(err.Error(), "viewer/x") {
		t.Errorf("the leader should see the viewer's certificate: %v", err)
	}

	for _, c := range []struct {
		member, target string
	}{
		{follower, hole.Addr().String()},
		{leader, leader},
	} {
		conn, err := grpc.NewClient("passthrough:///"+c.member, grpc.WithTransportCredentials(access.Credentials(peers(trust.Admin, "x"), nil, nil)))
		if err != nil {
			t.Fatal(err)
		}
		stream, err := pb.NewRelayClient(conn).Relay(ctx)
		if err == nil {
			stream.Send(&pb.RelayFrame{Leader: c.target}) // Recv has the error
			_, err = stream.Recv()
		}
		if conn.Close(); err == nil || !strings.Contains(err.Error(), "only to its current leader") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
