package wireclient

import (
	"bytes"
	"context"
	"net"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/wire"
)

// replyTimeout is how long a daemon may take to answer.
const replyTimeout = 30 * time.Second

// Peer is another copy of a protection group.
type Peer struct {
	Segment block.SegmentID
	Node    block.NodeID
	Disk    block.DiskID
	Address string
}

// Conn is a connection for querying one copy of a group. It is not safe for concurrent use.
type Conn struct {
	// Ident identifies the remote segment in requests.
	Ident wire.Identity
	nc    net.Conn
	r     *wire.Reader
	clock clock.Clock
	stop  func() bool
	level wire.Level // the daemon's protocol version
}

// Connect connects to a peer's daemon. ident supplies the cluster, volume, group and epochs for
// requests; the segment id comes from the peer. The connection is closed when ctx ends. Error
// kinds: those of Call.Dial.
func Connect(ctx context.Context, to Peer, ident wire.Identity, sender string, c clock.Clock, certs *certs.Peers) (*Conn, error) {
	call := Call{Cluster: ident.Cluster, Node: to.Node, Disk: to.Disk, Address: to.Address, Purpose: wire.ForPeers, Sender: sender, Clock: c, Certs: certs}
	nc, r, welcome, err := call.Dial(ctx)
	if err != nil {
		return nil, err
	}
	ident.Segment = to.Segment
	p := NewConn(ctx, nc, r, ident, c)
	p.level = welcome.Level
	return p, nil
}

// NewConn wraps a connection that Call.Dial has returned, and closes it when ctx ends. The Conn
// sends only requests that every release supports.
func NewConn(ctx context.Context, nc net.Conn, r *wire.Reader, ident wire.Identity, c clock.Clock) *Conn {
	return &Conn{Ident: ident, nc: nc, r: r, clock: c, stop: context.AfterFunc(ctx, func() { nc.Close() })}
}

// Close closes the connection.
func (p *Conn) Close() {
	p.stop()
	p.nc.Close()
}

// Send writes a request. Receive returns the replies in the order of the requests.
func (p *Conn) Send(frame []byte) error {
	_ = p.nc.SetDeadline(p.clock.Now().Add(replyTimeout))
	if _, err := p.nc.Write(frame); err != nil {
		return block.Wrap(block.Unavailable, err, "sending a request to a peer")
	}
	return nil
}

// Receive returns the next reply, which must be of type t or its variant with cipher metadata. If
// the reply has a payload, it is returned in a buffer that the caller must release. Error kinds:
// those of a refusal, Unavailable.
func (p *Conn) Receive(t wire.Type) (h wire.Header, meta []byte, buf *slab.Buffer, err error) {
	_ = p.nc.SetDeadline(p.clock.Now().Add(replyTimeout))
	h, meta, err = p.r.Next()
	if err != nil {
		return h, nil, nil, block.Wrap(block.Unavailable, err, "waiting for %v", t)
	}
	if h.Type.Plain() != t {
		return h, nil, nil, Refusal(h, meta)
	}
	if h.PayloadLen > 0 {
		buf = slab.Get(h.PayloadLen)
		if err := p.r.Payload(buf.Bytes()); err != nil {
			buf.Release()
			return h, nil, nil, block.Wrap(block.Unavailable, err, "receiving %v", t)
		}
	}
	return h, meta, buf, nil
}

// Exchange sends a request and receives its reply, which must be of type t. See Receive.
func (p *Conn) Exchange(frame []byte, t wire.Type) (meta []byte, buf *slab.Buffer, err error) {
	if err = p.Send(frame); err == nil {
		_, meta, buf, err = p.Receive(t)
	}
	return meta, buf, err
}

// receiveMeta returns the meta part of the next reply, which must be of type t, and drops any payload.
func (p *Conn) receiveMeta(t wire.Type) ([]byte, error) {
	_, meta, buf, err := p.Receive(t)
	if buf != nil {
		buf.Release()
	}
	return meta, err
}

// Standing asks the daemon for the log positions of the given segments.
func (p *Conn) Standing(places ...wire.Place) ([]wire.Stand, error) {
	if err := p.Send((&wire.Standing{Places: places}).Append(nil, 1)); err != nil {
		return nil, err
	}
	return p.Stands(len(places))
}

// Place returns the volume, group and id of the remote segment.
func (p *Conn) Place() wire.Place {
	return wire.Place{Volume: p.Ident.Volume, PG: p.Ident.PG, Segment: p.Ident.Segment}
}

// Quote makes later requests carry the peer's membership epoch, if that is higher than ours, so that
// the peer does not refuse them. Ours is behind while our segment is dropped from its group (R29), or
// until a gateway tells it of a change. This is safe because fetching data commits nothing: it is
// enough that both segments have accepted the same volume epoch (R20).
func (p *Conn) Quote(s *wire.Stand) { p.Ident.Member = max(p.Ident.Member, s.Member) }

// Stands receives the reply to a STANDING request for n segments.
func (p *Conn) Stands(n int) ([]wire.Stand, error) {
	meta, err := p.receiveMeta(wire.TypeStandings)
	if err != nil {
		return nil, err
	}
	var m wire.Standings
	if err := m.Decode(meta); err != nil {
		return nil, err
	}
	if len(m.Stands) != n {
		return nil, block.Errorf(block.Invalid, "received %d log positions, but requested those of %d segments", len(m.Stands), n)
	}
	return m.Stands, nil
}

// Version reads the version of block b that was current from since up to at (see wire.Read), and
// verifies the checksum that came with it. seal is zero if the block is not encrypted. Error kinds:
// those of the refusal, NotFound (the peer does not have that version), Version (the peer is too
// old to identify versions), Corrupt, Invalid.
func (p *Conn) Version(b block.Index, since, at block.LSN) (payload []byte, seal block.CipherMeta, err error) {
	if p.level < wire.VersionsLevel {
		return nil, seal, block.Errorf(block.Version, "the peer runs an older release, which may return another version of the block: upgrade it")
	}
	return p.read(wire.Read{Identity: p.Ident, Since: since, At: at, Block: b, Count: 1, Mending: true})
}

// Block reads one block as of an LSN. Error kinds: those of Version.
//
// Deprecated: an older peer answers with any version of the block. Use Version.
func (p *Conn) Block(at block.LSN, b block.Index) (payload []byte, seal block.CipherMeta, err error) {
	return p.read(wire.Read{Identity: p.Ident, At: at, Block: b, Count: 1, Mending: true})
}

// read sends a READ of one block and returns the answer.
func (p *Conn) read(m wire.Read) (payload []byte, seal block.CipherMeta, err error) {
	if err := p.Send(m.Append(nil, wire.TypeRead, 1)); err != nil {
		return nil, seal, err
	}
	h, meta, buf, err := p.Receive(wire.TypeData)
	if err != nil {
		return nil, seal, err
	}
	if buf != nil {
		payload = bytes.Clone(buf.Bytes())
		buf.Release()
	}
	var d wire.Data
	if err := d.Decode(meta, h.Type, len(payload)); err != nil {
		return nil, seal, err
	}
	switch {
	case len(payload) == 0:
		return nil, seal, block.Errorf(block.NotFound, "the peer has no data for block %d", m.Block)
	case len(payload) != block.Size || len(d.Sums) != 1:
		return nil, seal, block.Errorf(block.Invalid, "requested one block, received %d bytes", len(payload))
	case len(d.Seals) == 1:
		seal = d.Seals[0]
	}
	return payload, seal, wire.VerifyBlocks(payload, d.Sums)
}
