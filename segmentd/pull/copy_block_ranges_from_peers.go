package pull

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
)

// listDonor returns the peer to ask for the list of changed leaves (2 MiB block ranges). It picks
// the peer with the highest floor (oldest readable LSN). That floor must not be below this
// segment's floor, or a copy that has begun could not finish. listDonor returns -1 if there is no
// such peer, or after abandonLeaves.
func (m *Machine) listDonor() Peer {
	if m.abandoned {
		return -1
	}
	return m.best(m.newer, func(a, b *donor) bool { return a.Readable > b.Readable })
}

// newer reports whether a peer's blocks are recent enough to be worth copying to this segment.
func (m *Machine) newer(d *donor) bool {
	return d.Readable > 0 && d.Readable >= m.floor && (m.mixed || d.SCL > m.scl)
}

// ahead reports whether copying a peer's blocks advances this segment. It does if the peer's floor
// (oldest readable LSN) is above this segment's, because fetching records resumes from the peer's
// floor. Copying from a peer that lags equally would gain nothing.
func (m *Machine) ahead(d *donor) bool { return d.Readable > m.floor && d.SCL > m.scl }

// peerHasRecords reports whether some peer must have all records above this segment's floor (oldest
// readable LSN). That is true of a peer whose log reaches further and whose own floor is no higher.
// The case matters after a power failure: floors become durable later than records, so every peer's
// floor may have fallen back below the blocks that were already copied.
func (m *Machine) peerHasRecords() bool {
	for i := range m.peers {
		if d := &m.peers[i]; m.usable(Peer(i)) && d.Readable <= m.floor && d.SCL > m.scl {
			return true
		}
	}
	return false
}

// hasAllRecords reports whether this segment itself has all records from its floor (oldest readable
// LSN) up to where a peer's records begin. That holds if this segment's SCL has reached the floor
// or the SCL of the most advanced peer that answered. Other segments may then be waiting for this
// segment's records. A peer that has since failed is still considered, because it may be unable to
// read just one range of blocks.
func (m *Machine) hasAllRecords() bool {
	var top *donor
	for i := range m.peers {
		if d := &m.peers[i]; d.reported && d.Usable && d.Readable != unknown && (top == nil || d.SCL > top.SCL) {
			top = d
		}
	}
	return top != nil && top.SCL > 0 && min(top.SCL, top.Readable) <= m.scl
}

// recordsSince reports whether all records above this segment's floor (oldest readable LSN) are
// available, from a peer or locally.
func (m *Machine) recordsSince() bool { return m.peerHasRecords() || m.hasAllRecords() }

// floorIsCut reports whether the segment can stop copying blocks and replay records from its floor
// (oldest readable LSN) instead. It can if all its blocks are as of the floor or newer, and the
// later records are available.
func (m *Machine) floorIsCut() bool { return m.since == m.floor && m.recordsSince() }

// startListing begins or restarts hydration (copying blocks from peers) in the log. Once the log is
// ready, the machine asks a peer which block ranges have changed.
func (m *Machine) startListing() {
	m.phase, m.asked, m.from = Listing, true, -1
	m.ask(Effect{Kind: BeginHydration})
}

// list requests the next part of the list of leaves (2 MiB block ranges) that have changed.
func (m *Machine) list() {
	if m.asked {
		return
	}
	if m.from < 0 || !m.usable(m.from) || m.next == 0 {
		m.from = m.listDonor()
		m.next, m.todo, m.total, m.cut = 0, nil, 0, unknown // a list must come from one peer
	}
	switch {
	case m.from < 0 && m.floorIsCut():
		m.phase, m.cut = Ending, m.floor
		m.ask(Effect{Kind: Hydrate, Cut: m.cut})
		return
	case m.from < 0:
		m.fail(block.Unavailable, "no peer is available to list the changed block ranges")
		return
	}
	m.asked = true
	m.ask(Effect{Kind: AskMarks, Peer: m.from, After: m.since, Block: m.next})
}

// handleMarks handles one part of a peer's list of changed leaves (2 MiB block ranges). It queues
// the leaves that are newer at the peer than here.
func (m *Machine) handleMarks(in *Input) {
	m.asked = false
	if in.Peer != m.from || m.phase != Listing {
		return
	}
	m.lowerCut(in.Cut)
	for _, k := range in.Marks {
		if k.Own < k.MaxLSN {
			m.todo = append(m.todo, k.Block)
		}
	}
	m.next = in.Next
	if in.More {
		return
	}
	m.phase, m.total, m.from = Copying, len(m.todo), -1
}

// lowerCut records that some copied data is as of LSN cut. It keeps the lowest such LSN, because
// fetching records must resume from there.
func (m *Machine) lowerCut(cut block.LSN) {
	if cut < m.cut || mutant.On(mutant.HighestCut) {
		m.cut = cut
	}
}

// copyLeaves requests the remaining leaves (2 MiB block ranges) from up to MaxDonors peers. Once
// all leaves are on disk, it asks the log to finish the copy.
func (m *Machine) copyLeaves() {
	if len(m.todo) == 0 {
		if m.inFlight == 0 || mutant.On(mutant.HydratedEarly) {
			m.phase = Ending
			m.ask(Effect{Kind: Hydrate, Cut: m.cut})
		}
		return
	}
	worth := m.newer
	if m.best(m.ahead, higher) >= 0 {
		worth = m.ahead
	}
	for n := 1; n <= LeafWindow; n++ { // spread the leaves evenly
		donors := 0
		for i := range m.peers {
			d := &m.peers[i]
			if !m.usable(Peer(i)) || !worth(d) || donors == MaxDonors {
				continue
			}
			donors++
			if len(m.todo) == 0 || d.leaves >= n {
				continue
			}
			d.leaves++
			m.inFlight++
			m.ask(Effect{Kind: AskLeaf, Peer: Peer(i), Block: m.todo[0]})
			m.todo = m.todo[1:]
		}
	}
	switch {
	case m.inFlight > 0:
	case m.floorIsCut():
		m.abandonLeaves()
	default:
		m.fail(block.Unavailable, "no available peer has the remaining %d of %d block ranges", len(m.todo), m.total)
	}
}

// abandonLeaves gives up on the leaves (block ranges) that no peer can supply, perhaps because they
// are corrupt. That is safe because all records above this segment's floor are available again, and
// can be replayed instead. It restarts the hydration, so that a partly received leaf counts as not
// received.
func (m *Machine) abandonLeaves() {
	m.abandoned = true
	m.startListing()
}

// handleTaken records that a leaf (a 2 MiB block range) from a peer is on disk.
func (m *Machine) handleTaken(in *Input) {
	m.peers[in.Peer].leaves--
	m.inFlight--
	m.lowerCut(in.Cut)
}

// handleHydrated switches back to fetching records after all blocks have been copied.
func (m *Machine) handleHydrated(in *Input) {
	m.phase, m.scl, m.after, m.floor = Records, in.SCL, in.SCL, m.cut
	m.mixed, m.empty, m.diverged, m.abandoned, m.asked, m.from = false, false, unknown, false, false, -1
	for i := range m.peers {
		m.peers[i].noLog = false
	}
}
