package gateway

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/metadata/metadatatest"
	"github.com/sextantdisk/sextant/internal/metadata/standalone"
	"github.com/sextantdisk/sextant/internal/network"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/internal/tlsconn"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
	"github.com/sextantdisk/sextant/nbd"
	"github.com/sextantdisk/sextant/volume"
)

// The migration simulator runs the real leader, NBD server, forwarder and volume manager in virtual time.
// Raft and the segments are replaced: the volume is one register, which epochs fence. It checks that no
// write lands after one of a later guest, or after its own guest's release.

type world struct {
	t      *testing.T
	net    network.Network
	leader *standalone.Leader
	admin  *metadata.Client
	guests atomic.Uint32

	realTime bool

	noMajority atomic.Bool

	mu       sync.Mutex
	gateways []*simGateway
	epoch    block.VolumeEpoch
	unclean  int // openings that fenced a gateway
	register stamp
	released map[uint32]bool // guests
}

// stamp identifies a write.
type stamp struct{ Guest, Count uint32 }

// simulate runs test with the volume v, which host a holds.
func simulate(t *testing.T, test func(*testing.T, *world)) {
	t.Helper()
	metadatatest.Virtual(t, func(t *testing.T) { test(t, virtualWorld(t)) })
}

func virtualWorld(t *testing.T) *world {
	w := newWorld(t, metadatatest.Spec("v", block.MiB))
	daemon := metadatatest.NewDaemon(t, w.admin, "a1")
	var beats sync.WaitGroup
	t.Cleanup(beats.Wait)
	beats.Go(func() {
		for ; t.Context().Err() == nil; time.Sleep(time.Second) {
			h := daemon.Heartbeat()
			h.Writers = w.writers()
			w.leader.Heartbeat(t.Context(), metadata.HeartbeatToPB(h))
		}
	})
	return w
}

func newWorld(t *testing.T, spec metadata.VolumeSpec) *world {
	t.Helper()
	st, err := standalone.NewState(block.ClusterID{1}, state.Version)
	testutil.Must(t, err)
	w := &world{t: t, net: metadatatest.Network(t), released: map[uint32]bool{}}
	w.leader = standalone.New(st, metadatatest.Clock(), func(*pb.Command) {})
	w.admin = w.client(w.leader)
	_, err = w.admin.CreateVolume(t.Context(), spec)
	testutil.Must(t, err)
	_, err = w.admin.Hold(t.Context(), "v", "a", false)
	testutil.Must(t, err)
	return w
}

func (w *world) client(conn grpc.ClientConnInterface) *metadata.Client {
	c, err := metadata.Dial([]string{"127.0.0.1:1"}, metadata.Options{Conn: conn})
	testutil.Must(w.t, err)
	w.t.Cleanup(func() { c.Close() })
	return c
}

// writers returns the gateways that segment daemons would hear from (L13).
func (w *world) writers() (all []metadata.ActiveWriter) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range w.gateways {
		for _, v := range g.manager.Volumes() {
			if !g.dead.Load() {
				all = append(all, metadata.ActiveWriter{Volume: v.Info().ID, Epoch: v.Epoch()})
			}
		}
	}
	return all
}

func (w *world) volume() metadata.Volume {
	v, err := w.admin.Volume(w.t.Context(), "v")
	testutil.Must(w.t, err)
	return v
}

// await waits up to two virtual minutes.
func (w *world) await(what string, done func() bool) {
	w.t.Helper()
	for began := time.Now(); !done(); time.Sleep(50 * time.Millisecond) {
		if time.Since(began) > 2*time.Minute {
			w.t.Fatalf("timed out waiting for %s: %+v", what, w.leader.Report().Warnings)
		}
	}
}

// release takes the volume from a guest's host, and waits until that is in force.
func (w *world) release(g *guest) {
	w.t.Helper()
	_, err := w.admin.Release(w.t.Context(), "v", g.host)
	testutil.Must(w.t, err)
	w.await("the release", func() bool { return !w.volume().AccessWaits })
	w.mu.Lock()
	defer w.mu.Unlock()
	w.released[g.number] = true
}

// apply is where a request reaches the segments.
func (w *world) apply(epoch block.VolumeEpoch, r *nbd.Request) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if epoch < w.epoch {
		return block.Fenced
	}
	if r.Op == nbd.OpRead {
		copy(r.Data.Bytes(), w.register.bytes())
		return nil
	}
	s := stampOf(r.Data.Bytes())
	if s.Guest < w.register.Guest || w.released[s.Guest] {
		w.t.Errorf("write %v lands after %v; its guest is released: %v", s, w.register, w.released[s.Guest])
	}
	if s.Guest != w.register.Guest || s.Count > w.register.Count { // LSNs order the writes of one client (A6)
		w.register = s
	}
	return nil
}

type simGateway struct {
	*backend
	w          *world
	addr, peer string
	server     *nbd.Server
	stop       func()

	dead, noLeader, noPeers, noDisks atomic.Bool
	losesReplies                     atomic.Bool  // to promotions
	writeTime                        atomic.Int64 // of the writes that begin now
}

type unlocker = func(context.Context, *metadata.Volume) ([]block.DataKey, error)

func (w *world) gateway() *simGateway { return w.gatewayWith(nil, nil) }

func (w *world) gatewayWith(peers *certs.Peers, keys unlocker) *simGateway {
	g, log, id := &simGateway{w: w}, metadatatest.Logger(), newGatewayID(peers, "g")
	client := w.client(leaderLink{w.leader, g})
	pool := volume.NewPool(volume.PoolConfig{Clock: metadatatest.Clock(), Logger: log})
	g.backend = &backend{
		client: client, log: log,
		manager:   volume.NewManager(volume.Config{Pool: pool, Metadata: simMetadata{client, g}, Gateway: id, Logger: log, Keys: keys, Hold: time.Hour}),
		forwarder: &forwarder{id: id, client: client, certs: peers, network: peerNetwork{w.net, g}, unlock: keys, reach: g.reach, log: log},
	}
	var err error
	g.server, err = nbd.NewServer(nbd.Config{Backend: g, Log: log})
	testutil.Must(w.t, err)
	var tasks sync.WaitGroup
	listen := func(greeter nbd.Greeter) string {
		ln, err := w.net.Listen("127.0.0.1:0")
		testutil.Must(w.t, err)
		tasks.Go(func() { g.server.ServeForwarded(ln, greeter) })
		return ln.Addr().String()
	}
	p := &peerServer{backend: g.backend, certs: peers, slots: tlsconn.NewHandshakeSlots()}
	g.addr, g.peer = listen(nil), listen(func(ctx context.Context, socket net.Conn) (*nbd.Forwarded, error) {
		f, err := p.greet(ctx, socket)
		if f != nil {
			open := f.Open
			f.Open = func(ctx context.Context) (nbd.Device, nbd.Export, error) { return g.onRegister(open(ctx)) }
		}
		return f, err
	})
	r := &reporter{client: client, id: id, address: g.addr, peer: g.peer, log: log}
	r.start()
	g.stop = sync.OnceFunc(func() {
		ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
		defer cancel()
		if g.server.Shutdown(ctx) != nil {
			g.manager.EndVolumes()
		}
		g.server.Close()
		tasks.Wait()
		g.manager.Close()
		r.stop()
		pool.Close()
	})
	w.t.Cleanup(g.stop)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.gateways = append(w.gateways, g)
	return g
}

// kill ends the gateway without a word to the leader.
func (g *simGateway) kill() {
	g.dead.Store(true)
	go g.server.Close()
}

func (g *simGateway) cutOff() bool {
	return g.dead.Load() || g.noLeader.Load() || g.w.noMajority.Load()
}

func (g *simGateway) reach(context.Context, metadata.Quorum, []metadata.PGConfig) error {
	if g.noDisks.Load() {
		return errors.New("no disks")
	}
	return nil
}

func (g *simGateway) Open(ctx context.Context, caller nbd.Caller, name string) (nbd.Device, nbd.Export, error) {
	return g.onRegister(g.backend.Open(ctx, caller, name))
}

func (g *simGateway) onRegister(dev nbd.Device, e nbd.Export, err error) (nbd.Device, nbd.Export, error) {
	if d, ok := dev.(*device); ok {
		dev = registerDevice{d, g}
	}
	return dev, e, err
}

type registerDevice struct {
	*device
	g *simGateway
}

// Submit passes a request of no length to the volume, which finds it invalid only after all other checks.
func (d registerDevice) Submit(r *nbd.Request) {
	switch w := (registerWaiter{(*waiter)(r), d}); r.Op {
	case nbd.OpWrite:
		d.h.Trim(0, 0, w)
	case nbd.OpRead:
		d.h.Map(0, 0, nil, w)
	default:
		d.device.Submit(r)
	}
}

type registerWaiter struct {
	*waiter
	d registerDevice
}

func (w registerWaiter) Done(err error) {
	r, g := (*nbd.Request)(w.waiter), w.d.g
	if !errors.Is(err, block.Invalid) {
		r.Complete(err)
		return
	}
	time.AfterFunc(time.Duration(g.writeTime.Load()), func() { r.Complete(g.w.apply(w.d.v.Epoch(), r)) })
}

// leaderLink is a gateway's connection to the leader.
type leaderLink struct {
	*standalone.Leader
	g *simGateway
}

func (l leaderLink) Invoke(ctx context.Context, method string, req, reply any, _ ...grpc.CallOption) error {
	if method != pb.Metadata_NoteAttached_FullMethodName && l.g.cutOff() {
		return metadata.ToStatus(&metadata.Redirect{Reason: "cut off"})
	}
	return l.Leader.Invoke(ctx, method, req, reply)
}

type simMetadata struct {
	*metadata.Client
	g *simGateway
}

func (m simMetadata) OpenVolume(ctx context.Context, r metadata.OpenRequest) (metadata.Opened, error) {
	w := m.g.w
	if v, err := w.admin.Volume(ctx, "v"); err == nil && v.Access.Held().IsIncoming(r.Caller.Name) {
		if w.realTime { // a starved owner would look dead
			return metadata.Opened{}, block.Held
		}
		r.Takeover = true // as with --force, which must make no difference
	}
	o, err := m.Client.OpenVolume(ctx, r)
	if err == nil && !o.Locked {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.epoch > 0 && !o.CleanHandover {
			w.unclean++
		}
		w.epoch = max(w.epoch, o.Volume.Epoch)
	}
	return o, err
}

func (m simMetadata) Promote(ctx context.Context, id block.VolumeID, seen metadata.AccessNumber, client string) error {
	err := m.Client.Promote(ctx, id, seen, client)
	if m.g.losesReplies.Load() {
		return block.Unavailable
	}
	return err
}

// NoteAttachedUnder never waits: its caller holds a mutex, which would stop virtual time.
func (m simMetadata) NoteAttachedUnder(ctx context.Context, id block.VolumeID, e block.VolumeEpoch, n metadata.NoteNumber,
	all []metadata.Attachment, list metadata.AccessNumber) error {
	if m.g.cutOff() {
		return block.Unavailable
	}
	return m.Client.NoteAttachedUnder(ctx, id, e, n, all, list)
}

// peerNetwork holds back a gateway's traffic to other gateways while noPeers is set.
type peerNetwork struct {
	network.Network
	g *simGateway
}

func (n peerNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if n.g.noPeers.Load() {
		<-ctx.Done()
		return nil, fmt.Errorf("no route: %w", ctx.Err())
	}
	nc, err := n.Network.Dial(ctx, addr)
	return &peerConn{Conn: nc, g: n.g}, err
}

type peerConn struct {
	net.Conn
	g      *simGateway
	closed atomic.Bool
}

func (c *peerConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	for ; c.g.noPeers.Load(); time.Sleep(100 * time.Millisecond) {
		if c.closed.Load() {
			return 0, net.ErrClosed
		}
	}
	return n, err
}

func (c *peerConn) CloseWrite() error { return c.Conn.(interface{ CloseWrite() error }).CloseWrite() }

func (c *peerConn) Close() error {
	c.closed.Store(true)
	if !c.g.noPeers.Load() { // otherwise the owner does not learn of it until its keepalive fails
		return c.Conn.Close()
	}
	timer := time.AfterFunc(time.Minute, func() { c.Conn.Close() })
	c.g.w.t.Cleanup(func() { timer.Stop() })
	return c.SetDeadline(time.Now())
}
