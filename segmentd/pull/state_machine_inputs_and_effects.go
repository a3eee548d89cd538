package pull

import (
	"github.com/sextantdisk/sextant/internal/block"
)

// InputKind is the type of an Input.
type InputKind uint8

// The inputs of a Machine.
const (
	// Begin starts a pull up to UpTo. Peers is the number of peers that the caller knows: 0, or 1
	// if the writer has named a peer that has everything up to UpTo. SCL and Floor (the oldest
	// readable LSN) are this segment's. Mixed is set if an earlier pull copied only some of the
	// changed blocks.
	Begin InputKind = iota + 1
	// Found reports that there are Peers peers. The peer from Begin, if any, is the first. The
	// caller must ask each peer for its log position, and follow up with Stands or Lost.
	Found
	// Stands reports the log position of Peer, in Stand.
	Stands
	// Page reports records from Peer. Prev is the predecessor of the first record, and Last is the
	// last record, or 0 if there were none. Own is the highest record on this segment's chain that
	// is not above Prev.
	Page
	// Saved reports that a page is on disk, and the resulting SCL. It follows each Page that had
	// records, even if they do not continue this segment's log.
	Saved
	// Gone reports that the log of Peer does not reach back far enough.
	Gone
	// Begun reports that the log is ready for copied blocks. It needs the leaves (2 MiB block
	// ranges) that changed after Since.
	Begun
	// Marks reports a list of changed leaves from Peer, as of LSN Cut. If More is set, the list
	// continues at block Next.
	Marks
	// Taken reports that the leaf at Block, which Peer read as of LSN Cut, is on disk.
	Taken
	// Hydrated reports that the log has finished the copy and accepts records again. SCL is this
	// segment's new SCL.
	Hydrated
	// Lost reports that Peer has stopped answering, or has sent an unexpected reply.
	Lost
	// Stop aborts the pull with Err.
	Stop
)

// Input is one event for a Machine. Kind determines which fields are used.
type Input struct {
	Kind             InputKind
	Peer             Peer
	Peers            int
	Stand            Stand
	UpTo, SCL, Floor block.LSN
	Mixed            bool
	Prev, Last, Own  block.LSN
	Since, Cut       block.LSN
	Marks            []Mark
	More             bool
	Next, Block      block.Index
	Err              error
}

// EffectKind is the type of an Effect.
type EffectKind uint8

// The effects that a Machine requests from its caller.
const (
	// AskRecords fetches the records in (After, UpTo] from Peer. Answer with Page and then Saved,
	// or with Gone or Lost.
	AskRecords EffectKind = iota + 1
	// Discover looks up the peers. Answer with Found.
	Discover
	// BeginHydration prepares the log to accept blocks copied from peers. Answer with Begun.
	BeginHydration
	// AskMarks asks Peer to list the leaves (2 MiB block ranges) that changed after LSN After,
	// starting at Block. Answer with Marks or Lost.
	AskMarks
	// AskLeaf fetches the leaf at Block from Peer. Answer with Taken or Lost.
	AskLeaf
	// Hydrate finishes the copy, so that the log continues with the records after LSN Cut. Answer
	// with Hydrated.
	Hydrate
)

// Effect is one action for the caller to perform.
type Effect struct {
	Kind        EffectKind
	Peer        Peer
	After, UpTo block.LSN
	Block       block.Index
	Cut         block.LSN
}

// Step processes one input. The returned effects are valid until the next call. Once the phase is
// Done or Failed, Step ignores its input and returns no effects.
func (m *Machine) Step(in Input) []Effect {
	m.effects = m.effects[:0]
	if m.phase == Done || m.phase == Failed || m.phase == Idle && in.Kind != Begin {
		return nil
	}
	switch in.Kind {
	case Begin:
		m.begin(&in)
	case Found:
		m.found = true
		m.peers = append(m.peers, make([]donor, in.Peers-len(m.peers))...)
		for i := range m.peers {
			m.peers[i].reported = m.peers[i].failed
		}
	case Stands:
		d := &m.peers[in.Peer]
		d.reported, d.Stand = true, in.Stand
	case Page:
		m.handlePage(&in)
	case Saved:
		m.unsaved--
		m.scl = max(m.scl, in.SCL)
	case Gone:
		d := &m.peers[in.Peer]
		d.noLog, d.gone = true, m.after
		m.asked = false
	case Begun:
		m.since, m.next, m.mixed = in.Since, 0, true
		m.asked = false
	case Marks:
		m.handleMarks(&in)
	case Taken:
		m.handleTaken(&in)
	case Hydrated:
		m.handleHydrated(&in)
	case Lost:
		m.handleLost(&in)
	case Stop:
		m.phase, m.err = Failed, in.Err
	}
	m.advance()
	return m.effects
}

func (m *Machine) begin(in *Input) {
	if m.phase != Idle {
		return
	}
	m.phase, m.upTo, m.scl, m.after, m.floor, m.mixed = Records, in.UpTo, in.SCL, in.SCL, in.Floor, in.Mixed
	m.peers, m.from, m.empty, m.diverged = make([]donor, in.Peers), -1, in.SCL == 0, unknown
	for i := range m.peers {
		m.peers[i] = donor{Stand: Stand{Usable: true, SCL: in.UpTo, Readable: unknown}, reported: true}
	}
}

// advance issues the next requests for the current phase.
func (m *Machine) advance() {
	switch m.phase {
	case Records:
		m.fetchRecords()
	case Listing:
		m.list()
	case Copying:
		m.copyLeaves()
	}
}

func (m *Machine) ask(e Effect) { m.effects = append(m.effects, e) }

// handleLost marks a peer as failed, so that its request is reissued to another peer.
func (m *Machine) handleLost(in *Input) {
	d := &m.peers[in.Peer]
	if m.phase == Copying && in.Block != noBlock {
		d.leaves--
		m.inFlight--
		m.todo = append(m.todo, in.Block)
	} else if m.from == in.Peer {
		m.asked, m.from = false, -1
	}
	d.reported, d.failed = true, true
}

// noBlock is the Block of a Lost input whose request was not for a leaf.
const noBlock = ^block.Index(0)

// LostPeer returns a Lost input for a request that was not for a leaf.
func LostPeer(p Peer) Input { return Input{Kind: Lost, Peer: p, Block: noBlock} }
