package pg

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// Time is a point on the caller's clock, since its start. It never goes back, and
// it passes while the machine is suspended, too (R14).
type Time = time.Duration

// Tunable bounds of a protection group's writer.
const (
	// RingLimit is how many payload bytes of committed records are kept for
	// members that lack them (rule R5).
	RingLimit = 64 * block.MiB
	// RingRecords bounds the same in records.
	RingRecords = 1 << 16
	// SendWindow is how many bytes may be on their way to one member; a slow
	// member costs no more memory than that (rule B6).
	SendWindow = 16 * block.MiB
	// FenceGrace is how long an opening waits for more answers after a read
	// quorum has come: it saves copying (protocol §2.5 step 3).
	FenceGrace = 50 * time.Millisecond
	// PingEvery is how often a member of an active group hears from its
	// writer, so that the read lease does not run out between reads.
	PingEvery = 500 * time.Millisecond
	// ActiveFor is how long after its last request a group counts as active.
	ActiveFor = 5 * time.Second
	// RetryEvery is how long a member that refused, or whose catch-up
	// stands still, is left alone.
	RetryEvery = time.Second
	// StuckAfter is how long an opening may lack every donor of its
	// recovery point before the volume is to be opened anew.
	StuckAfter = 5 * time.Second
	// perRecord is what a record counts for beside its payload.
	perRecord = 256
)

// Phase is where a protection group stands.
//
//	Idle ──Start──▶ Fencing ──write quorum──▶ Opening ──EPOCH_OPEN on a write quorum──▶ Open
//	  any ──a higher epoch is seen──▶ Dead
type Phase uint8

// The phases.
const (
	Idle    Phase = iota // not opened in this epoch; holds no data
	Fencing              // waiting for a write quorum of every set (D1)
	Opening              // EPOCH_OPEN is on its way to a write quorum
	Open                 // serving
	Dead                 // fenced by a successor
)

var phaseNames = [...]string{"idle", "fencing", "opening", "open", "dead"}

// String names the phase.
func (p Phase) String() string { return phaseNames[p] }

// Record is a record that the machine has issued, or is to issue.
type Record struct {
	wire.Record
	// Owner is what waits for it, for the shell; the machine only hands it back.
	Owner any
	// Over: its blocks are there already, so that it takes no room that lasts.
	Over bool
	// Roomless: it has Failed because there was no room for it, and got no place in the
	// chain. It may be issued again with Over.
	Roomless bool

	issued Time            // on the holdClock
	end    block.ByteCount // bytes issued in this group up to and with this record
	failed bool            // its owner was told that it was held too long
}

func (r *Record) size() block.ByteCount { return block.ByteCount(len(r.Payload)) + perRecord }

// Config is what a machine needs to know.
type Config struct {
	Epoch  block.VolumeEpoch
	Quorum *quorum.Config
	// Fresh: the group was placed in this epoch, so no writer before this one can have read
	// from it.
	Fresh bool
	// EmptyUntil: until then a former writer that is cut off may still take the group for
	// one that was never written, and return zeroes without asking a segment. UnopenedUntil
	// is the same for a group that no writer has opened before. 0: there is no such writer
	// (R14, protocol §2.4).
	EmptyUntil, UnopenedUntil Time
	// Departed: segments have left the group and are not dropped yet, or it goes on without
	// a zone (R29). A former writer that does not know may read from them, however many
	// members are fenced (R14).
	Departed bool
	// Clean: the writer before said goodbye, so the opening need not wait for its read
	// lease (R14).
	Clean bool
	// Reached is an LSN that the opening has to find (D14).
	Reached block.LSN
	// GivenUp is the epoch up to which writers may have counted with copies that the group
	// has given up, and may have a write quorum with them; 0: none (R30).
	GivenUp block.VolumeEpoch
	// Hold is how long a write waits for a quorum before it fails (B5).
	Hold time.Duration
	// Backup: a backup will take what is committed (ToSave), from the first record on.
	Backup bool
	// Next gives out the volume's next LSN.
	Next func() block.LSN
	// Links enables flow control and progress tracking (L1, L2, L5). If it is nil, members
	// are limited by SendWindow alone, and count as complete while they are streaming.
	Links Links
}

// Machine is the writer of one protection group. It decides when the group is open, what is committed and
// who is answered.
type Machine struct {
	feed
	waiting []*Record // arrived before Open

	installed quorum.Votes // members that have the configuration in force on disk, while it is joint
	syncPoint block.LSN    // P* of rule R26, or 0

	abandoned bool // its placement was abandoned: it does not open before the next configuration (L6)

	fencedAt  Time // when a write quorum had first answered
	holdUntil Time // before that no write is answered and no read begins; 0: no wait (R14)
	// apartUntil: the same, though all members are fenced.
	apartUntil Time
	stuckAt    Time // since when the opening has had no donor
	active     Time // when a client last asked for something
}

// New makes the machine of one group; all its members are down.
func New(cfg Config) *Machine {
	m := &Machine{stuckAt: never}
	m.cfg, m.saved = cfg, unsaved
	m.members, m.present = make([]member, len(cfg.Quorum.Segments)), cfg.Quorum.Members()
	for i := range m.members {
		m.members[i] = newMember()
	}
	m.ring.limit = RingLimit
	if cfg.Backup {
		m.saved = 0
	}
	return m
}

// newMember is a member of which nothing is known yet.
func newMember() member {
	return member{heard: longAgo, spoken: longAgo, asked: longAgo, reason: "no connection"}
}

const (
	never   = Time(1<<63 - 1)
	longAgo = -Time(1 << 62)
	// unsaved stands for the position of a backup that does not exist.
	unsaved = block.LSN(1<<64 - 1)
)

// Pending counts the records, and their bytes, that are issued or waiting and
// not yet committed.
func (m *Machine) Pending() (records int, bytes block.ByteCount) {
	for _, r := range m.waiting {
		records++
		bytes += r.size()
	}
	for i := m.ring.firstAfter(m.committed); i < m.ring.len(); i++ {
		records++
		bytes += m.ring.at(i).size()
	}
	return records, bytes
}
