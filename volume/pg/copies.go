package pg

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// copies are the members of the group: how far each has the log, and whether it has room for more.
type copies struct {
	log
	members []member
	present quorum.Votes // members that are in a set
	fenced  quorum.Votes // members that have answered the fence
	donors  quorum.Votes // members that had the recovery point
	now     Time         // of the last step
}

// Member returns the state of one member.
func (c *copies) Member(i quorum.Member) MemberStatus {
	mb := &c.members[i]
	s := MemberStatus{State: mb.state, Reason: mb.reason, SCL: mb.scl, Damaged: mb.damaged, WentBack: mb.wentBack && mb.serving()}
	if mb.full && (mb.serving() || mb.state == Joining || mb.state == Refusing && mb.unmade) {
		s.State, s.Reason = Full, "its disk is full"
	}
	c.demote(i, &s)
	if k := c.ring.firstAfter(mb.scl); k < c.ring.len() {
		first := c.ring.at(k)
		s.Lag = c.issued - (first.end - first.size())
		s.LagRecords = c.ring.len() - k
	}
	return s
}

func (c *copies) down(i quorum.Member) {
	mb := &c.members[i]
	mb.state, mb.reason, mb.waits = Unreachable, "no connection", false
}

// lost reports whether a member that stands at scl has lost what it had acknowledged
// (D6). Only records of this writer count: they are on one chain, on which no segment
// goes back. One that stood on a branch of a former writer may, when it takes leaves.
func (c *copies) lost(mb *member, scl block.LSN) bool {
	return c.phase >= Opening && mb.scl >= c.open && scl < mb.scl
}

// sclOf is what member i counts for: only what lies on our own chain.
func (c *copies) sclOf(i quorum.Member) block.LSN {
	if scl := c.members[i].scl; scl >= c.open {
		return scl
	}
	return 0
}

// has reports whether member i surely has everything up to lsn: it is on our
// own chain, or it was one of those that had the recovery point.
func (c *copies) has(i quorum.Member, lsn block.LSN) bool {
	scl := c.members[i].scl
	return scl >= lsn && (scl >= c.open || c.donors.Has(i))
}

// donorFor is the member that has the most, and surely everything up to lsn,
// of those that have not been asked by member i in vain; -1 if there is none.
func (c *copies) donorFor(i quorum.Member, lsn block.LSN) quorum.Member {
	best := quorum.Member(-1)
	for k := range c.members {
		j, d := quorum.Member(k), &c.members[k]
		if j == i || d.state != Streaming || d.damaged || !c.has(j, lsn) || c.members[i].useless.Has(j) {
			continue
		}
		if best < 0 || d.scl > c.members[best].scl {
			best = j
		}
	}
	return best
}

// seat makes the members those of the new configuration. A member that is new, or gone,
// begins with nothing.
func (c *copies) seat(before, next *quorum.Config) {
	changed := quorum.Votes(0)
	for i, id := range next.Segments {
		switch {
		case i == len(c.members):
			c.members = append(c.members, newMember())
		case id != before.Segments[i]:
			c.members[i] = newMember()
			changed = changed.Add(quorum.Member(i))
		}
	}
	c.present = next.Members()
	c.fenced &^= changed
	c.donors &^= changed
	for i := range c.members {
		c.members[i].useless &^= changed
	}
}

// outdated reports whether a refusal says that a newer configuration is in
// force than this machine counts with: it is to be read anew (R27).
func (c *copies) outdated(r *wire.Refuse) bool {
	return r.Kind == block.Stale && r.Member > c.cfg.Quorum.Epoch
}
