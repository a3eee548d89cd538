package pg

import (
	"time"

	"github.com/sextantdisk/sextant/volume/quorum"
)

// A segment reports a full disk before it has to refuse anything, and is then sent no more data. When
// the members with room form no write quorum, a new write fails immediately and gets no LSN, unless it
// overwrites existing data. Records that already have an LSN must still commit, so the full members are
// then sent data too. Their disks keep a margin for that (protocol §2.9).
//
// A disk that was filled by other programs has no such margin. When so many disks have refused data for
// NoSpaceTimeout that no write quorum is left, writes fail after that time instead of the full I/O
// timeout. Normal operation resumes with the first replies that report room.

func (m *Machine) votes(pass func(*member) bool) quorum.Votes {
	var v quorum.Votes
	for i := range m.members {
		if pass(&m.members[i]) {
			v = v.Add(quorum.Member(i))
		}
	}
	return v
}

// HasRoom reports whether the group accepts new data: the copies whose disks are not full,
// reachable or not, are enough for a write quorum.
func (m *Machine) HasRoom() bool {
	full := m.votes(func(mb *member) bool { return mb.full })
	return full == 0 || m.cfg.Quorum.Writes(m.votes(func(mb *member) bool { return !mb.full }))
}

// WantsRoom reports whether full disks are the reason why the group has no write quorum.
func (m *Machine) WantsRoom() bool {
	if !m.HasRoom() || m.starved() {
		return true
	}
	takes := m.votes(func(mb *member) bool { return mb.state == Streaming && !mb.full })
	all := m.votes(func(mb *member) bool { return mb.state == Streaming || mb.full && mb.state != Unreachable })
	return !m.cfg.Quorum.Writes(takes) && m.cfg.Quorum.Writes(all)
}

// NoSpaceTimeout is the I/O timeout for writes that disks refuse for lack of space.
const NoSpaceTimeout = 3 * time.Second

// ShortHold is the former name of NoSpaceTimeout.
//
// Deprecated: Use NoSpaceTimeout.
const ShortHold = NoSpaceTimeout

// starved reports whether so many members have refused data for at least NoSpaceTimeout that the
// others cannot form a write quorum.
func (m *Machine) starved() bool {
	refuse := m.votes(func(mb *member) bool { return mb.noSpaceSince != 0 && m.now-mb.noSpaceSince >= NoSpaceTimeout })
	return refuse != 0 && !m.cfg.Quorum.Writes(m.votes(func(mb *member) bool { return mb.noSpaceSince == 0 || m.now-mb.noSpaceSince < NoSpaceTimeout }))
}

func (m *Machine) writeTimeout() Time {
	if m.starved() {
		return min(m.cfg.Hold, NoSpaceTimeout)
	}
	return m.cfg.Hold
}

func (m *Machine) acceptsData(now Time, mb *member) bool {
	return now >= mb.noDataUntil && (!mb.full || !m.HasRoom())
}

func (m *Machine) lacksSpaceFor(r *Record) bool {
	return len(r.Payload) > 0 && (!r.Over && !m.HasRoom() || m.starved())
}

func (m *Machine) rejectForSpace(r *Record) {
	r.Roomless = true
	m.fail(r)
}

// fail queues a write that has no LSN yet to be reported as failed, and then freed.
func (m *Machine) fail(r *Record) {
	m.fx.Failed = append(m.fx.Failed, r)
	m.fx.Free = append(m.fx.Free, r)
}
