package pg

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// InputKind is the kind of event that an Input describes.
type InputKind uint8

// The inputs of a machine.
const (
	Start       InputKind = iota + 1 // open the group
	Up                               // the connection to Member is up
	Down                             // the connection to Member is down
	Acked                            // Member sent Ack
	Refused                          // Member sent Refuse
	Issue                            // a client wants Record written
	Collect                          // send the records issued so far
	Tick                             // time passed
	Reconfigure                      // the metadata service has decided Config
	Saved                            // the backup has consumed the records up to LSN
	Turn                             // it is Member's turn on its shared connection; send up to Bytes (L1)
	Ping                             // the link to Member is quiet: request a reply (L4)
)

// Input is one event. Kind determines which other fields are used.
type Input struct {
	Kind   InputKind
	Member quorum.Member
	Ack    *wire.Ack
	Refuse *wire.Refuse
	Record *Record
	LSN    block.LSN       // for Saved
	Bytes  block.ByteCount // for Turn
	// Awake, for a Tick, is the time since which the gateway has been running without a pause. Time
	// before it does not count toward any timeout.
	Awake Time
	// Hold, for a Tick, replaces the I/O timeout in Config.Hold unless it is 0.
	Hold Time
	// Config is the successor of the current configuration (see quorum.Config.Adopt). It is ignored
	// unless MayReconfigure is true.
	Config *quorum.Config
}

// SendKind is the kind of message to send.
type SendKind uint8

// The messages that a machine sends.
const (
	SendJoin SendKind = iota + 1
	SendRecords
	SendPing
	SendCatchUp
)

// Send is a message for one member. Every kind carries Progress. In a Join, only Progress.Stamp is
// set.
type Send struct {
	Kind     SendKind
	Member   quorum.Member
	Progress wire.Progress
	Records  []*Record     // SendRecords: a view of the ring, valid until the next step
	Donor    quorum.Member // SendCatchUp
	UpTo     block.LSN     // SendCatchUp
}

// Effects lists what the caller must do after a step. It is valid until the next step.
type Effects struct {
	Sends []Send
	// Done lists the writes to answer with success. They are durable on a write quorum.
	Done []*Record
	// Failed lists the writes that waited too long for a quorum (B5), or that were rejected for
	// lack of space.
	Failed []*Record
	// Late lists the writes that were reported as Failed but have since committed (B7).
	Late []*Record
	// Free lists the records that the machine no longer refers to. A record may be Done (or Failed,
	// or Late) and Free in the same step.
	Free []*Record
	// Opened is true if the group has just opened.
	Opened bool
	// Readable is true if reads that BeginRead refused may be retried.
	Readable bool
	// Fenced, if not zero, is the epoch of a successor that has taken over the volume. The machine
	// is then dead (R3).
	Fenced block.VolumeEpoch
	// Outdated is true if a member knows a newer configuration than the machine. The shell must
	// fetch it from the metadata service (R27).
	Outdated bool
	// Stuck is true if the group cannot finish opening. The volume must be reopened with a higher
	// epoch.
	Stuck bool
	// Waits lists the members that have unsent records and whose connections are full. The caller
	// must later pass a Turn input for each, unless its connection goes Down first (L1).
	Waits quorum.Votes
	// Sent is how many bytes were sent for a Turn input. It may exceed Input.Bytes by one record.
	Sent block.ByteCount
	// Owed reports, after a Ping input, that a reply from the member is expected.
	Owed bool
}

func (fx *Effects) reset() {
	clear(fx.Sends)
	clear(fx.Done)
	clear(fx.Failed)
	clear(fx.Late)
	clear(fx.Free)
	*fx = Effects{Sends: fx.Sends[:0], Done: fx.Done[:0], Failed: fx.Failed[:0], Late: fx.Late[:0], Free: fx.Free[:0]}
}

// Step processes one input at time now, which must never decrease.
func (m *Machine) Step(now Time, in Input) *Effects {
	m.fx.reset()
	m.now = now
	if m.phase == Dead {
		return &m.fx
	}
	switch in.Kind {
	case Start:
		m.start(now)
	case Up:
		m.up(now, in.Member)
	case Down:
		m.down(in.Member)
	case Acked:
		m.acked(now, in.Member, in.Ack)
	case Refused:
		m.refused(now, in.Member, in.Refuse)
	case Issue:
		m.issue(now, in.Record)
	case Collect:
		m.collect(now)
	case Tick:
		m.noteProgress(now, in.Awake)
		if in.Hold != 0 {
			m.cfg.Hold = in.Hold
		}
		m.tick(now)
	case Reconfigure:
		m.reconfigure(now, in.Config)
	case Saved:
		m.saved = in.LSN
		m.trim()
	case Turn:
		m.turn(now, in.Member, in.Bytes)
	case Ping:
		m.ping(now, in.Member)
	}
	return &m.fx
}
