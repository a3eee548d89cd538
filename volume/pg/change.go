package pg

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// A group's segments change while it is written to (R23 to R27, R29). The metadata
// service decides each configuration; the machine is told (Reconfigure) and
// counts with it from then on. With two sets in force:
//
//	told ──a read quorum of the old set has installed it──▶ sync point P* known
//	     ──all that join have everything up to P*──▶ Caught: to be marked hydrated
//	     ──a write quorum of the new set, too──▶ MayFinish: it may stay alone
//
// The machine proves, its shell proposes. Nobody joins when a group goes on without a lost
// zone; two join when it takes the zone back (R29).
//
// A change may be cancelled while the group is being opened. Not taken: opening the volume anew then.
// That is simpler to prove, but closes all groups for the sake of one.

// MayReconfigure reports whether the machine can take this configuration now: it
// serves, and no writer before this one can still read from a segment that the new
// configuration may lack (R14). A group that is not open yet takes one only: the
// old set alone, when its change was cancelled. It may be that it cannot be opened
// with both (protocol §2.7). After AbandonPlacement it takes any newer one.
func (m *Machine) MayReconfigure(next *quorum.Config) bool {
	return m.LeaseSettled() || m.closed() && (m.cfg.Quorum.TakenBack(next) || m.abandoned && next.Epoch > m.cfg.Quorum.Epoch)
}

// Change is how far a change of the segments has come, as far as this writer
// can prove.
type Change struct {
	// Joint: two sets are in force.
	Joint bool
	// Point is P* of rule R26, 0 while it is not known.
	Point block.LSN
	// Caught: all that join have everything up to Point, and are not all marked
	// hydrated yet.
	Caught bool
	// MayFinish: the new set may be left alone in force.
	MayFinish bool
}

// Change returns how far the change under way has come.
func (m *Machine) Change() Change {
	q := m.cfg.Quorum
	c := Change{Joint: q.Joint(), Point: m.syncPoint}
	if !c.Joint || !m.LeaseSettled() || m.syncPoint == 0 {
		return c
	}
	c.Caught = len(q.Unhydrated) > 0 && q.Caught(m.syncPoint, m.sclOf)
	c.MayFinish = q.MayFinish(m.syncPoint, m.sclOf)
	return c
}

// reconfigure takes the configuration that the metadata service has decided.
// What is committed stays committed, whatever the new sets say (R27).
func (m *Machine) reconfigure(now Time, next *quorum.Config) {
	if !m.MayReconfigure(next) || next.Epoch < m.cfg.Quorum.Epoch {
		return
	}
	if m.closed() {
		// A writer before this one may read from members that leave, fenced or not.
		m.cfg.Departed = m.cfg.Departed || !mutant.On(mutant.CancelUnwaited)
	}
	before := m.cfg.Quorum
	m.cfg.Quorum = next
	if next.Epoch == before.Epoch {
		return // the same sets; a member may count as hydrated now
	}
	m.seat(before, next)
	m.installed, m.syncPoint, m.abandoned = 0, 0, false
	for i := range m.members {
		switch mb := &m.members[i]; {
		case mb.serving(): // a member that was not told refuses a CATCHUP
			m.send(now, Send{Kind: SendPing, Member: quorum.Member(i)})
		case mb.state == Refusing, mb.state == Joining:
			m.up(now, quorum.Member(i))
		}
	}
	m.tryRecover(now)
	if m.phase >= Opening {
		m.advance(now)
	}
}

// noteInstalled notes that a member has the configuration in force on its disk, by its own
// word. It takes the sync point when enough of the old set have it.
func (m *Machine) noteInstalled(i quorum.Member, a *wire.Ack) {
	q := m.cfg.Quorum
	if !q.Joint() || a.Member < q.Epoch {
		return
	}
	m.installed = m.installed.Add(i)
	if m.syncPoint == 0 && m.phase == Open && q.OldSettled(m.installed) {
		// What is committed is below it anyway, but for what a damaged disk
		// has lost of what it had acknowledged.
		m.syncPoint = max(q.SyncPoint(m.installed, m.sclOf), m.committed)
	}
}
