// Package network is the interface through which a metadata member listens and dials.
//
// The product uses TCP. Tests in virtual time use package memnet, because the virtual clock does
// not advance while a goroutine waits for a socket.
package network

import (
	"context"
	"net"
)

// Network provides stream connections between addresses of the form HOST:PORT.
type Network interface {
	// Listen accepts connections at addr. Port 0 picks a free port.
	Listen(addr string) (net.Listener, error)
	// Dial connects to addr. ctx bounds only the attempt.
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// TCP is the machine's network.
type TCP struct{}

// Listen implements Network.
func (TCP) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }

// Dial implements Network.
func (TCP) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}
