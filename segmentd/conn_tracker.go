package segmentd

import (
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/tlsconn"
	"github.com/sextantdisk/sextant/wire"
)

// frameTimeout is how long a peer may stall in the middle of a frame. TCP detects a peer that is
// gone; this timeout catches one that is alive but has stopped sending.
const frameTimeout = 30 * time.Second

// client is an accepted connection. Frames are read from it directly or through TLS. It tracks how
// long a read has been waiting for the rest of a frame or TLS record.
type client struct {
	net.Conn
	reader  *wire.Reader  // reads from this client, or from its TLS layer
	tls     *tlsconn.Conn // TLS layer on this client, or nil; set before the handshake
	purpose wire.Purpose  // 0 before the handshake

	reads   uint64        // mid-frame reads so far; owned by the connection's goroutine
	waiting atomic.Uint64 // number of the read that is blocked mid-frame, or 0

	seen  uint64    // value of waiting at the last check
	since time.Time // when that value was first seen
}

func newClient(nc net.Conn) *client {
	c := &client{Conn: nc}
	c.reader = wire.NewReader(c)
	return c
}

func (c *client) Read(p []byte) (int, error) {
	if !c.reader.Within() && (c.tls == nil || !c.tls.MidRecord()) {
		return c.Conn.Read(p)
	}
	c.reads++
	c.waiting.Store(c.reads)
	n, err := c.Conn.Read(p)
	c.waiting.Store(0)
	return n, err
}

// stalled reports whether the peer has stalled in the middle of a frame for frameTimeout. It
// records the current state for the next call.
func (c *client) stalled(now time.Time) bool {
	waiting := c.waiting.Load()
	if waiting == 0 || waiting != c.seen {
		c.seen, c.since = waiting, now
		return false
	}
	return now.Sub(c.since) >= frameTimeout
}

// clients is the set of a daemon's connections. Gateways and peers count toward the same limit.
type clients struct {
	accepted atomic.Uint64 // connections accepted so far

	mu struct {
		sync.Mutex
		conns  map[net.Conn]*client
		closed bool // no new connections are accepted
	}
}

func (c *clients) init() { c.mu.conns = map[net.Conn]*client{} }

// track adds a connection to the set, and reports whether there was room for it.
func (c *clients) track(add *client) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.closed || len(c.mu.conns) >= maxConns {
		return false
	}
	c.mu.conns[add.Conn] = add
	return true
}

func (c *clients) untrack(nc net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.mu.conns, nc)
}

func (c *clients) setPurpose(nc net.Conn, p wire.Purpose) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.mu.conns[nc]; known != nil {
		known.purpose = p
	}
}

func (c *clients) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.mu.conns)
}

// closeStalled closes the connections whose peers have stalled in the middle of a frame. The time
// spent handling a complete frame is not limited.
func (c *clients) closeStalled(now time.Time, log *slog.Logger) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for nc, known := range c.mu.conns {
		if known.stalled(now) {
			log.Warn("peer stalled in the middle of a frame, connection closed", "peer", nc.RemoteAddr().String())
			nc.Close()
		}
	}
}

// closeWriters closes the connections over which gateways send writes.
func (c *clients) closeWriters() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for nc, known := range c.mu.conns {
		if known.purpose == wire.ForWrites {
			nc.Close()
		}
	}
}

// close closes all connections and refuses new ones. It reports whether this was the first call.
func (c *clients) close() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.closed {
		return false
	}
	c.mu.closed = true
	for nc := range c.mu.conns {
		nc.Close()
	}
	return true
}
