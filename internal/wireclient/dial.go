package wireclient

import (
	"cmp"
	"context"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/tlsconn"
	"github.com/sextantdisk/sextant/wire"
)

const (
	// DialTimeout is how long a daemon may take to accept a connection.
	DialTimeout = 5 * time.Second
	// handshakeTimeout is how long a daemon may take to answer HELLO.
	handshakeTimeout = 5 * time.Second
	// peerAckTimeout is how long a peer's machine may leave packets unacknowledged (L4).
	peerAckTimeout = 7 * time.Second
)

// Call describes a connection to make: the target daemon, the sender, and the purpose.
type Call struct {
	Cluster block.ClusterID
	Node    block.NodeID
	Disk    block.DiskID
	Address string
	Purpose wire.Purpose
	Sender  string // for the daemon's log
	Clock   clock.Clock
	Certs   *certs.Peers // nil disables TLS
	// Within is how long the daemon may take to accept the connection; 0 means DialTimeout.
	Within time.Duration
}

// Dial connects to the daemon and performs the handshake. The returned connection is a
// *net.TCPConn, or a *tlsconn.Conn that wraps one, and has no deadline. Error kinds: Unavailable,
// Mismatch, those of a refusal, and those of certs.Peers.Call.
func (c Call) Dial(ctx context.Context) (nc net.Conn, r *wire.Reader, w wire.Welcome, err error) {
	dialCtx, cancel := context.WithTimeout(ctx, cmp.Or(c.Within, DialTimeout))
	defer cancel()
	conn, err := dialerFor(c.Purpose).DialContext(dialCtx, "tcp", c.Address)
	if err != nil {
		return nil, nil, w, block.Wrap(block.Unavailable, err, "node %s", c.Node)
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	_ = conn.SetDeadline(c.Clock.Now().Add(handshakeTimeout))
	// The certificate must belong to this node's daemon (C6).
	nc, err = tlsconn.Dial(ctx, c.Certs, conn, certs.Name{Role: certs.Segment, ID: string(c.Node)})
	if err == nil {
		r = wire.NewReader(nc)
		w, err = c.handshake(nc, r)
	}
	// If ctx has ended, another goroutine closes the connection, possibly later. Do not return it:
	// a caller that waits on it with epoll (volume.ackReader) would never notice the close.
	if !stop() && err == nil {
		err = block.Wrap(block.Unavailable, context.Cause(ctx), "connection attempt canceled")
	}
	if err != nil {
		conn.Close()
		return nil, nil, w, block.Wrap(block.KindOf(err), err, "node %s at %s", c.Node, c.Address)
	}
	return nc, r, w, nil
}

// dialerFor returns the dialer for a kind of connection. Connections between segment daemons set
// TCP_USER_TIMEOUT, so that the kernel detects dropped packets (L4). Gateway connections cannot:
// when a daemon with a slow disk stops reading, a gateway's records fill its receive window, which
// also trips that timeout. A peer's requests are too small to fill the window.
func dialerFor(p wire.Purpose) *net.Dialer {
	if p != wire.ForPeers {
		return &net.Dialer{}
	}
	return &net.Dialer{
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 2 * time.Second, Interval: time.Second},
		Control: func(_, _ string, c syscall.RawConn) error {
			return c.Control(func(fd uintptr) {
				// If this fails, replyTimeout still detects a dead connection.
				_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(peerAckTimeout.Milliseconds()))
			})
		},
	}
}

// handshake sends HELLO, and checks that the daemon that answers is the one that was called (R1).
func (c *Call) handshake(nc net.Conn, r *wire.Reader) (w wire.Welcome, err error) {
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
		return w, block.Errorf(block.Mismatch, "reached node %s with disk %v, but expected disk %v", w.Node, w.Disk, c.Disk)
	}
	return w, nc.SetDeadline(time.Time{})
}

// Refusal converts an unexpected reply to an error.
func Refusal(h wire.Header, meta []byte) error {
	if h.Type != wire.TypeRefuse {
		return block.Errorf(block.Invalid, "unexpected %v frame in reply", h.Type)
	}
	var m wire.Refuse
	if err := m.Decode(meta); err != nil {
		return err
	}
	return m.Err()
}
