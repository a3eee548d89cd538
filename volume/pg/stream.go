package pg

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// feed gets the log to the members: each is sent what it lacks, or told to fetch it from a peer.
type feed struct {
	copies
	reads readPoints
	stamp Time // of the last message; stamps are strictly rising
	fx    Effects
}

// send adds a message, with the progress that goes with each. Stamps rise strictly, so that
// an answer's stamp says which messages it covers. They run ahead of the clock by as many
// nanoseconds as messages share an instant.
func (f *feed) send(now Time, s Send) {
	f.stamp = max(now, f.stamp+1)
	s.Progress = wire.Progress{Floor: f.floor(), Committed: f.committed, Stamp: wire.Stamp(f.stamp)}
	mb := &f.members[s.Member]
	mb.spoken = now
	if s.Kind == SendJoin {
		// Until the answer has come we count what the member acknowledged
		// before, and it may have lost that: it must conclude nothing from
		// what is committed (segment.Core.Complete).
		s.Progress.Floor, s.Progress.Committed = 0, 0
		mb.joinStamp = f.stamp
	}
	mb.told = s.Progress.Floor
	f.fx.Sends = append(f.fx.Sends, s)
}

func (f *feed) up(now Time, i quorum.Member) {
	mb := &f.members[i]
	mb.reason, mb.sent, mb.waits = "", 0, false
	f.join(now, i)
}

// join fences member i and asks where it stands. Messages of one connection keep their
// order, so the answer covers all that went before.
func (f *feed) join(now Time, i quorum.Member) {
	f.members[i].state = Joining
	if f.phase != Idle {
		f.send(now, Send{Kind: SendJoin, Member: i})
	}
}

// settle decides whether member i gets the stream or must catch up first.
func (f *feed) settle(now Time, i quorum.Member, a *wire.Ack, joined bool) {
	mb := &f.members[i]
	if mb.state == Streaming && !joined {
		if a.Gap {
			f.join(now, i) // something was lost on the way: begin again
			return
		}
		f.stream(now, i)
		return
	}
	k, links := f.ring.linksTo(mb.scl, f.tail)
	// A member that stopped on another branch above the recovery point may
	// still have the point itself: offer it our EPOCH_OPEN. If it does not
	// link the answers say Gap from then on, and it catches up.
	mayLink := joined && !a.Gap && mb.scl > f.point && mb.scl.Epoch() < f.cfg.Epoch &&
		f.ring.len() > 0 && f.ring.at(0).LSN == f.open
	switch {
	case links:
		mb.state, mb.reason = Streaming, ""
		mb.sent = mb.scl
		if k == f.ring.len() {
			mb.sent = f.tail
		}
		f.stream(now, i)
	case mayLink:
		mb.state, mb.reason = Streaming, ""
		mb.sent = mb.scl
		f.stream(now, i)
	case a.CatchingUp:
		mb.state = CatchingUp
		mb.asked = now
	default:
		f.lag(now, i)
	}
}

// lag stops the stream to member i; it has to catch up from a peer.
func (f *feed) lag(now Time, i quorum.Member) {
	mb := &f.members[i]
	if mb.state != Lagging && mb.state != CatchingUp || mb.scl > mb.askedSCL {
		mb.asked = longAgo // at once: the last round has brought something
	}
	mb.state = Lagging
	f.catchUp(now, i)
}

// catchUp sends a lagging member to a peer that has what it lacks (R8, R20).
func (f *feed) catchUp(now Time, i quorum.Member) {
	mb := &f.members[i]
	if mb.state != Lagging || now-mb.asked < RetryEvery || !f.takesData(now, mb) {
		return
	}
	upTo := f.committed
	if f.phase == Opening {
		upTo = f.point
		if mb.scl > f.point {
			upTo = f.open // it stands on another branch: only what is above brings it over
		}
	}
	if mb.scl > mb.askedSCL {
		mb.useless = 0
	}
	best := f.donorFor(i, upTo)
	if best < 0 && mb.useless != 0 {
		mb.useless = 0 // all have had their turn: begin again
		best = f.donorFor(i, upTo)
	}
	if best < 0 {
		return
	}
	mb.useless = mb.useless.Add(best)
	mb.state, mb.asked, mb.askedSCL = CatchingUp, now, mb.scl
	f.send(now, Send{Kind: SendCatchUp, Member: i, Donor: best, UpTo: upTo})
}

// collect sends every streaming member what was issued since.
func (f *feed) collect(now Time) {
	if f.phase != Open && f.phase != Opening {
		return
	}
	for i := range f.members {
		if f.members[i].state == Streaming {
			f.stream(now, quorum.Member(i))
		}
	}
}

// stream sends member i what its link has room for.
func (f *feed) stream(now Time, i quorum.Member) {
	if f.members[i].sent != f.tail {
		f.streamUpTo(now, i, f.allowance(i))
	}
}

// streamUpTo sends member i what it has not been sent, within its window (B6), until the
// allowance is used up (L1). EPOCH_OPEN needs no allowance. It returns the bytes sent.
//
// A member whose place the ring has passed becomes lagging, also when the ring holds nothing
// more. Otherwise it would lack the rest until the next write.
func (f *feed) streamUpTo(now Time, i quorum.Member, allowance block.ByteCount) (sent block.ByteCount) {
	mb := &f.members[i]
	k := f.ring.firstAfter(mb.sent)
	if k == f.ring.len() {
		if mb.sent < f.tail {
			f.lag(now, i)
		}
		return 0
	}
	if first := f.ring.at(k); first.Prev != mb.sent && first.LSN != f.open {
		f.lag(now, i)
		return 0
	}
	window, data := f.window(mb), f.takesData(now, mb)
	for k < f.ring.len() {
		n, meta, payload := k, 0, 0
		for n < f.ring.len() {
			r := f.ring.at(n)
			if r.end > window || !data && len(r.Payload) > 0 || !wire.Room(n-k, meta, payload, &r.Record) {
				break
			}
			if sent >= allowance && r.LSN != f.open {
				f.awaitTurn(i)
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
		f.send(now, Send{Kind: SendRecords, Member: i, Records: f.ring.view(k, n)})
		mb.sent = f.ring.at(n - 1).LSN
		k = n
	}
	return sent
}

// window is the byte position, on the scale of Record.end, up to which member mb may be
// sent records: SendWindow beyond what it has acknowledged. When the ring has passed the
// member's place, mb.acked has that from before; if not, the window stays shut until what
// is on its way is acknowledged.
func (c *copies) window(mb *member) block.ByteCount {
	k := c.ring.firstAfter(mb.scl)
	switch {
	case k < c.ring.len():
		if r := c.ring.at(k); r.Prev == mb.scl || r.LSN == c.open {
			mb.acked = r.end - r.size()
		}
	case mb.scl >= c.tail:
		mb.acked = c.issued
	}
	return mb.acked + SendWindow
}
