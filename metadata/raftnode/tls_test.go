package raftnode

import (
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/certs/certstest"
	"github.com/sextantdisk/sextant/internal/metadata/consensus"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/access"
	"github.com/sextantdisk/sextant/metadata/state"
)

// TestC7RolesAreEnforced checks that a member's API enforces the caller's role.
func TestC7RolesAreEnforced(t *testing.T) {
	virtual(t, func(t *testing.T) {
		ca := certstest.NewCA(t, "ours")
		of := func(r certs.Role, id string) *certs.Peers { return ca.Peer(certs.Name{Role: r, ID: id}, certs.Require) }
		n := start(t, func() Config {
			cfg := loopback("m1", t.TempDir())
			cfg.Bootstrap, cfg.Peers = true, of(certs.Metadata, "m1")
			return cfg
		}())
		ready(t, n)
		admin, viewer := certified(t, of(certs.Admin, "alice"), n.Addr()), certified(t, of(certs.Viewer, "bob"), n.Addr())
		create(t, admin, "v", block.MiB)
		if all, err := viewer.Volumes(within(t)); err != nil || len(all) != 1 {
			t.Errorf("a viewer sees %v, %v", all, err)
		}
		if err := viewer.DeleteVolume(within(t), "v", true); !errors.Is(err, block.Mismatch) ||
			err.Error() != "viewer/bob may not do this: it requires an admin certificate" {
			t.Errorf("a viewer deletes a volume: %v", err)
		}
		viewer.SetSeen(n.Cluster(), metadata.Position{Term: 1 << 40, Index: 1 << 40})
		if _, err := viewer.Volumes(within(t)); err != nil || n.Err() != nil {
			t.Errorf("the word of a viewer has stopped a leader: %v, %v", err, n.Err())
		}

		a1 := certified(t, of(certs.Segment, "a1"), n.Addr())
		newDaemon(t, a1, "a1")
		r := metadata.NodeRegistration{
			Node: "a2", Zone: "a", Address: "127.0.0.1:2", Disk: block.DiskID(metadata.NewVolumeID()), Boot: 1,
			Capacity: block.TiB, Format: metadata.NodeFormat, Session: metadata.NewSession(),
		}
		if _, err := a1.RegisterNode(within(t), r); !errors.Is(err, block.Mismatch) || err.Error() != "--certs is for segment/a1, but this is node a2" {
			t.Errorf("a1 registers as a2: %v", err)
		}
		j := metadata.JoinRequest{
			Member:  metadata.Member{ID: "m1", Address: n.Addr(), RaftAddress: n.RaftAddr(), Instance: metadata.Instance{1}},
			Cluster: n.Cluster(), Format: consensus.Format, Level: state.Version,
		}
		if err := certified(t, of(certs.Metadata, "m2"), n.Addr()).Join(within(t), j); !errors.Is(err, block.Mismatch) ||
			err.Error() != "--certs is for metadata/m2, but this is member m1" {
			t.Errorf("m2 joins as m1: %v", err)
		}

		for role, may := range map[certs.Role]bool{certs.Admin: true, certs.Viewer: false} {
			conn, err := grpc.NewClient("passthrough:///"+n.Addr(), grpc.WithContextDialer(networkOf(t).Dial),
				grpc.WithTransportCredentials(access.Credentials(of(role, "x"), nil, nil)))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { conn.Close() })
			if _, err := healthpb.NewHealthClient(conn).Check(within(t), &healthpb.HealthCheckRequest{}); err != nil {
				t.Errorf("%s asks how the member does: %v", role, err)
			}
			s, err := reflectionpb.NewServerReflectionClient(conn).ServerReflectionInfo(within(t))
			if err == nil {
				_ = s.Send(&reflectionpb.ServerReflectionRequest{MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{}})
				_, err = s.Recv()
			}
			if (err == nil) != may || err != nil && status.Code(err) != codes.FailedPrecondition {
				t.Errorf("%s looks into the port: %v", role, err)
			}
		}
	})
}

// TestCallersLearnOfCertificateProblems checks that a caller gets the certificate problem as the reason,
// worded from its own point of view.
func TestCallersLearnOfCertificateProblems(t *testing.T) {
	virtual(t, func(t *testing.T) {
		ca, alice := certstest.NewCA(t, "ours"), certs.Name{Role: certs.Admin, ID: "alice"}
		plain, _ := startSingle(t, nil)
		withTLS, _ := startSingle(t, func(c *Config) { c.Peers = ca.Peer(certs.Name{Role: certs.Metadata, ID: "m1"}, certs.Accept) })
		for _, c := range []struct {
			caller *certs.Peers
			called *Node
			says   string
		}{
			{ca.Peer(alice, certs.On), plain, plain.Addr() + " does not use TLS: start it with --certs, or start this program with --cluster-tls accept"},
			{
				certstest.NewCA(t, "theirs").Peer(alice, certs.On), withTLS,
				withTLS.Addr() + ` presented a certificate from a CA ("ours") that is not in this machine's ca-cert.pem`,
			},
			{ca.Peer(alice, certs.On, certstest.Expired), withTLS, withTLS.Addr() + " rejected the certificate of admin/alice (tls: expired certificate)"},
		} {
			ctx, cancel := context.WithCancel(within(t))
			var last string
			m, err := metadata.Dial([]string{c.called.Addr()}, metadata.Options{Peers: c.caller, Dialer: networkOf(t).Dial, Waits: func(reason string) {
				if last = reason; strings.HasPrefix(reason, c.says) {
					cancel()
				}
			}})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := m.ClusterInfo(ctx); !errors.Is(err, context.Canceled) {
				t.Errorf("want %q, last heard %q: %v", c.says, last, err)
			}
			m.Close()
		}
	})
}

// TestC4StatusWarnsOfCertificates checks the warnings about expiring certificates that the rest of
// the cluster has to accept.
func TestC4StatusWarnsOfCertificates(t *testing.T) {
	virtual(t, func(t *testing.T) {
		soon := func(c *x509.Certificate) { c.NotBefore, c.NotAfter = time.Now(), time.Now().Add(20*24*time.Hour) }
		_, c := startSingle(t, func(c *Config) {
			c.Peers = certstest.NewCA(t, "ours").Peer(certs.Name{Role: certs.Metadata, ID: "m1"}, certs.Accept, soon)
		})
		newDaemon(t, c, "a1").Beat(func(h *metadata.Heartbeat) { h.Certificate = 3 })
		st, err := c.Status(within(t))
		if err != nil {
			t.Fatal(err)
		}
		for subject, days := range map[string]string{"member m1": "20 days", "node a1": "3 days"} {
			if !slices.ContainsFunc(st.Problems, func(p metadata.Problem) bool {
				return p.Subject == subject && p.Aside && p.What == "its cluster certificate expires within "+days
			}) {
				t.Errorf("no warning about %s: %+v", subject, st.Problems)
			}
		}
	})
}

// TestC4NewCertificateAfterARevokedOne checks that a daemon whose key was stolen is refused, and
// that status knows why. With a new certificate, the daemon continues without a restart.
func TestC4NewCertificateAfterARevokedOne(t *testing.T) {
	virtual(t, func(t *testing.T) {
		ca, here, there := certstest.NewCA(t, "ours"), t.TempDir(), t.TempDir()
		open := func(dir string) *certs.Peers {
			p, err := certs.OpenPeers(dir, certs.Require)
			if err != nil {
				t.Fatal(err)
			}
			return p
		}
		m1, a1 := certs.Name{Role: certs.Metadata, ID: "m1"}, certs.Name{Role: certs.Segment, ID: "a1"}
		ca.Member(here, m1)
		stolen := ca.Member(there, a1)
		member, daemon := open(here), open(there)
		n, _ := startSingle(t, func(c *Config) { c.Peers = member })
		d := newDaemon(t, certified(t, daemon, n.Addr()), "a1")
		look := func(p *certs.Peers) {
			t.Helper()
			if _, err := p.Look(); err != nil {
				t.Fatal(err)
			}
			p.CutRevoked(logger())
		}
		ca.Revoke(here, stolen)
		look(member)
		eventually(t, "the leader knows why it does not hear a1", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			_, _ = d.Client.Heartbeat(ctx, d.Heartbeat())
			return n.leader.Nodes(false)[0].Revoked
		})
		ca.Member(there, a1)
		look(daemon)
		d.Beat(nil)
		if n.leader.Nodes(false)[0].Revoked {
			t.Error("it is heard, and counts as revoked")
		}
	})
}

// TestCertificateOfAnotherMember checks that Start fails with another member's certificate, before
// it touches the directory.
func TestCertificateOfAnotherMember(t *testing.T) {
	virtual(t, func(t *testing.T) {
		cfg := loopback("m1", t.TempDir())
		cfg.Bootstrap, cfg.Peers = true, certstest.NewCA(t, "ours").Peer(certs.Name{Role: certs.Metadata, ID: "m2"}, certs.Require)
		if _, err := startOn(within(t), networkOf(t), cfg); !errors.Is(err, block.Mismatch) || err.Error() != "--certs is for metadata/m2, but this is member m1" {
			t.Errorf("m1 has the certificate of m2: %v", err)
		}
	})
}
