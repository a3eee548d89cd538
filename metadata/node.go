package metadata

import (
	"crypto/rand"
	"net"
	"strconv"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// NodeState is what an operator has decided about a node.
type NodeState uint8

// The states of a node. Active and Draining go both ways; Removed is final:
// the id and the disk never come back.
const (
	NodeActive   NodeState = iota + 1 // takes new segments
	NodeDraining                      // keeps its segments, takes no new ones
	NodeRemoved                       // holds nothing and may not register again
)

var nodeStateNames = [...]string{"unknown", "active", "draining", "removed"}

func (s NodeState) String() string { return nameOf(nodeStateNames[:], int(s)) }

func nameOf(names []string, i int) string {
	if i < len(names) {
		return names[i]
	}
	return names[0]
}

// Session names one start of a segment daemon. It is made at random then, so
// that a repeated registration of the same start is told from a second start
// (or an older copy of the folder) with the same boot number (rule R28).
type Session [16]byte

// NewSession makes a session for a daemon that starts.
func NewSession() Session {
	var s Session
	rand.Read(s[:]) // never fails (crypto/rand)
	return s
}

// NodeRegistration is what a segment daemon tells when it starts.
type NodeRegistration struct {
	Node     block.NodeID
	Zone     block.Zone
	Address  string // HOST:PORT of its wire protocol, as gateways reach it
	Disk     block.DiskID
	Boot     block.Boot // from 1; above that of every earlier start
	Capacity block.ByteCount
	Format   uint32          // of the data folder
	Session  Session         // zero: the Client fills in its own
	Cluster  block.ClusterID // what the folder belongs to; zero if it is new
	// Level is the newest that the daemon knows; one that knows less than 5 tells
	// no Length, and is refused where others are doubted.
	Level  uint32
	Length block.LogLength
	// Doubted: the folder was found older than what was seen of the node, and all
	// segments in it are marked (D3).
	Doubted bool
	// Machine is the one that the daemon runs on (H10); empty: it tells none.
	Machine string
	// Former are the sessions of the folder's former starts, as far as one of them may
	// be the last that was let in. Another copy of the folder has had others.
	Former []Session
}

// MaxFormer bounds NodeRegistration.Former.
const MaxFormer = 100

// OlderFolder is the answer to a daemon whose folder is older than what was seen of
// its node (D3). It marks all its segments as doubtful, takes the start number, and
// registers again.
type OlderFolder struct {
	Take block.Boot
	Why  string
}

func (o *OlderFolder) Error() string {
	return "this folder is older than what was seen of it: " + o.Why
}

// Unwrap gives the kind to errors.Is.
func (o *OlderFolder) Unwrap() error { return block.Stale }

// Check says whether the registration is well formed. Error kind: Invalid.
func (r NodeRegistration) Check() error {
	if err := block.CheckName("node", string(r.Node)); err != nil {
		return err
	}
	if err := block.CheckName("zone", string(r.Zone)); err != nil {
		return err
	}
	if err := CheckAddress("node "+string(r.Node)+"'s address", r.Address); err != nil {
		return err
	}
	if r.Machine != "" {
		if err := block.CheckName("machine", r.Machine); err != nil {
			return err
		}
	}
	switch {
	case r.Disk.IsZero():
		return block.Errorf(block.Invalid, "node %s registers without a disk id", r.Node)
	case r.Boot == 0:
		return block.Errorf(block.Invalid, "node %s registers with boot number 0; the first start has number 1", r.Node)
	case r.Capacity == 0:
		return block.Errorf(block.Invalid, "node %s registers with a capacity of 0 bytes", r.Node)
	case r.Session == Session{}:
		return block.Errorf(block.Invalid, "node %s registers without a session", r.Node)
	}
	return nil
}

// CheckAddress says whether s is a HOST:PORT that another machine can dial;
// what is put into the message. Error kind: Invalid.
func CheckAddress(what, s string) error {
	host, port, err := net.SplitHostPort(s)
	if err != nil || host == "" || len(s) > MaxText {
		return block.Errorf(block.Invalid, "%s %q is not HOST:PORT", what, s)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return block.Errorf(block.Invalid, "%s %q has no port from 1 to 65535", what, s)
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		return block.Errorf(block.Invalid, "%s %q stands for every address of the machine: give the one under which others reach it", what, s)
	}
	return nil
}

// SegmentRef names a segment and where it belongs.
type SegmentRef struct {
	Volume  block.VolumeID
	PG      block.PGIndex
	Segment block.SegmentID
}

// Words of SegmentReport.State that ask for an operator's attention.
const (
	ReportDamaged    = "damaged"     // its log has lost a part
	ReportDoubted    = "doubted"     // it may lack acknowledged data: its folder came back older
	ReportCatchingUp = "catching-up" // it takes from its peers what it lacks
	ReportHydrating  = "hydrating"   // so it does, from the beginning
	ReportDiskFailed = "disk-failed" // its disk takes nothing any more
	ReportMissing    = "missing"     // it is placed there, and is not on the disk; perhaps nobody has made it yet
)

// SegmentReport is what a daemon tells about one of its segments. Healthy
// segments need no report.
type SegmentReport struct {
	SegmentRef
	State   string          // one word for people
	Lag     block.ByteCount // known to be missing
	Damaged uint64          // blocks found damaged and not yet mended
	// Rate is what comes from its peers a second, Ends how long that will take
	// still by the daemon's own word; 0: not known.
	Rate block.ByteCount
	Ends time.Duration
}

// ETA is when the segment will be complete if it lacks so many bytes; ETAUnknown
// if nobody can tell.
func (r *SegmentReport) ETA(lag block.ByteCount) time.Duration {
	switch {
	case r.Ends > 0:
		return r.Ends
	case r.Rate > 0 && lag > 0:
		return time.Duration(float64(lag) / float64(r.Rate) * float64(time.Second))
	}
	return ETAUnknown
}

// Heartbeat is a sign of life. It is no Raft write.
type Heartbeat struct {
	Node     block.NodeID
	Disk     block.DiskID
	Boot     block.Boot
	Capacity block.ByteCount
	Used     block.ByteCount // taken, and not to be had back by cleaning
	Live     block.ByteCount // of it, blocks that can still be read
	Log      block.ByteCount // log files at their full lengths
	Segments []SegmentReport // at most MaxSegmentReports
	Dropped  []SegmentRef    // done, as an earlier reply ordered; at most MaxDrops
	// Damages counts the places on the disk that were found damaged since
	// this start, mended or not: blocks, and parts of the log itself.
	Damages uint64
	Health  DiskHealth
	// Certificate: within how many days that expires by which others know the daemon; 0: not soon.
	Certificate int
	Level       uint32 // that the daemon knows; its client fills it in
	Length      block.LogLength
	Goodbye     bool // the daemon has ended in good order: its next start need not wait
	// Comparing counts segments that are not known yet, after the start, to have what
	// their peers have.
	Comparing int
	// Uses tells of volumes of which the node has other data than it told last; AllUses: of all
	// (H21). At most MaxUses.
	Uses    []VolumeUse
	AllUses bool
	// Reached answers HeartbeatReply.Ask.
	Reached Reached
	// Keeps: it can carry on the changes of a volume that nobody uses.
	Keeps bool
	// Writers have sent a message to one of its copies since the last heartbeat (L13). At most MaxVolumes.
	Writers []ActiveWriter
	// Machine is as in NodeRegistration. What a daemon said when the cluster was below
	// level 5 was not kept, so it registers again.
	Machine string
	// Whole are those of the volumes that the last reply named so of which all cards here say it.
	Whole []block.VolumeID
}

// VolumeUse is what a node has of a volume.
type VolumeUse struct {
	Volume block.VolumeID
	Copies int // of groups
	Bytes  block.ByteCount
	// Partial are copies that are still being made. If it has none of either kind, it has nothing any more.
	Partial int
}

// HeartbeatReply is what the service asks of a node.
type HeartbeatReply struct {
	Cluster block.ClusterID
	State   NodeState
	// Drop are segments of deleted volumes that the node is to drop, and
	// then to report in Heartbeat.Dropped (also those that it never had).
	Drop []SegmentRef
	// Scrub: a pass over all data is to begin now.
	Scrub bool
	// Length is the greatest that was heard of this start. A daemon that has less
	// has gone back, with its memory (D5).
	Length block.LogLength
	// Trust are segments in doubt that an operator has declared whole.
	Trust []TrustedSegment
	// WentBack: a gateway has found that this start has less on disk than it had
	// acknowledged (D6).
	WentBack bool
	// Grown are volumes that have a new name, size, list of their clients, or keys: cards are out of date.
	Grown []block.VolumeID
	// Whole are volumes that have all their data, whatever they were made from. Their cards are
	// to say so.
	Whole []block.VolumeID
	// Ask are nodes that the leader does not hear: does this one reach them (H7)?
	Ask []NodeAt
	// Keep is a volume that nobody uses, and whose changes the node is to carry on; zero: none.
	Keep block.VolumeID
	// Fence are volumes that the node is to open and close at once, to fence their gateways (U4).
	Fence []block.VolumeID
	// PlaceUpTo is how full the disk may be, in percent, and still get new segments; 0: the
	// service is of before level 5, which does not tell.
	PlaceUpTo int
	// RepairRate is how much a second the node is to take from its peers, and to give to
	// them, at most; 0: as above.
	RepairRate block.ByteCount
	// TellUses: the leader does not know what the node has of volumes.
	TellUses bool
	// Seek are volumes of which the node has fewer copies than are placed on it. It is to report the missing ones (H32).
	Seek []block.VolumeID
}

// NodeAt is a segment daemon, and where it listens.
type NodeAt struct {
	Node    block.NodeID
	Disk    block.DiskID
	Address string
}

// TrustedSegment counts for data again once it stands at SCL.
type TrustedSegment struct {
	SegmentRef
	SCL block.LSN
}

// Node is a segment daemon as the service knows it.
type Node struct {
	ID       block.NodeID
	Zone     block.Zone
	Address  string // empty if another node has registered it since (trap T27)
	Disk     block.DiskID
	Boot     block.Boot
	Length   block.LogLength // of its log, at least, as agreed; not told to clients
	Capacity block.ByteCount
	State    NodeState
	Segments int // placed here, or departed
	Departed int // of them: those that have left their groups, or are of deleted volumes; nobody misses them
	Trashed  int // of Departed: those of volumes that can be had back, which are kept whole if that is possible
	// GivenUp: its copies are made anew on other nodes, on Successor if that is given.
	GivenUp   bool
	Successor block.NodeID // not told to clients
	// Anywhere: its zone is gone for good, so the copies may go to other zones (H28). As Successor.
	Anywhere bool
	// Machine is the one that it runs on; empty: not told, so it counts as one of its own.
	Machine string
	// Maintenance is for how long it may be away still, as planned (H8). It may end up to two minutes later.
	Maintenance time.Duration

	// PlaceUpTo is how full its disk may be, in percent, and still get new groups; 0: as
	// standard. It is not told to clients.
	PlaceUpTo int

	// What the leader has heard in heartbeats. Heard is false as long as
	// this leader has heard none; Silent counts from the last one, or from
	// when the leader began to listen.
	Up, Heard bool
	Silent    time.Duration
	Used      block.ByteCount
	Live      block.ByteCount
	Log       block.ByteCount
	// Damaged is what the node's last start has found damaged, mended or not.
	Damaged uint64
	Health  DiskHealth
	// Slow: its disk is far slower than others of its zone (H27). Clients are told in Problems.
	Slow bool
	// Unreachable: it sends heartbeats, but no witness can connect to it (L6).
	Unreachable bool
	// Untried and Missed are set only while a group is placed. Untried: no witness has confirmed that it accepts
	// connections. Missed: the gateway that asks for the group has failed to reach it.
	Untried, Missed bool
	// Level is that of the heartbeats; not told to clients. Outdated: there are encrypted volumes, and the daemon
	// cannot keep them, so it gets no new copies.
	Level    uint32
	Outdated bool
	// Certificate is that of the heartbeats (C4). As Slow.
	Certificate int
	// Unsure is what its copies say of themselves; clients are told in Problems.
	Unsure UnsureCopies
	// Revoked: since it was heard last, somebody has called with a certificate of it that was revoked. As Slow.
	Revoked bool
}

// Usable reports whether the node sends heartbeats, has a working disk and can be reached (L6). Placement, repair,
// zone reduction and status all use this definition.
func (n *Node) Usable() bool { return n.Up && n.Health.Failed == "" && !n.Unreachable }

// Copies counts the copies that would be lost with the node, those of volumes that can be had back among them (H24).
func (n *Node) Copies() int { return n.Segments - n.Departed + n.Trashed }

// UnsureCopies counts the copies of a node that may lack acknowledged data.
type UnsureCopies struct {
	Doubted   int // D3
	Lacking   int // they know what, and take it from their peers; none that a gateway speaks of
	Comparing int // it has just started, and they are being compared with their peers
}
