package pg

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/volume/quorum"
)

// Links describes the connections to a group's members, which the group shares with other groups.
// The machine calls its methods during steps and from Machine.Member.
type Links interface {
	// Room returns how many bytes of records member i may be sent now, without queueing for its
	// turn on the shared connection (L1).
	Room(i quorum.Member) block.ByteCount
	// Stalled reports whether the connection to member i is open but answers nothing (L4).
	Stalled(i quorum.Member) bool
}

// CompleteWithin is how soon after a commit a member must acknowledge it to count as
// complete (L5).
const CompleteWithin = 5 * time.Second

// unlimited is how many bytes a machine without Links may send to a member.
const unlimited = block.ByteCount(1 << 62)

// allowance returns how many bytes member i may be sent now, without queueing for its turn on the
// shared connection.
func (m *Machine) allowance(i quorum.Member) block.ByteCount {
	switch {
	case m.cfg.Links == nil:
		return unlimited
	case m.members[i].awaitsTurn:
		return 0
	}
	return m.cfg.Links.Room(i)
}

// awaitTurn asks the caller of Step to queue member i for a turn to send on its connection, which
// is full.
func (m *Machine) awaitTurn(i quorum.Member) {
	if mb := &m.members[i]; !mb.awaitsTurn {
		mb.awaitsTurn = true
		m.fx.Waits = m.fx.Waits.Add(i)
	}
}

// turn sends up to allowance bytes to member i, whose turn on the shared connection has come. The
// member is queued again only if the allowance runs out.
func (m *Machine) turn(now Time, i quorum.Member, allowance block.ByteCount) {
	mb := &m.members[i]
	mb.awaitsTurn = false
	if mb.state == Streaming && m.phase >= Opening {
		m.fx.Sent = m.streamUpTo(now, i, allowance)
	}
}

// ping makes sure that member i has a request to answer, so that a dead connection is noticed (L4).
func (m *Machine) ping(now Time, i quorum.Member) {
	switch mb := &m.members[i]; {
	case m.phase == Idle:
	case mb.serving():
		m.send(now, Send{Kind: SendPing, Member: i})
		m.fx.Owed = true
	case mb.state == Joining: // its JOIN is outstanding
		m.fx.Owed = true
	}
}

// stalled reports whether member i is connected and its link is stalled.
func (m *Machine) stalled(i quorum.Member) bool {
	return m.cfg.Links != nil && m.members[i].state != Unreachable && m.cfg.Links.Stalled(i)
}

// commitHistory samples the highest committed LSN over time, to find out what was committed
// CompleteWithin ago and so should have been acknowledged by every member.
type commitHistory struct {
	recent []commitSample // oldest first, at most one every sampleInterval
	due    block.LSN      // was committed at least CompleteWithin ago
}

type commitSample struct {
	at  Time
	lsn block.LSN
}

const sampleInterval = CompleteWithin / 10

// note records the highest committed LSN. awake is when the gateway last resumed from a pause.
// Earlier samples are dropped, because their acknowledgements may have arrived while the gateway
// was not running.
func (h *commitHistory) note(now, awake Time, committed block.LSN) {
	old := 0
	for _, sample := range h.recent {
		if sample.at >= awake {
			if now-sample.at < CompleteWithin {
				break
			}
			h.due = sample.lsn
		}
		old++
	}
	h.recent = h.recent[:copy(h.recent, h.recent[old:])]
	last := commitSample{distantPast, h.due}
	if n := len(h.recent); n > 0 {
		last = h.recent[n-1]
	}
	if committed > last.lsn && now-last.at >= sampleInterval {
		h.recent = append(h.recent, commitSample{now, committed})
	}
}

// demote changes a connected member's status to unreachable if its link has stopped answering, or to
// lagging if its acknowledgements are late (L5). Commits and reads do not depend on that status.
func (m *Machine) demote(i quorum.Member, s *MemberStatus) {
	switch {
	case mutant.On(mutant.ConnectedMeansComplete):
	case m.stalled(i):
		s.State, s.Reason = Unreachable, "its node does not answer"
	case s.State == Streaming && m.sclOf(i) < m.history.due:
		s.State, s.Reason = Lagging, "its acknowledgements are late"
	}
}
