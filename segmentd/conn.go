package segmentd

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/batchwriter"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/internal/tlsconn"
	"github.com/sextantdisk/sextant/segmentd/segment"
	"github.com/sextantdisk/sextant/wire"
)

// Per-connection limits.
const (
	// replyBytes limits the replies queued for a peer that is not reading. Above it, the connection
	// stops reading requests.
	replyBytes = 16 * block.MiB
	// flushBytes is the amount of queued replies that is sent even if more requests are buffered.
	flushBytes = 256 * block.KiB
)

// conn is one connection. Its goroutine owns all fields except w, tasks and finisher.
type conn struct {
	s      *Server
	serial segment.Connection
	nc     net.Conn   // the socket
	peer   certs.Name // from the peer's certificate; zero without TLS
	// level is the protocol version that the peer announced in its HELLO.
	level wire.Level
	r     *wire.Reader
	w     *batchwriter.Writer
	log   *slog.Logger

	round    *round    // messages received but not yet answered
	reads    readBatch // the round's short reads that wait for the disk
	finisher finisher
	head     []byte // scratch for encoding
	// giving is the size of the segment whose leaves the peer copies. Each pull has its own connection.
	giving block.ByteCount
	// tasks tracks the connection's goroutines that read from disk, create segments or hash payloads.
	tasks sync.WaitGroup
}

func (s *Server) serve(from *client) {
	nc := from.Conn
	defer s.clients.untrack(nc)
	c := &conn{s: s, serial: segment.Connection(s.clients.accepted.Add(1)), nc: nc, r: from.reader, log: s.log.With("peer", nc.RemoteAddr().String())}
	if tcp, ok := nc.(*net.TCPConn); ok {
		_ = tcp.SetNoDelay(true)
	}
	link, err := c.authenticate(from)
	if err != nil && !errors.Is(err, certs.ErrPlain) {
		if s.handshakeWarnings.Allow() {
			c.log.Warn("peer is not authenticated as part of the cluster, connection closed", "err", err)
		}
		c.linger()
		return
	}
	c.w = batchwriter.New(link, func(error) { nc.Close() })
	defer c.w.Close()
	defer c.setGiving(0)
	defer s.chains.locked(func(s *chainStore) { s.Disconnected(c) })
	defer c.tasks.Wait()
	defer c.reads.finish(c) // a read that has begun holds its buffer and its log files
	c.round = &round{c: c}
	c.finisher.init()
	defer func() { c.round.abandon() }()
	defer c.finisher.tasks.Wait()
	if err := c.handshake(err); err != nil {
		if s.handshakeWarnings.Allow() {
			c.log.Warn("handshake failed, connection closed", "err", err)
		}
		return
	}
	err = c.loop()
	if !errors.Is(err, io.EOF) && !errors.Is(err, net.ErrClosed) && s.ctx.Err() == nil {
		c.log.Warn("connection ended", "err", err)
	}
}

// handshake runs the handshake, which verifies that each side has reached the intended peer (R1, trap
// T27). If tlsErr is not nil, the peer connected without the required TLS, and is sent a refusal
// that says so.
func (c *conn) handshake(tlsErr error) error {
	_ = c.nc.SetDeadline(clock.Deadline(helloTimeout))
	h, meta, err := c.r.Next()
	if err != nil {
		return err
	}
	var m wire.Hello
	if h.Type != wire.TypeHello || h.PayloadLen != 0 {
		return block.Errorf(block.Invalid, "first frame is %v, not HELLO", h.Type)
	}
	if err := m.Decode(meta); err != nil {
		return err
	}
	id := &c.s.id
	c.log, c.level = c.log.With("sender", m.Sender), h.Tag.Caller()
	switch {
	case tlsErr != nil:
		err = block.Errorf(block.Invalid, "node %s requires TLS: start the connecting process with --certs, or the node with --cluster-tls on", id.Node)
	case !m.IsFor(id.Cluster, id.Disk, id.Node):
		err = block.Errorf(block.Mismatch, "this is node %s, disk %v of cluster %v, but the caller expected node %s, disk %v of cluster %v",
			id.Node, id.Disk, id.Cluster, m.Node, m.Disk, m.Cluster)
	default:
		err = c.authorizeHello(&m)
	}
	if err != nil {
		c.refuse(h.Tag, err)
		c.w.Flush()
		return err
	}
	c.s.clients.setPurpose(c.nc, m.Purpose)
	welcome := wire.Welcome{Cluster: id.Cluster, Disk: id.Disk, Boot: id.Boot, Node: id.Node}
	c.send(welcome.Append(c.head[:0], wire.WelcomeTag(h.Tag)), nil, nil)
	c.w.Flush()
	return c.nc.SetDeadline(time.Time{})
}

// loop reads frames until the connection closes. It handles all buffered frames, waits for the disk
// once, and then sends all replies together.
func (c *conn) loop() error {
	for {
		h, meta, err := c.r.Next()
		if err != nil {
			return err
		}
		if err := c.handle(h, meta); err != nil {
			return err
		}
		if c.r.Buffered() && !c.round.full() && len(c.reads.ops) < wire.ReadBatch {
			if c.w.QueuedBytes() >= flushBytes {
				c.w.Flush()
			}
			continue
		}
		c.endRound()
		if c.w.QueuedBytes() > replyBytes {
			if err := c.w.Drain(c.s.ctx); err != nil {
				return err
			}
		}
	}
}

// handle processes one frame. An error closes the connection, because the stream is out of sync.
func (c *conn) handle(h wire.Header, meta []byte) error {
	if err := authorize(c.peer, h.Type); err != nil {
		return c.skipAndRefuse(h, err)
	}
	if refused, err := c.refuseIfDiskFailed(h); refused {
		return err
	}
	switch h.Type.Plain() {
	case wire.TypeWrite:
		return c.handleWrite(h, meta)
	case wire.TypeChainedWrite:
		return c.handleChainedWrite(h, meta)
	case wire.TypePush:
		return c.handlePush(h, meta)
	case wire.TypeForward:
		return c.handleForward(h, meta)
	case wire.TypeCancel:
		return c.handleCancel(h, meta)
	case wire.TypeRead:
		return c.handleRead(h, meta)
	case wire.TypePing:
		return c.handlePing(h, meta)
	case wire.TypeJoin:
		return c.handleJoin(h, meta)
	case wire.TypeMap:
		return c.handleMap(h, meta)
	case wire.TypeFetch:
		return c.handleFetch(h, meta)
	case wire.TypeCatchUp:
		return c.handleCatchUp(h, meta)
	case wire.TypeMend:
		return c.handleMend(h, meta)
	case wire.TypeLeaves:
		return c.handleLeaves(h, meta)
	case wire.TypeTake:
		return c.handleTake(h, meta)
	case wire.TypeStanding:
		return c.handleStanding(h, meta)
	case wire.TypeDigest:
		return c.handleDigest(h, meta)
	}
	return block.Errorf(block.Invalid, "a segment daemon does not accept %v frames", h.Type)
}

// endRound replies to the batch of messages received so far, once it is durable. For a large batch,
// or behind an unfinished one, another goroutine waits for the disk so that receiving can go on.
func (c *conn) endRound() {
	c.finishReads()
	if c.round.empty() {
		c.w.Flush()
		return
	}
	if c.round.bytes < c.finisher.minBytes && c.finisher.idle() {
		c.round.finish()
		return
	}
	c.w.Flush()
	c.round = c.finisher.pass(c.round)
}

// send queues a frame. The caller may reuse head immediately.
func (c *conn) send(head, payload []byte, owner *slab.Buffer) {
	c.head = head[:0]
	if owner == nil {
		_ = c.w.Queue(head, payload, nil) // the reader detects a broken connection
		return
	}
	_ = c.w.Queue(head, payload, owner)
}

// checkCipherSupport refuses to send encrypted data to a peer that is too old to understand nonces
// and tags, because that peer would misinterpret the bare ciphertext. Error kind: Version.
func (c *conn) checkCipherSupport(seals []block.CipherMeta) error {
	if len(seals) == 0 || c.level >= wire.SealsLevel {
		return nil
	}
	return block.Errorf(block.Version, "this volume is encrypted, and the requesting process is too old to support encryption: upgrade it")
}

func (c *conn) skipAndRefuse(h wire.Header, why error) error {
	if err := c.r.Skip(h.PayloadLen); err != nil {
		return err
	}
	c.refuse(h.Tag, why)
	return nil
}

func (c *conn) refuse(tag wire.Tag, err error) {
	m := c.s.counters.refusal(err)
	c.send(m.Append(c.head[:0], tag), nil, nil)
}

func (c *conn) refuseWith(tag wire.Tag, m *wire.Refuse) {
	c.countRefusal(m)
	c.send(m.Append(c.head[:0], tag), nil, nil)
}

func (c *conn) countRefusal(m *wire.Refuse) {
	c.s.counters.Refused.Add(1)
	c.log.Debug("refused", "kind", m.Kind, "reason", m.Message)
}

func (c *conn) refuseNotFound(tag wire.Tag, id *wire.Identity) {
	c.refuse(tag, block.Errorf(block.NotFound, "segment %v is not on node %s", id.Segment, c.s.id.Node))
}

// admit looks up the segment that a message addresses, and checks the message with the given
// function. If either step fails, it sends a refusal and returns nil. It does not modify the
// segment.
func (c *conn) admit(tag wire.Tag, id *wire.Identity, rule func(*segment.Core, *wire.Identity) *wire.Refuse) *replica {
	rep, ok := c.s.segments.find(id.Segment)
	if !ok {
		c.refuseNotFound(tag, id)
		return nil
	}
	rep.mu.Lock()
	refuse := rule(rep.mu.core, id)
	rep.mu.Unlock()
	if refuse != nil {
		c.refuseWith(tag, refuse)
		return nil
	}
	return rep
}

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
