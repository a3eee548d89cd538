// Package metadatatest provides virtual time, clients and simulated segment daemons for tests of the
// metadata service.
package metadatatest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/network/memnet"
	"github.com/sextantdisk/sextant/internal/ports"
	"github.com/sextantdisk/sextant/metadata"
)

// Patience bounds every wait in a test. Only a failing test reaches it.
const Patience = 30 * time.Second

// Context returns a context that ends after Patience, or with the test.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	t.Cleanup(cancel)
	return ctx
}

// Logger returns a logger that discards its records, unless SEXTANT_TEST_LOG is set.
func Logger() *slog.Logger {
	if os.Getenv("SEXTANT_TEST_LOG") != "" {
		return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	return slog.New(slog.DiscardHandler)
}

// Client returns a client of the members at addrs.
func Client(t testing.TB, addrs ...string) *metadata.Client {
	t.Helper()
	return ClientWithCerts(t, nil, addrs...)
}

// FreeAddress reserves an address that a member can keep across restarts.
func FreeAddress(t testing.TB) string {
	t.Helper()
	if n, ok := Network(t).(*memnet.Network); ok {
		return n.Reserve().String()
	}
	at, err := ports.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	return at.String()
}

// Spec describes a volume with groups of 1 MiB. The service accepts it even if it has no nodes.
func Spec(name string, size block.ByteCount) metadata.VolumeSpec {
	return metadata.VolumeSpec{Name: name, Geometry: block.Geometry{Size: size, PGSize: block.MiB}, Quorum: metadata.DefaultQuorum, AllowUnplaceable: true}
}

// Create creates a volume as described by Spec.
func Create(t testing.TB, c *metadata.Client, name string, size block.ByteCount) metadata.Volume {
	t.Helper()
	v, err := c.CreateVolume(Context(t), Spec(name, size))
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// Open opens a volume for a gateway.
func Open(t testing.TB, c *metadata.Client, volume, gateway string) metadata.Opened {
	t.Helper()
	o, err := c.OpenVolume(Context(t), metadata.OpenRequest{Volume: volume, Gateway: metadata.GatewayID(gateway), Description: "a test"})
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// ClientWithCerts returns a client with p's certificate, or without TLS if p is nil.
func ClientWithCerts(t testing.TB, p *certs.Peers, addrs ...string) *metadata.Client {
	t.Helper()
	c, err := metadata.Dial(addrs, metadata.Options{Attempt: 2 * time.Second, Peers: p, Dialer: Network(t).Dial})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// Daemon simulates a segment daemon's calls to the service.
type Daemon struct {
	t      testing.TB
	Client *metadata.Client
	Reg    metadata.NodeRegistration
}

// NewDaemon registers a segment daemon. Its zone is the first letter of id.
func NewDaemon(t testing.TB, c *metadata.Client, id string) *Daemon {
	t.Helper()
	d := &Daemon{t: t, Client: c, Reg: metadata.NodeRegistration{
		Node: block.NodeID(id), Zone: block.Zone(id[:1]), Address: fmt.Sprintf("127.0.0.1:%d", 10000+int(id[0])*10+int(id[1]-'0')),
		Disk: block.DiskID(metadata.NewVolumeID()), Boot: 1, Capacity: block.TiB, Format: metadata.NodeFormat, Session: metadata.NewSession(),
	}}
	if _, err := c.RegisterNode(Context(t), d.Reg); err != nil {
		t.Fatal(err)
	}
	return d
}

// Heartbeat returns an empty heartbeat of the daemon.
func (d *Daemon) Heartbeat() metadata.Heartbeat {
	return metadata.Heartbeat{Node: d.Reg.Node, Disk: d.Reg.Disk, Boot: d.Reg.Boot, Capacity: d.Reg.Capacity}
}

// Beat sends a heartbeat, after passing it to change if that is not nil.
func (d *Daemon) Beat(change func(*metadata.Heartbeat)) metadata.HeartbeatReply {
	d.t.Helper()
	h := d.Heartbeat()
	if change != nil {
		change(&h)
	}
	r, err := d.Client.Heartbeat(Context(d.t), h)
	if err != nil {
		d.t.Fatal(err)
	}
	return r
}

// Begin simulates a restart: the daemon registers with this boot number and length of its log.
func (d *Daemon) Begin(boot block.Boot, length block.LogLength) error {
	d.t.Helper()
	d.Reg.Former = append(d.Reg.Former, d.Reg.Session)
	d.Reg.Boot, d.Reg.Length, d.Reg.Level, d.Reg.Session = boot, length, metadata.Level, metadata.NewSession()
	_, err := d.Client.RegisterNode(Context(d.t), d.Reg)
	return err
}

// Again registers again after err rejected the daemon as rolled back, with the boot number in err.
func (d *Daemon) Again(err error) error {
	d.t.Helper()
	var older *metadata.OlderFolder
	if !errors.As(err, &older) {
		d.t.Fatalf("want a refusal as stale, got: %v", err)
	}
	d.Reg.Boot, d.Reg.Doubted = older.Take, true
	defer func() { d.Reg.Doubted = false }()
	_, err = d.Client.RegisterNode(Context(d.t), d.Reg)
	return err
}

// Write simulates writes to the daemon's disk: it sends a heartbeat with the log's new length.
func (d *Daemon) Write(length block.LogLength) metadata.HeartbeatReply {
	d.t.Helper()
	return d.Beat(func(h *metadata.Heartbeat) { h.Length = length })
}

// Leave reports a clean shutdown, with a log of the given length.
func (d *Daemon) Leave(length block.LogLength) {
	d.t.Helper()
	d.Beat(func(h *metadata.Heartbeat) { h.Length, h.Goodbye = length, true })
}

// SixNodes are two nodes in each of three zones.
var SixNodes = []string{"a1", "a2", "b1", "b2", "c1", "c2"}

// SixDaemons registers a daemon for each of SixNodes.
func SixDaemons(t testing.TB, c *metadata.Client) []*Daemon {
	t.Helper()
	var all []*Daemon
	for _, id := range SixNodes {
		all = append(all, NewDaemon(t, c, id))
	}
	return all
}
