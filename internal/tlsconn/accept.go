package tlsconn

import (
	"errors"
	"io"
	"net"
	"runtime"
	"time"

	"github.com/sextantdisk/sextant/internal/certs"
)

// AcceptBlocking authenticates the accepted socket c (see certs.Peers.Take), and limits concurrent
// handshakes with slots. It is for callers that use ordinary blocking reads and writes.
func AcceptBlocking(p *certs.Peers, c net.Conn, slots HandshakeSlots) (net.Conn, certs.Name, error) {
	if p == nil {
		return c, certs.Name{}, nil
	}
	g := &limitedConn{c, slot{slots: slots}}
	s, peer, err := p.Take(g)
	g.slot.end()
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, certs.ErrPlain) {
		drain(c)
	}
	return s, peer, err
}

// drain reads and discards the data of a rejected peer. The peer has been sent the reason, but
// closing a socket with unread data resets the connection, which could discard that message.
func drain(c net.Conn) {
	_ = c.SetReadDeadline(time.Now().Add(closeTimeout))
	_, _ = io.Copy(io.Discard, io.LimitReader(c, writeBytes))
}

// limitedConn is a connection that holds a handshake slot only while it is not waiting for the peer.
type limitedConn struct {
	net.Conn
	slot slot
}

// Read gives up the handshake slot while it waits for the peer.
func (g *limitedConn) Read(p []byte) (int, error) {
	g.slot.release()
	n, err := g.Conn.Read(p)
	g.slot.acquire()
	return n, err
}

// slotsPerCPU is the number of handshake slots per CPU.
const slotsPerCPU = 2

// HandshakeSlots is a semaphore that limits how many handshakes are computed at once, so that
// unauthenticated peers cannot take the CPUs away from I/O (C10). A nil value means no limit.
type HandshakeSlots chan struct{}

// NewHandshakeSlots returns the handshake slots for one server.
func NewHandshakeSlots() HandshakeSlots {
	return make(HandshakeSlots, slotsPerCPU*runtime.GOMAXPROCS(0))
}

// slot tracks whether one handshake holds a slot. A connection gives up its slot while it waits for
// the peer.
type slot struct {
	slots HandshakeSlots // nil after the handshake
	held  bool
}

// acquire waits for a handshake slot, and release frees it.
func (t *slot) acquire() {
	if t.slots != nil && !t.held {
		t.slots <- struct{}{}
		t.held = true
	}
}

func (t *slot) release() {
	if t.held {
		<-t.slots
		t.held = false
	}
}

// end releases the slot when the handshake is over. Later calls of acquire do nothing.
func (t *slot) end() {
	t.release()
	t.slots = nil
}
