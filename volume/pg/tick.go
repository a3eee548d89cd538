package pg

import (
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// tick does what time asks for: the fence's grace, retries, held writes, the
// end of a former lease, pings.
func (m *Machine) tick(now Time) {
	m.tryRecover(now)
	if m.phase == Open && m.holdUntil != 0 && m.leaseOver(now) {
		m.trim()
	}
	m.failHeld()
	m.checkStuck(now)
	if m.phase != Idle {
		for i := range m.members {
			m.tickMember(now, quorum.Member(i))
		}
	}
	m.trim()
}

func (m *Machine) tickMember(now Time, i quorum.Member) {
	mb := &m.members[i]
	switch mb.state {
	case Refusing:
		if now-mb.asked >= RetryEvery {
			m.up(now, i)
		}
	case CatchingUp:
		if now-mb.asked >= 2*RetryEvery { // no sign of life from the catch-up
			mb.state = Lagging
			m.catchUp(now, i)
		}
	case Lagging:
		m.catchUp(now, i)
	}
	if mb.state < Streaming || mb.state == Refusing || now-mb.spoken < PingEvery {
		return
	}
	installs := m.cfg.Quorum.Joint() && !m.installed.Has(i)
	// A member that is full, or damaged, is told where all stand until it is no more.
	ails := (mb.full || mb.damaged) && now-mb.spoken >= RetryEvery
	if installs || now-m.active < ActiveFor || mb.told < m.floor() || ails {
		m.send(now, Send{Kind: SendPing, Member: i})
	}
}

// failHeld fails writes that have waited longer than the volume allows (B5).
// Records that were issued stay in the ring: they may still come through, as
// any unanswered write may (B7).
func (m *Machine) failHeld() {
	keep, hold := m.waiting[:0], m.holdFor()
	for _, r := range m.waiting {
		if waited := m.waited(r); waited < hold || len(r.Payload) == 0 && waited < m.cfg.Hold {
			keep = append(keep, r)
			continue
		}
		m.fail(r)
	}
	clear(m.waiting[len(keep):])
	m.waiting = keep
	answered := m.committed
	if m.holdUntil != 0 {
		answered = m.open
	}
	for k := m.ring.firstAfter(answered); k < m.ring.len(); k++ {
		r := m.ring.at(k)
		if m.waited(r) < hold {
			break
		}
		if r.Type != wire.RecordOpen && !r.failed {
			r.failed = true
			m.fx.Failed = append(m.fx.Failed, r)
		}
	}
}

// waited is how long the gateway has held a record, by the holdClock.
func (m *Machine) waited(r *Record) Time { return m.clock.since(m.now, r.issued) }

// checkStuck notices an opening that cannot come to an end in this epoch: no member that
// has the recovery point is there, and may give it. Another point may be chosen only under
// a higher epoch, because EPOCH_OPEN may already be somewhere.
func (m *Machine) checkStuck(now Time) {
	if m.phase != Opening {
		return
	}
	for i := range m.members {
		if mb := &m.members[i]; mb.state == Streaming && !mb.damaged && m.has(quorum.Member(i), m.point) {
			m.stuckAt = never
			return
		}
	}
	if m.stuckAt == never {
		m.stuckAt = now
	}
	m.fx.Stuck = now-m.stuckAt >= StuckAfter
}
