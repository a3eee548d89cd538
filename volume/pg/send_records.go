package pg

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// send adds a message to the effects and fills in its Progress. Each message gets a stamp, its send
// time, which replies echo. Stamps strictly increase, so that the stamp in a reply identifies the
// messages that the reply covers. Messages sent at the same instant get stamps one nanosecond
// apart, which may run slightly ahead of the clock.
func (m *Machine) send(now Time, s Send) {
	m.stamp = max(now, m.stamp+1)
	s.Progress = wire.Progress{Floor: m.Floor(), Committed: m.committed, Stamp: wire.Stamp(m.stamp)}
	mb := &m.members[s.Member]
	mb.lastSent = now
	if s.Kind == SendJoin {
		// Until the reply arrives, the commit point still relies on what the member acknowledged
		// earlier, which it may have lost. So the member must not use the commit point to judge
		// whether it is complete (see segment.Core.Complete).
		s.Progress.Floor, s.Progress.Committed = 0, 0
		mb.joinStamp = m.stamp
	}
	mb.sentFloor = s.Progress.Floor
	m.fx.Sends = append(m.fx.Sends, s)
}

func (m *Machine) up(now Time, i quorum.Member) {
	mb := &m.members[i]
	mb.reason, mb.sent, mb.awaitsTurn = "", 0, false
	m.join(now, i)
}

// join fences member i and asks for its position. Messages on a connection stay in order, so the
// reply covers all earlier messages.
func (m *Machine) join(now Time, i quorum.Member) {
	m.members[i].state = Joining
	if m.phase != Idle {
		m.send(now, Send{Kind: SendJoin, Member: i})
	}
}

// resync decides whether member i can be streamed to or must catch up first.
func (m *Machine) resync(now Time, i quorum.Member, a *wire.Ack, joined bool) {
	mb := &m.members[i]
	if mb.state == Streaming && !joined {
		if a.Gap {
			m.join(now, i) // a record was lost in transit: start over
			return
		}
		m.stream(now, i)
		return
	}
	k, links := m.ring.linksTo(mb.scl, m.tail)
	// A member whose log has a former writer's records beyond the LSN from which we continue may still
	// have that LSN itself, so offer it our first record, EPOCH_OPEN. If it lacks that record's
	// predecessor, its replies report Gap from then on and it catches up.
	mayLink := joined && !a.Gap && mb.scl > m.recoveryPoint && mb.scl.Epoch() < m.cfg.Epoch &&
		m.ring.len() > 0 && m.ring.at(0).LSN == m.openLSN
	switch {
	case links:
		mb.state, mb.reason = Streaming, ""
		mb.sent = mb.scl
		if k == m.ring.len() {
			mb.sent = m.tail
		}
		m.stream(now, i)
	case mayLink:
		mb.state, mb.reason = Streaming, ""
		mb.sent = mb.scl
		m.stream(now, i)
	case a.CatchingUp:
		mb.state = CatchingUp
		mb.lastAttempt = now
	default:
		m.lag(now, i)
	}
}

// lag stops streaming to member i, which has to catch up from a peer.
func (m *Machine) lag(now Time, i quorum.Member) {
	mb := &m.members[i]
	if mb.state != Lagging && mb.state != CatchingUp || mb.scl > mb.attemptSCL {
		mb.lastAttempt = distantPast // no delay: this is the first attempt, or the last one made progress
	}
	mb.state = Lagging
	m.catchUp(now, i)
}

// catchUp tells a lagging member to fetch the records that it lacks from a peer (R8, R20).
func (m *Machine) catchUp(now Time, i quorum.Member) {
	mb := &m.members[i]
	if mb.state != Lagging || now-mb.lastAttempt < RetryEvery || !m.acceptsData(now, mb) {
		return
	}
	upTo := m.committed
	if m.phase == Opening {
		upTo = m.recoveryPoint
		if mb.scl > m.recoveryPoint {
			upTo = m.openLSN // its log has diverged; only a higher record moves it to ours
		}
	}
	if mb.scl > mb.attemptSCL {
		mb.triedDonors = 0
	}
	best := m.donorFor(i, upTo)
	if best < 0 && mb.triedDonors != 0 {
		mb.triedDonors = 0 // every peer has been tried: start over
		best = m.donorFor(i, upTo)
	}
	if best < 0 {
		return
	}
	mb.triedDonors = mb.triedDonors.Add(best)
	mb.state, mb.lastAttempt, mb.attemptSCL = CatchingUp, now, mb.scl
	m.send(now, Send{Kind: SendCatchUp, Member: i, Donor: best, UpTo: upTo})
}

// collect sends the newly issued records to every streaming member.
func (m *Machine) collect(now Time) {
	if m.phase != Open && m.phase != Opening {
		return
	}
	for i := range m.members {
		if m.members[i].state == Streaming {
			m.stream(now, quorum.Member(i))
		}
	}
}

// stream sends member i as many records as its link has room for.
func (m *Machine) stream(now Time, i quorum.Member) {
	if m.members[i].sent != m.tail {
		m.streamUpTo(now, i, m.allowance(i))
	}
}

// streamUpTo sends member i its unsent records, up to SendWindow unacknowledged bytes (B6), until it
// has sent allowance bytes (L1). EPOCH_OPEN is exempt from the allowance. It returns the bytes sent.
//
// If the member's next record is no longer in memory, the member becomes lagging. This applies even if
// the ring is empty. Otherwise the gap would go unnoticed until the next write.
func (m *Machine) streamUpTo(now Time, i quorum.Member, allowance block.ByteCount) (sent block.ByteCount) {
	mb := &m.members[i]
	k := m.ring.firstAfter(mb.sent)
	if k == m.ring.len() {
		if mb.sent < m.tail {
			m.lag(now, i)
		}
		return 0
	}
	if first := m.ring.at(k); first.Prev != mb.sent && first.LSN != m.openLSN {
		m.lag(now, i)
		return 0
	}
	window, data := m.window(mb), m.acceptsData(now, mb)
	for k < m.ring.len() {
		n, meta, payload := k, 0, 0
		for n < m.ring.len() {
			r := m.ring.at(n)
			if r.end > window || !data && len(r.Payload) > 0 || !wire.Room(n-k, meta, payload, &r.Record) {
				break
			}
			if sent >= allowance && r.LSN != m.openLSN {
				m.awaitTurn(i)
				break
			}
			sent += r.size()
			meta += r.MetaSize()
			payload += len(r.Payload)
			n++
		}
		if n == k {
			break // until an ack opens the window, or the member gets a turn
		}
		m.send(now, Send{Kind: SendRecords, Member: i, Records: m.ring.view(k, n)})
		mb.sent = m.ring.at(n - 1).LSN
		k = n
	}
	return sent
}

// window returns the byte position, comparable to Record.end, up to which mb may be sent records.
// That is SendWindow beyond what mb has acknowledged. If the ring no longer holds the member's
// position, the last known value of mb.acked is used, and the window may stay closed until the
// records in flight are acknowledged.
func (m *Machine) window(mb *member) block.ByteCount {
	k := m.ring.firstAfter(mb.scl)
	switch {
	case k < m.ring.len():
		if r := m.ring.at(k); r.Prev == mb.scl || r.LSN == m.openLSN {
			mb.acked = r.end - r.size()
		}
	case mb.scl >= m.tail:
		mb.acked = m.issued
	}
	return mb.acked + SendWindow
}
