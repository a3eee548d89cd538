// Package memnet is a network in memory, for tests that run in virtual time (testing/synctest).
//
// It behaves like TCP on one machine: a port has one listener, a dial succeeds before it is
// accepted, buffers are bounded, and each direction can be closed separately. net.Pipe and gRPC's
// bufconn have no addresses, backlog or half-close.
package memnet

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"syscall"
)

const (
	firstFreePort = 20000
	backlog       = 1024
)

var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// Network implements network.Network. Hosts must be IP addresses.
type Network struct {
	mu        sync.Mutex
	listeners map[uint16]*listener // by port
	nextPort  uint16
}

// New returns a network without listeners.
func New() *Network {
	return &Network{listeners: make(map[uint16]*listener), nextPort: firstFreePort}
}

// Reserve returns a loopback address whose port Listen will not pick for port 0.
func (n *Network) Reserve() netip.AddrPort {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.nextPort++
	return netip.AddrPortFrom(loopback, n.nextPort-1)
}

// Listen accepts connections at addr. Port 0 picks a port that it has not picked before.
func (n *Network) Listen(addr string) (net.Listener, error) {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, opError("listen", err)
	}
	if at.Port() == 0 {
		at = netip.AddrPortFrom(at.Addr(), n.Reserve().Port())
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners[at.Port()] != nil {
		return nil, opError("listen", syscall.EADDRINUSE)
	}
	l := &listener{network: n, at: at, pending: make(chan *Conn, backlog)}
	n.listeners[at.Port()] = l
	return l, nil
}

// Dial connects to addr from 127.0.0.1.
func (n *Network) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return n.DialFrom(ctx, loopback, addr)
}

// DialFrom connects to addr from the given host.
func (n *Network) DialFrom(ctx context.Context, host netip.Addr, addr string) (net.Conn, error) {
	if err := ctx.Err(); err != nil {
		return nil, opError("dial", err)
	}
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, opError("dial", err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[to.Port()]
	if l == nil || l.at != to && !l.at.Addr().IsUnspecified() || len(l.pending) == backlog {
		return nil, opError("dial", syscall.ECONNREFUSED)
	}
	from, up, down := netip.AddrPortFrom(host, 1), newPipe(), newPipe()
	l.pending <- &Conn{in: up, out: down, local: to, remote: from}
	return &Conn{in: down, out: up, local: from, remote: to}, nil
}

func opError(op string, err error) error { return &net.OpError{Op: op, Net: "tcp", Err: err} }

type listener struct {
	network *Network
	at      netip.AddrPort
	pending chan *Conn // sent to and closed under network.mu
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.at) }

func (l *listener) Accept() (net.Conn, error) {
	if c, ok := <-l.pending; ok {
		return c, nil
	}
	return nil, opError("accept", net.ErrClosed)
}

// Close frees the port, and closes the connections that were not accepted.
func (l *listener) Close() error {
	l.network.mu.Lock()
	defer l.network.mu.Unlock()
	if l.network.listeners[l.at.Port()] != l {
		return opError("close", net.ErrClosed)
	}
	delete(l.network.listeners, l.at.Port())
	close(l.pending)
	for c := range l.pending {
		c.Close()
	}
	return nil
}
