package bench

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/netns"
	"github.com/sextantdisk/sextant/internal/block"
)

const (
	zones  = 3
	copies = 6
	// linkRate is 1 Gbit/s, in bytes per second.
	linkRate block.ByteCount = 125_000_000
	// zoneRoundTrip is added to the round trip between two zones.
	zoneRoundTrip = time.Millisecond
)

// host is a network namespace. The zero value is this machine, on loopback.
type host struct{ ns *netns.Host }

func (h host) addr() string {
	if h.ns == nil {
		return "127.0.0.1"
	}
	return h.ns.Addr().String()
}

// enter moves the calling thread to the host; see netns.Host.Enter.
func (h host) enter() error {
	if h.ns == nil {
		return nil
	}
	return h.ns.Enter()
}

// do calls f on the host. Sockets and processes that f creates are on the host.
func (h host) do(f func() error) error {
	if h.ns == nil {
		return f()
	}
	return h.ns.Do(f)
}

// dial opens a TCP connection from the host.
func (h host) dial(ctx context.Context, addr string) (conn net.Conn, err error) {
	err = h.do(func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", addr)
		return err
	})
	return conn, err
}

// topology says where the programs of a scenario run. In the zero value, all are on loopback.
//
// Packets between hosts pass through this process, which takes CPU time from the servers. So
// programs share a host unless the path between them is what the scenario is about.
type topology struct {
	// client runs the load and Sextant's gateway. It is in zone 0.
	client host
	// storage runs the storage daemons of each zone.
	storage [zones]host
	// network connects the hosts. It is nil on loopback.
	network *netns.Network
}

const (
	// The network is idle if it carries at most idlePackets in idleInterval, which leaves room for
	// heartbeats.
	idlePackets  = 50
	idleInterval = 100 * time.Millisecond
)

// settle waits until the network is idle. When a job ends, Sextant may still be sending to its two
// slowest copies, which must not count against the next server. Error kind: Unavailable.
func (t topology) settle(ctx context.Context) error {
	if t.network == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
	defer cancel()
	for {
		before := t.network.Stats().Sent
		select {
		case <-time.After(idleInterval):
		case <-ctx.Done():
			return block.Wrap(block.Unavailable, ctx.Err(), "waiting for the network to become idle")
		}
		if t.network.Stats().Sent-before <= idlePackets {
			return nil
		}
	}
}

// machine implements cluster.Options.Machine.
func (t topology) machine(role string, i int) cluster.Machine {
	h := t.storage[i%zones]
	if role == "nbd" {
		h = t.client
	}
	return cluster.Machine{Host: h.addr(), Enter: h.enter}
}

// limitedLink puts the client on a host that sends at most linkRate, and all storage on another.
func limitedLink(n *netns.Network) (t topology, err error) {
	if t.client.ns, err = n.Host("client", ""); err != nil {
		return t, err
	}
	t.client.ns.SetUplink(linkRate)
	storage, err := n.Host("storage", "")
	for i := range t.storage {
		t.storage[i].ns = storage
	}
	return t, err
}

// distantZones gives each zone a host, and delays the packets between them.
func distantZones(n *netns.Network) (t topology, err error) {
	for i := range t.storage {
		zone := fmt.Sprintf("zone-%d", i)
		if t.storage[i].ns, err = n.Host(zone, zone); err != nil {
			return t, err
		}
		n.Impose(netns.Into(zone), netns.Rule{Delay: zoneRoundTrip / 2})
	}
	t.client = t.storage[0]
	return t, nil
}
