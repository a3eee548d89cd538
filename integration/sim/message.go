package sim

import (
	"iter"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/chain"
	"github.com/sextantdisk/sextant/segmentd/pull"
	"github.com/sextantdisk/sextant/segmentd/segment"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/wire"
)

// sort is which message it is.
type sort uint8

const (
	msgJoin sort = iota + 1
	msgWrite
	msgPing
	msgCatchUp
	msgRead
	msgMend   // a block again that was damaged there
	msgAck    // back to the gateway, with Ack or Refuse
	msgData   // the answer to a read
	msgAsk    // from one node to another, for a pull
	msgAnswer // and back
	fromNodes = msgAck
)

// what is the part of a record that is not its place in the chain.
type what struct {
	typ   wire.RecordType
	first uint16
	count uint16
	copy  bool // made by the copy of a gateway
}

// what is a record of the gateway's.
func (g *gateway) what(r *pg.Record) what {
	return what{r.Type, uint16(r.Block), uint16(r.Count), g.copied(r.LSN)}
}

// blocks are those that have a version in it.
func (x what) blocks() iter.Seq[int] {
	return func(yield func(int) bool) {
		if x.typ == wire.RecordOpen {
			return
		}
		for b := int(x.first); b < int(x.first)+int(x.count) && yield(b); b++ {
		}
	}
}

// entry is a record as disks and chains have it.
type entry = chain.Entry[what]

// message is what is on its way. Messages lie in one pool and are used again;
// which fields count depends on the sort.
type message struct {
	no       int32 // in the pool
	sort     sort
	conn     *conn  // nil between nodes
	life     uint32 // of the connection, or of the node that asked
	number   segment.Connection
	id       wire.Identity
	group    int
	progress wire.Progress
	records  []entry
	payload  block.ByteCount // of the records
	ack      wire.Ack
	refuse   *wire.Refuse
	ok       bool

	at    block.LSN // read-point; after which LSN is fetched; the cut of what is given
	upTo  block.LSN
	found block.LSN // the version that a read found, or that is given; the cut of marks
	block int
	slot  uint32 // of the read
	gen   uint32

	from, to *node // between nodes; to is also the one that catches up
	segment  block.SegmentID

	// between nodes, for a pull
	source *source
	ask    pull.EffectKind // 0: where do you stand
	gone   bool            // the log does not reach back
	stand  pull.Stand
	marks  []pull.Mark
}

// mail has all messages: those on their way, and those to be used again.
type mail struct {
	messages []*message
	spare    []int32   // of messages
	slices   [][]entry // for records
}

// newMessage gives an empty message.
func (p *mail) newMessage(s sort) *message {
	if k := len(p.spare) - 1; k >= 0 {
		m := p.messages[p.spare[k]]
		p.spare = p.spare[:k]
		*m = message{no: m.no, sort: s, records: m.records[:0]}
		return m
	}
	m := &message{no: int32(len(p.messages)), sort: s}
	p.messages = append(p.messages, m)
	return m
}

func (p *mail) freeMessage(m *message) { p.spare = append(p.spare, m.no) }

// takeRecords takes a message's records from it.
func (p *mail) takeRecords(m *message) []entry {
	es := m.records
	m.records = nil
	if k := len(p.slices) - 1; k >= 0 {
		m.records, p.slices = p.slices[k], p.slices[:k]
	}
	return es
}

func (p *mail) freeRecords(es []entry) {
	if cap(es) > 0 {
		p.slices = append(p.slices, es[:0])
	}
}
