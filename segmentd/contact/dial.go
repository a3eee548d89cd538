package contact

import (
	"context"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/secret"
	"github.com/sextantdisk/sextant/internal/trust"
	"github.com/sextantdisk/sextant/wire"
)

const (
	// DialTimeout is how long a daemon may take to accept a connection.
	DialTimeout = 5 * time.Second
	// greetTimeout is how long it may take to answer HELLO.
	greetTimeout = 5 * time.Second
	// peerSilence is how long a peer's machine may leave packets unacknowledged (L4).
	peerSilence = 7 * time.Second
)

// Call says which daemon is called, by whom, and what for.
type Call struct {
	Cluster block.ClusterID
	Node    block.NodeID
	Disk    block.DiskID
	Address string
	Purpose wire.Purpose
	Sender  string // for the daemon's log
	Clock   clock.Clock
	Certs   *trust.Peers // nil: without TLS
	// Within is how long the daemon may take to accept the connection; 0: DialTimeout.
	Within time.Duration
}

// Dial connects to the daemon and greets it. The connection is a *net.TCPConn, or a *secret.Conn above one. It
// has no deadline then. Error kinds: Unavailable, Mismatch, those of a refusal, and of trust.Peers.Call.
func (c Call) Dial(ctx context.Context) (nc net.Conn, r *wire.Reader, w wire.Welcome, err error) {
	within := c.Within
	if within == 0 {
		within = DialTimeout
	}
	dialCtx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	conn, err := dialerFor(c.Purpose).DialContext(dialCtx, "tcp", c.Address)
	if err != nil {
		return nil, nil, w, block.Wrap(block.Unavailable, err, "node %s", c.Node)
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	_ = conn.SetDeadline(c.Clock.Now().Add(greetTimeout))
	// Whoever answers must be the node's own daemon (C6).
	nc, err = secret.Call(ctx, c.Certs, conn, trust.Name{Role: trust.Segment, ID: string(c.Node)})
	if err == nil {
		r = wire.NewReader(nc)
		w, err = c.greet(nc, r)
	}
	// Once ctx has ended, another goroutine closes the connection, maybe only later: nobody may
	// get it, for who waits for it with epoll (volume.ackTaker) never hears of that.
	if !stop() && err == nil {
		err = block.Wrap(block.Unavailable, context.Cause(ctx), "the caller has gone")
	}
	if err != nil {
		conn.Close()
		return nil, nil, w, block.Wrap(block.KindOf(err), err, "node %s at %s", c.Node, c.Address)
	}
	return nc, r, w, nil
}

// dialerFor returns the dialer for a kind of connection. On connections to peers the kernel
// detects dropped packets (L4). Gateways cannot use that: TCP_USER_TIMEOUT also expires when
// a daemon with a slow disk stops reading, and unlike a peer's small requests, their records
// then fill its receive window.
func dialerFor(p wire.Purpose) *net.Dialer {
	if p != wire.ForPeers {
		return &net.Dialer{}
	}
	return &net.Dialer{
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 2 * time.Second, Interval: time.Second},
		Control: func(_, _ string, c syscall.RawConn) error {
			return c.Control(func(fd uintptr) {
				// Without the option, answerTimeout still ends the connection.
				_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(peerSilence.Milliseconds()))
			})
		},
	}
}

// greet says HELLO. The daemon must be the very one that was called (R1).
func (c *Call) greet(nc net.Conn, r *wire.Reader) (w wire.Welcome, err error) {
	hello := wire.Hello{Cluster: c.Cluster, Disk: c.Disk, Purpose: c.Purpose, Node: c.Node, Sender: c.Sender}
	if c.Certs.Secret() {
		hello.Sender = c.Certs.Name().String() + " " + c.Sender // C6
	}
	if _, err := nc.Write(hello.Append(nil, wire.HelloTag())); err != nil {
		return w, err
	}
	h, meta, err := r.Next()
	if err != nil {
		return w, c.Certs.Refused(err, "it")
	}
	if h.Type != wire.TypeWelcome {
		return w, Refusal(h, meta)
	}
	if err := w.Decode(meta); err != nil {
		return w, err
	}
	w.Level = h.Tag.Daemon()
	if w.Cluster != c.Cluster || w.Disk != c.Disk || w.Node != c.Node {
		return w, block.Errorf(block.Mismatch, "node %s with disk %v answered, disk %v was called", w.Node, w.Disk, c.Disk)
	}
	return w, nc.SetDeadline(time.Time{})
}

// Refusal is the error in an answer that is not what was asked for.
func Refusal(h wire.Header, meta []byte) error {
	if h.Type != wire.TypeRefuse {
		return block.Errorf(block.Invalid, "%v is not an answer to this", h.Type)
	}
	var m wire.Refuse
	if err := m.Decode(meta); err != nil {
		return err
	}
	return m.Err()
}
