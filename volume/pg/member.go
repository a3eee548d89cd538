package pg

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// State is how a member stands with its writer, as people see it.
type State uint8

// The states of a member.
const (
	Unreachable State = iota // no connection
	Joining                  // connected, its standing not known yet
	Streaming                // gets every record as it is issued
	Lagging                  // lacks records that the ring no longer has
	CatchingUp               // fetches them from a peer
	Refusing                 // answers, but takes nothing: see its reason
	// Full is how a member is shown that is connected and whose disk takes
	// no more data. It is no state of its own: such a member streams or
	// lags, see room.go.
	Full
)

var stateNames = [...]string{"unreachable", "joining", "streaming", "lagging", "catching-up", "refusing", "full"}

// String names the state; the names are part of the CLI's JSON contract.
func (s State) String() string { return stateNames[s] }

// member is what the writer knows of one segment.
type member struct {
	state  State
	reason string // of Refusing
	unmade bool   // of Refusing: its disk has no room for the segment itself

	scl     block.LSN // acknowledged; kept when the connection goes: durable is durable
	sent    block.LSN // last record sent on this connection
	waits   bool      // on its link's wait list (L1)
	damaged bool
	// wentBack: it joined again with less than it had acknowledged to us, and does not
	// say that it is damaged (D6). This lasts until it does.
	wentBack bool
	// full: its disk takes no more data, by its last word, which stands while
	// the connection is down; noData is until when it is sent none at all.
	full   bool
	noData Time
	// short is since when it has refused data for want of room and has got no
	// further; 0: it does not.
	short Time
	// acked is where scl lies on the scale of Record.end, or, when the ring
	// has passed it, where it lay at least.
	acked block.ByteCount

	heard     Time      // when the newest message that it answered was sent (R14)
	spoken    Time      // when it was last sent anything
	told      block.LSN // the floor that it was told last
	joinStamp Time      // of the last Join: an ack from there on answers it
	asked     Time      // when it was last told to catch up, or refused
	askedSCL  block.LSN // its SCL then
	// useless are the donors that were asked since it last got on: one may
	// have damage in its log just where this member needs it.
	useless quorum.Votes
}

// MemberStatus is a member's standing, for reports.
type MemberStatus struct {
	State   State
	Reason  string
	SCL     block.LSN
	Damaged bool
	// WentBack: its disk is an older one, and its node does not know yet (D6). Such a
	// member is Damaged, too. It is not said of one that has yet to join again: that may
	// be the next start of its node, which knows.
	WentBack bool
	// Lag is how many bytes of records it has not acknowledged, as far as
	// the ring can tell; LagRecords counts them.
	Lag        block.ByteCount
	LagRecords int
}

// Complete reports whether the copy is complete: it is streaming, undamaged, on a link that is
// not stalled, and has acknowledged what was committed CompleteWithin ago (L5).
func (s MemberStatus) Complete() bool { return s.State == Streaming && !s.Damaged }

// acked takes a member's word: the answer to a Join, cumulative progress, or
// the answer to a ping.
func (m *Machine) acked(now Time, i quorum.Member, a *wire.Ack) {
	mb := &m.members[i]
	if a.Epoch != m.cfg.Epoch || mb.state == Unreachable {
		return // an echo from before this connection or another epoch (I5)
	}
	if t := Time(a.Stamp); t > mb.heard && t <= m.stamp {
		mb.heard = t
		m.fx.Readable = m.phase == Open
	}
	if a.SCL > m.tail && a.SCL.Epoch() >= m.cfg.Epoch && !mutant.On(mutant.EpochShared) {
		// Another writer has used our epoch: the metadata service went back and gave it out
		// twice, or this gateway was copied while it ran. What the segments have under our
		// numbers may not be ours, so nothing of it can be answered. The volume is opened
		// anew, with a higher epoch (D10).
		m.die(a.SCL.Epoch())
		return
	}
	joined := mb.state == Joining && Time(a.Stamp) >= mb.joinStamp
	if mb.state == Joining && !joined {
		return // said before it had the Join
	}
	if a.SCL > mb.scl {
		mb.short = 0
	}
	mb.wentBack = !a.Damaged && (mb.wentBack || joined && m.lost(mb, a.SCL))
	if joined || a.SCL > mb.scl {
		mb.scl = a.SCL // after a Join even downwards: what a damaged disk has lost is lost
	}
	mb.damaged, mb.full = a.Damaged || mb.wentBack, a.Full
	m.fenced = m.fenced.Add(i)
	switch m.phase {
	case Fencing:
		if joined {
			mb.state = Streaming // provisionally: the recovery point decides
		}
		m.tryRecover(now)
	case Opening, Open:
		if mb.state != Refusing {
			m.settle(now, i, a, joined)
		}
		m.advance(now)
		m.noteInstalled(i, a)
	}
}

func (m *Machine) refused(now Time, i quorum.Member, r *wire.Refuse) {
	if r.Epoch > m.cfg.Epoch || r.Epoch == m.cfg.Epoch && r.Kind == block.Fenced {
		m.die(r.Epoch) // fenced under our own epoch: a copy of this gateway has joined since (D11)
		return
	}
	m.fx.Outdated = m.outdated(r)
	mb := &m.members[i]
	if mb.state == Unreachable {
		return
	}
	if r.Kind == block.NoSpace {
		mb.noData = now + RetryEvery
		if mb.short == 0 {
			mb.short = now
		}
		if mb.serving() { // what was on its way to it is lost; the rest it has
			mb.state, mb.asked = Lagging, now
			return // its next ack says whether it is full, or only short of room for a moment
		}
		mb.full = true // it cannot even be made
	}
	mb.state, mb.reason, mb.unmade, mb.asked = Refusing, r.Message, r.Kind == block.NoSpace, now
}

// serving reports whether the member is connected and its standing known.
func (mb *member) serving() bool {
	return mb.state == Streaming || mb.state == Lagging || mb.state == CatchingUp
}

// die ends the machine: a successor has the volume. Nothing is answered: what
// was not acknowledged is maybe, and its owners must learn neither success
// nor failure (R3, trap T32).
func (m *Machine) die(successor block.VolumeEpoch) {
	m.phase = Dead
	m.fx.Fenced = successor
}
