package raftnode

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/certs/certstest"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/access"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

func TestConfigIsChecked(t *testing.T) {
	virtual(t, func(t *testing.T) {
		for name, change := range map[string]func(*Config){
			"bad id":        func(c *Config) { c.ID = "a/b" },
			"no directory":  func(c *Config) { c.Dir = "" },
			"no listen":     func(c *Config) { c.Listen = "" },
			"bad port":      func(c *Config) { c.Listen = "127.0.0.1:99999" },
			"bad raft":      func(c *Config) { c.RaftListen = "nonsense" },
			"wildcard":      func(c *Config) { c.Listen = "0.0.0.0:0" },
			"no host":       func(c *Config) { c.Listen = ":0" },
			"both, port 0":  func(c *Config) { c.Join = []string{"127.0.0.1:1"} },
			"hasty":         func(c *Config) { c.Timing.Election = time.Millisecond },
			"negative time": func(c *Config) { c.Timing.LeaseFor = -1 },
		} {
			cfg := loopback("m1", t.TempDir())
			cfg.Bootstrap = true
			change(&cfg)
			n, err := startOn(within(t), networkOf(t), cfg)
			if err == nil {
				n.Close()
			}
			if !errors.Is(err, block.Invalid) {
				t.Errorf("%s: %v", name, err)
			}
		}
		wild := loopback("m1", t.TempDir())
		wild.Bootstrap, wild.Listen, wild.Advertise = true, "0.0.0.0:0", "127.0.0.1"
		n := start(t, wild)
		ready(t, n)
		if _, err := client(t, n.Addr()).Nodes(within(t)); err != nil {
			t.Fatalf("the advertised address %s does not work: %v", n.Addr(), err)
		}
	})
}

func TestHealthAndReflectionAnswer(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n, _ := startSingle(t, nil)
		conn, err := grpc.NewClient("passthrough:///"+n.Addr(), grpc.WithContextDialer(networkOf(t).Dial),
			grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		h, err := healthpb.NewHealthClient(conn).Check(within(t), &healthpb.HealthCheckRequest{})
		if err != nil || h.GetStatus() != healthpb.HealthCheckResponse_SERVING {
			t.Fatalf("health: %v, %v", h, err)
		}
		s, err := reflectionpb.NewServerReflectionClient(conn).ServerReflectionInfo(within(t))
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Send(&reflectionpb.ServerReflectionRequest{
			MessageRequest: &reflectionpb.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: "sextant.metadata.v1.Metadata"},
		}); err != nil {
			t.Fatal(err)
		}
		r, err := s.Recv()
		if err != nil || len(r.GetFileDescriptorResponse().GetFileDescriptorProto()) == 0 {
			t.Fatalf("reflection: %v, %v", r, err)
		}
		s.CloseSend()
	})
}

// H18: a cluster is not healthy if a member is down, or if it has one member left after having had
// more.
func TestH18MembersInStatus(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, configs := startCluster(t, 3, nil)
		c := client(t, addresses(nodes)...)
		problems := func() string {
			st, err := c.Status(within(t))
			if err != nil {
				return err.Error()
			}
			var all []string
			for _, p := range st.Problems {
				all = append(all, p.Subject+" "+p.What)
			}
			return strings.Join(all, "; ")
		}
		eventually(t, "the leader has heard all", func() bool { return problems() == "" })
		eventually(t, "all members report their health", func() bool { // a member that has just joined has applied nothing yet
			st, err := c.Status(within(t))
			return err == nil && !slices.ContainsFunc(st.Members, func(m metadata.Member) bool {
				return m.Condition.Free == 0 || m.Condition.Applied == 0 || m.Condition.Knows == 0
			})
		})
		at := (leaderOf(t, nodes) + 1) % len(nodes)
		lost := configs[at].ID
		if err := nodes[at].Close(); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the member is down", func() bool { return strings.HasPrefix(problems(), "member "+string(lost)+" is down") })
		if err := c.RemoveMember(within(t), lost); err != nil {
			t.Fatal(err)
		}
		eventually(t, "one is missing", func() bool { return strings.HasPrefix(problems(), "metadata has 2 members left of 3") })
		for _, n := range nodes {
			n.Close()
		}
		alone := configs[(at+1)%len(nodes)]
		alone.Alone = true
		n := start(t, alone)
		ready(t, n)
		c = client(t, n.Addr())
		if got := problems(); !strings.HasPrefix(got, "metadata has 1 member left of ") {
			t.Errorf("a lone member: %s", got)
		}
	})
}

// TestD8NextLeaderRepeatsDescriptorUpdates checks that a new leader repeats the descriptor updates that its
// predecessor may not have sent to all daemons.
func TestD8NextLeaderRepeatsDescriptorUpdates(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, _ := startCluster(t, 3, func(c *Config) { c.Timing.DownAfter = time.Minute })
		c := client(t, addresses(nodes)...)
		d := newDaemon(t, c, "a1")
		v := create(t, c, "v", block.MiB)
		if _, err := c.RenameVolume(within(t), "v", "x"); err != nil {
			t.Fatal(err)
		}
		if err := nodes[leaderOf(t, nodes)].Close(); err != nil {
			t.Fatal(err)
		}
		if reported := d.Beat(nil).Grown; !slices.Equal(reported, []block.VolumeID{v.ID}) {
			t.Errorf("the next leader has a segment daemon update the descriptors of %v", reported)
		}
	})
}

func TestL14MemberRelaysToItsLeader(t *testing.T) {
	virtual(t, func(t *testing.T) {
		ca := certstest.NewCA(t, "ours")
		peers := func(role certs.Role, id string) *certs.Peers {
			return ca.Peer(certs.Name{Role: role, ID: id}, certs.Require)
		}
		nodes, _ := startCluster(t, 2, func(c *Config) { c.Peers, c.Timing.Election = peers(certs.Metadata, string(c.ID)), 4*time.Second })
		ctx, leader, follower := within(t), nodes[0].Addr(), nodes[1].Addr()
		hole, err := networkOf(t).Listen("127.0.0.1:0") // accepts connections, but never answers
		if err != nil {
			t.Fatal(err)
		}
		defer hole.Close()
		cutOff := func(role certs.Role) *metadata.Client {
			c, err := metadata.Dial([]string{leader, follower}, metadata.Options{
				Attempt: 2 * time.Second, Peers: peers(role, "x"),
				Dialer: func(ctx context.Context, addr string) (net.Conn, error) {
					if addr == leader {
						addr = hole.Addr().String()
					}
					return networkOf(t).Dial(ctx, addr)
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { c.Close() })
			return c
		}

		change := []metadata.SettingText{{Name: "repair-after", Value: "1h"}}
		admin := cutOff(certs.Admin)
		for range 3 {
			if _, err := admin.SetSettings(ctx, change); err != nil {
				t.Fatalf("a client that reaches only the follower: %v", err)
			}
		}
		if _, err := cutOff(certs.Viewer).SetSettings(ctx, change); !errors.Is(err, block.Mismatch) || !strings.Contains(err.Error(), "viewer/x") {
			t.Errorf("the leader should see the viewer's certificate: %v", err)
		}

		for _, c := range []struct {
			member, target string
		}{
			{follower, hole.Addr().String()},
			{leader, leader},
		} {
			conn, err := grpc.NewClient("passthrough:///"+c.member, grpc.WithContextDialer(networkOf(t).Dial),
				grpc.WithTransportCredentials(access.Credentials(peers(certs.Admin, "x"), nil, nil)))
			if err != nil {
				t.Fatal(err)
			}
			stream, err := pb.NewRelayClient(conn).Relay(ctx)
			if err == nil {
				stream.Send(&pb.RelayFrame{Leader: c.target}) // Recv returns the error
				_, err = stream.Recv()
			}
			if conn.Close(); err == nil || !strings.Contains(err.Error(), "only to its current leader") {
				t.Errorf("%+v: %v", c, err)
			}
		}
	})
}
