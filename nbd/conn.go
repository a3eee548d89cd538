package nbd

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sextantdisk/sextant/internal/boxcar"
	"github.com/sextantdisk/sextant/internal/takeover"
	"github.com/sextantdisk/sextant/internal/trust"
)

// Why a connection ends, beside errors of its socket.
var (
	errDisconnected = errors.New("client disconnected")
	errStopping     = errors.New("the server is shutting down")
	errSevered      = errors.New("connection cut")
)

// conn is one connection, from accept to end.
type conn struct {
	srv      *Server
	nc       net.Conn
	link     net.Conn        // what the client reads and writes: nc, or TLS above it
	raw      syscall.RawConn // of nc; nil if that is no socket
	accepted time.Time
	phase    phase     // guarded by Server.mu
	key      clientKey // the same
	// attachment is guarded by Server.mu, too.
	attachment string
	// party and displaced are guarded by Server.mu. Each connection of a name inherits displaced from the last.
	party     takeover.Party
	displaced takeover.History
	certified string     // whom the client's certificate names; set before it opens an export
	role      trust.Role // in that certificate, if the cluster's CA issued it
	expires   time.Time  // see Connected

	inlet inlet

	// The reader's own.
	in      reader
	waiting bool // something was submitted or queued since the last kick
	elders  []*elder

	// Set once, when the handshake has made a session.
	session
	w      *boxcar.Writer
	budget *budget

	// active counts requests that were submitted and are not complete,
	// plus one for the reader; quiet is closed when it comes to 0.
	active atomic.Int64
	quiet  chan struct{}
	// gone is closed when the connection is of no more use; severed says
	// so without a channel.
	gone    chan struct{}
	severed atomic.Bool
	// deaf is closed, by hush, when nothing more is submitted.
	deaf chan struct{}
	hush func()
	// heldAt is when a request of this connection last waited for room, in
	// nanoseconds since accepted; 0 for never. over: nothing more is submitted.
	heldAt atomic.Int64
	over   atomic.Bool
	// lastComplaint is when a failed request was last logged, in
	// nanoseconds since accepted; 0 for never.
	lastComplaint atomic.Int64

	mu struct {
		sync.Mutex
		stopping bool // the read deadline has passed for good
	}
}

func newConn(s *Server, nc net.Conn) *conn {
	deaf := make(chan struct{})
	c := &conn{
		srv:      s,
		nc:       nc,
		link:     nc,
		raw:      rawConn(nc),
		accepted: time.Now(),
		inlet:    inlet{src: nc},
		quiet:    make(chan struct{}),
		gone:     make(chan struct{}),
		deaf:     deaf,
		hush:     sync.OnceFunc(func() { close(deaf) }),
	}
	c.in = reader{src: &c.inlet, buf: make([]byte, handshakeBuffer)}
	return c
}

// client names the peer in logs.
func (c *conn) client() string { return c.nc.RemoteAddr().String() }

// local reports whether the client uses a Unix socket.
func (c *conn) local() bool { return c.nc.LocalAddr().Network() == "unix" }

// caller is the client as backends know it, during the handshake.
func (c *conn) caller() Caller {
	return Caller{Address: c.client(), Certificate: c.certified, Local: c.local(), Role: c.role}
}

// setDeadline bounds reads and writes during the handshake; the zero time
// lifts the bound. Once reading was stopped it stays so.
func (c *conn) setDeadline(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_ = c.nc.SetDeadline(t) // fails only on a closed connection
	if c.mu.stopping {
		_ = c.nc.SetReadDeadline(time.Unix(1, 0))
	}
}

// stopReading makes the reader end at its next read.
func (c *conn) stopReading() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.stopping = true
	_ = c.nc.SetReadDeadline(time.Unix(1, 0)) // fails only on a closed connection
}

// run is the life of a connection.
func (c *conn) run() {
	defer c.nc.Close()
	defer c.hush()
	log := c.srv.cfg.Log
	s, err := (&handshake{srv: c.srv, conn: c}).run()
	if err != nil {
		if c.srv.cfg.Metrics != nil && !errors.Is(err, errAborted) {
			c.srv.cfg.Metrics.HandshakeFailed()
		}
		log.Debug("handshake ended", "client", c.client(), "err", err)
		return
	}
	c.session = *s
	c.setDeadline(time.Time{})
	log = log.With("export", s.export.Name, "client", c.client())
	if c.certified != "" {
		log = log.With("certificate", c.certified)
	}
	c.transmit(log)
}

// transmit serves requests until the connection ends, then waits for what is
// in flight and closes the device.
func (c *conn) transmit(log *slog.Logger) {
	metrics := c.srv.cfg.Metrics
	if metrics != nil {
		metrics.ConnOpened(c.export.Name)
		defer metrics.ConnClosed(c.export.Name)
	}
	log.Info("connected")
	c.in.resize(requestBuffer)
	c.inlet.idle = c.kick
	c.budget = newBudget(c.srv.pool, int64(c.srv.cfg.ConnBytes), int64(c.srv.cfg.ConnRequests))
	c.w = boxcar.New(c.link, func(err error) { c.sever(err) })
	c.active.Store(1)
	c.srv.setPhase(c, phaseServing)
	c.elders = c.srv.eldersOf(c)

	why := c.readRequests()
	c.over.Store(true)
	c.waiting = true
	c.kick()
	c.hush()
	c.leave()
	<-c.quiet
	if err := c.dev.Close(); err != nil {
		log.Error("device did not close in good order", "err", err)
	}
	if !c.severed.Load() {
		c.part(why)
	}
	_ = c.w.Close() // all replies are out or were given up
	log.Info("disconnected", "why", why)
}

// kick tells the device that nothing more is at hand, and sends replies that
// were made meanwhile. It is called before the reader waits.
func (c *conn) kick() {
	if c.waiting {
		c.waiting = false
		c.dev.Kick()
		c.w.Flush()
	}
}

// leave ends what active has counted.
func (c *conn) leave() {
	if c.active.Add(-1) == 0 {
		close(c.quiet)
	}
}

// sever ends the connection without another word: its device has lost the
// volume, or it cannot be written to.
func (c *conn) sever(err error) {
	if c.cut() {
		c.srv.cfg.Log.Warn("connection cut", "export", c.export.Name, "client", c.client(), "err", err)
	}
}

// cut is sever without a line in the log; false if it was done before.
func (c *conn) cut() bool {
	if c.severed.Swap(true) {
		return false
	}
	close(c.gone)
	c.nc.Close()
	return true
}

// part takes leave of a client that is still there: the last replies go out,
// and it is left to the client to close first, within limits.
func (c *conn) part(why error) {
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeMax)
	defer cancel()
	if err := c.w.Drain(ctx); err != nil {
		return
	}
	if !errors.Is(why, errDisconnected) && !errors.Is(why, errStopping) {
		return
	}
	c.linger()
}

// linger says that nothing more comes, and waits for the client to close.
func (c *conn) linger() {
	half, ok := c.link.(interface{ CloseWrite() error })
	if !ok || half.CloseWrite() != nil {
		return
	}
	_ = c.nc.SetReadDeadline(time.Now().Add(lingerTimeMax)) // fails only on a closed connection
	_, _ = io.Copy(io.Discard, io.LimitReader(c.nc, int64(MaxPayload)))
}

// Flush implements Flusher.
func (c *conn) Flush() { c.w.Flush() }
