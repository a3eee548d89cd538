package segmentd

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/batchwriter"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/slab"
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
	// tasks tracks the connection's goroutines that read from disk or create segments.
	tasks sync.WaitGroup
}

// serve handles one connection until it closes.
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
	_ = c.nc.SetDeadline(c.s.clock.Now().Add(helloTimeout))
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

// endRound completes the current batch of messages (a round). It waits for the disk itself if the
// batch is small and no earlier one is in progress. Otherwise another goroutine waits.
func (c *conn) endRound() {
	c.finishReads()
	if c.round.empty() {
		c.w.Flush()
		return
	}
	if c.round.bytes < longRound && c.finisher.idle() {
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

// admit returns the segment that a message addresses, if rule accepts the message. Otherwise it
// sends a refusal and returns nil. admit itself does not modify the segment.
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
