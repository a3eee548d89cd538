package consensus

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/certs/certstest"
	"github.com/sextantdisk/sextant/metadata"
)

// commands opens a volume repeatedly until stop is called. Each opening must succeed, with a higher
// epoch than the ones before it.
func commands(t *testing.T, c *metadata.Client, last *block.VolumeEpoch) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			o, err := c.OpenVolume(within(t), metadata.OpenRequest{Volume: "v", Gateway: "alice-1"})
			if err != nil || o.Volume.Epoch <= *last {
				t.Errorf("a command after epoch %d: epoch %d, %v", *last, o.Volume.Epoch, err)
				return
			}
			*last = o.Volume.Epoch
			select {
			case <-ctx.Done():
			case <-time.After(5 * time.Millisecond):
			}
		}
	}()
	return func() { cancel(); <-done }
}

// TestC8RollingSwitchToTLS switches the members to TLS in three rounds, and back, while
// commands run. The caller is one round behind the members on the way to TLS, and goes first on the
// way back.
func TestC8RollingSwitchToTLS(t *testing.T) {
	virtual(t, func(t *testing.T) {
		ca, alice := certstest.NewCA(t, "ours"), certs.Name{Role: certs.Admin, ID: "alice"}
		nodes, configs := startCluster(t, 3, func(c *Config) { c.Listen, c.RaftListen = freeAddress(t), freeAddress(t) })
		c := client(t, addresses(nodes)...)
		create(t, c, "v", block.MiB)
		sixDaemons(t, c) // otherwise a restarted member stands for election at once
		plain, secret := ca.Peer(alice, certs.Accept), ca.Peer(alice, certs.On)
		last := block.VolumeEpoch(0)
		for _, round := range []struct {
			mode   certs.Mode // 0 disables TLS
			caller *certs.Peers
		}{{certs.Accept, nil}, {certs.On, plain}, {certs.Require, secret}, {certs.On, secret}, {certs.Accept, plain}, {0, plain}} {
			before := last
			stop := commands(t, certified(t, round.caller, addresses(nodes)...), &last)
			for i := range nodes {
				if err := nodes[i].Close(); err != nil {
					t.Error(err)
				}
				if configs[i].Peers = nil; round.mode != 0 {
					configs[i].Peers = ca.Peer(certs.Name{Role: certs.Metadata, ID: string(configs[i].ID)}, round.mode)
				}
				nodes[i] = start(t, configs[i])
				ready(t, nodes[i])
			}
			stop()
			if last == before {
				t.Errorf("round %d: no command was carried out", round.mode)
			}
			if round.mode == certs.Require {
				wantNoPlainCallers(t, nodes)
			}
		}
	})
}

func wantNoPlainCallers(t *testing.T, nodes []*Node) {
	t.Helper()
	for _, n := range nodes {
		if _, _, err := (&stream{network: networkOf(t), cluster: n.Cluster(), auth: &authenticator{}}).dial(n.RaftAddr(), patience); err == nil {
			t.Errorf("%s takes members without TLS on the port of Raft", n.cfg.ID)
		}
	}
	short, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if _, err := client(t, addresses(nodes)...).ClusterInfo(short); !errors.Is(err, block.Unavailable) {
		t.Errorf("a caller without TLS: %v", err)
	}
}

// raftPort opens the Raft port of member as, with a certificate for the id certified.
func raftPort(t *testing.T, ca *certstest.CA, as metadata.MemberID, certified string) *stream {
	t.Helper()
	l, err := networkOf(t).Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := newStream(networkOf(t), l, l.Addr().String(), block.ClusterID{1}, as,
		newAuthenticator(ca.Peer(certs.Name{Role: certs.Metadata, ID: certified}, certs.Require), logger()))
	t.Cleanup(func() { s.Close() })
	return s
}

// TestC10ConcurrentHandshakesAreLimited checks that the limit on concurrent handshakes also applies to the
// Raft port.
func TestC10ConcurrentHandshakesAreLimited(t *testing.T) {
	virtual(t, func(t *testing.T) {
		ca := certstest.NewCA(t, "ours")
		m1, m2 := raftPort(t, ca, "m1", "m1"), raftPort(t, ca, "m2", "m2")
		for range cap(m1.auth.turns) {
			m1.auth.turns <- struct{}{}
		}
		if _, _, err := m2.dial(m1.Addr().String(), 300*time.Millisecond); err == nil {
			t.Error("a handshake was computed while as many are as may be")
		}
		<-m1.auth.turns
		c, _, err := m2.dial(m1.Addr().String(), patience)
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
	})
}

// TestC6RaftPortKnowsItsMembers checks that a member verifies the identity of the member that it
// dials, and that only members may use the Raft port.
func TestC6RaftPortKnowsItsMembers(t *testing.T) {
	virtual(t, func(t *testing.T) {
		ca := certstest.NewCA(t, "ours")
		m1, m2, liar := raftPort(t, ca, "m1", "m1"), raftPort(t, ca, "m2", "m2"), raftPort(t, ca, "m1", "m3")
		conn, peerID, err := m2.dial(m1.Addr().String(), patience)
		if err != nil || peerID != "m1" {
			t.Fatalf("m2 calls m1, and %q answers: %v", peerID, err)
		}
		conn.Close()
		if _, _, err := m2.dial(liar.Addr().String(), patience); !errors.Is(err, block.Mismatch) ||
			!strings.Contains(err.Error(), "metadata/m3 answers as member m1") {
			t.Errorf("m3 says that it is m1: %v", err)
		}
		gateway := &stream{network: networkOf(t), cluster: block.ClusterID{1}, auth: newAuthenticator(ca.Peer(certs.Name{Role: certs.Gateway, ID: "g1"}, certs.Require), logger())}
		if _, _, err := gateway.dial(m1.Addr().String(), patience); err == nil {
			t.Error("a gateway was let in")
		}
	})
}

// TestD8ForcedRecoveryWithCertificates checks that a forced recovery authenticates segment
// daemons by their certificates, before the member is the leader.
func TestD8ForcedRecoveryWithCertificates(t *testing.T) {
	virtual(t, func(t *testing.T) {
		ca, cluster := certstest.NewCA(t, "ours"), block.ClusterID{5}
		cfg := loopback("m1", t.TempDir())
		cfg.Listen, cfg.AcceptOlder, cfg.Peers = freeAddress(t), &metadata.Position{}, ca.Peer(certs.Name{Role: certs.Metadata, ID: "m1"}, certs.Require)
		a1 := certified(t, ca.Peer(certs.Name{Role: certs.Segment, ID: "a1"}, certs.Require), cfg.Listen)
		a1.SetSeen(cluster, metadata.Position{})
		listed := make(chan error, 1)
		go func() {
			l := metadata.Listing{Node: "a2", Zone: "a", Disk: block.DiskID{1}, Boot: 1, Cluster: cluster}
			if err := a1.ListCopies(within(t), l); !errors.Is(err, block.Mismatch) {
				t.Errorf("a1 lists what a2 has: %v", err)
			}
			l.Node = "a1"
			err := a1.ListCopies(within(t), l)
			if err == nil { // the member leads once half of the daemons have called again
				_, err = a1.RegisterNode(within(t), metadata.NodeRegistration{
					Node: l.Node, Zone: l.Zone, Address: "127.0.0.1:2", Disk: l.Disk, Boot: 2, Capacity: block.TiB,
					Format: metadata.NodeFormat, Cluster: cluster, Session: metadata.NewSession(),
				})
			}
			listed <- err
		}()
		n := start(t, cfg)
		if err := <-listed; err != nil || n.Cluster() != cluster {
			t.Errorf("a daemon of cluster %v has listed, the member continues with %v: %v", cluster, n.Cluster(), err)
		}
		ready(t, n)
	})
}
