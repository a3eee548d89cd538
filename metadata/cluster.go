package metadata

import (
	"crypto/rand"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata/setting"
)

// MemberID names a member of the metadata service.
type MemberID string

// Instance names one formatted data folder of a member: a member whose
// folder was lost must not come back under its old id with an empty one,
// for it would vote again on what it has forgotten.
type Instance [16]byte

// NewInstance makes an instance for a folder that is formatted.
func NewInstance() Instance {
	var i Instance
	rand.Read(i[:]) // never fails (crypto/rand)
	return i
}

// Member is one process of the metadata service.
type Member struct {
	ID          MemberID
	Address     string // of this API
	RaftAddress string
	Leader      bool
	Voter       bool
	Instance    Instance
	// Condition is in a Status only; zero if the leader is of before level 5.
	Condition Condition
}

const (
	// AwayAfter is how long a member may be silent before it counts as away (H18).
	AwayAfter = 3 * time.Second
	// DiskHangs is how long a write to a member's log may take. A leader whose disk takes
	// longer pauses (H15).
	DiskHangs = 5 * time.Second
)

// Condition is how a member does: the first four it tells itself, the others are what
// the leader hears (H18).
type Condition struct {
	Applied      LogIndex // the last log entry that it has applied
	Free         block.ByteCount
	LongestWrite time.Duration // to its Raft log, in the last minute or two
	Knows        uint32        // the newest level; 0: it is of before level 5, and tells nothing
	Certificate  int           // as that of a Heartbeat

	Silent time.Duration // since it answered last
	Away   bool          // it has been silent for too long
	Behind LogIndex      // log entries that are agreed and that it has not applied
	Stands time.Duration // for how long it has applied nothing, though there was something
}

// ClusterInfo is what anybody may ask of any member.
type ClusterInfo struct {
	Cluster block.ClusterID
	Format  uint32
	Members []Member
	// Level is the agreed one; Knows is the newest that the member knows which
	// has answered, 0 if it is of before level 5.
	Level, Knows uint32
	Condition    Condition // of the member that has answered
	Clock        time.Time // that member's wall clock; zero if it does not know level 7
}

// VolumeStatus is a volume and what its gateway reports.
type VolumeStatus struct {
	Volume         Volume
	Unhealthy      []SegmentHealth // the first of them
	UnhealthyTotal int
	Counters       map[string]uint64
	Traffic        *Traffic   // nil: its gateway has not told it yet, or there is none
	Changes        []PGChange // the first of them
	ChangesTotal   int
	Reduced        []ReducedPG // the first of those that go on without a zone (R29)
	ReducedTotal   int
	// Standing is that of its worst group, but for Lacking, which counts the copies of all; nil: not known.
	Standing *Standing
	// Unused: its gateway had no client when it was heard last.
	Unused bool
	// CutOff is set if its gateway has lost its lease, but segment daemons still hear it (L13).
	// Clients are told in Problems.
	CutOff bool
	// Former: its gateway is of before level 5, and does less for it. Clients are told in Problems.
	Former bool
	// DiedOver are nodes whose daemons ended while they carried its changes on, if it is left alone
	// for that (H4). Clients are told in Problems.
	DiedOver []block.NodeID
	// Keyless is a gateway that a client has asked for the volume, and that lacks its keys; empty: none is known.
	// Clients are told in Problems.
	Keyless GatewayID
	// Stuck are groups that cannot be opened, for too many of their copies are in
	// doubt (D3). Clients are told in Problems.
	Stuck []block.PGIndex
	// Unopened are groups that its gateway cannot open yet. Clients are told in
	// Problems.
	Unopened []block.PGIndex
	// Remedies are the commands that would help it. Clients are told in Problems.
	Remedies Remedies
}

// GatewayGone reports whether clients may miss the volume: its gateway is gone without a goodbye.
func (v *VolumeStatus) GatewayGone() bool {
	return v.Volume.State != Closed && !v.Volume.Leased && !v.Unused && !v.CutOff
}

// Damage is a segment of which its node says that blocks are damaged.
type Damage struct {
	Node    block.NodeID
	Segment SegmentReport
}

// Problem is something that an operator should know, and what to do.
type Problem struct {
	Subject string // "node n3", "volume default", "zone c"
	What    string
	Do      string
	// Severe: data is at risk or requests fail or wait now.
	Severe bool
	// Planned: it would not be there without maintenance.
	Planned bool
	// Aside: neither copies nor clients suffer from it. Nobody waits for it to be mended.
	Aside bool
}

// Event is something that has happened: the metadata service remembers the last of them.
type Event struct {
	At      time.Time // by the wall clock of the leader, for people only
	Subject string    // as in Problem
	What    string
}

// Status is the whole cluster's health.
type Status struct {
	Cluster  block.ClusterID
	Members  []Member
	Nodes    []Node
	Volumes  []VolumeStatus
	Damage   []Damage
	Problems []Problem
	// Warnings are worth an operator's attention, but leave the cluster healthy.
	Warnings []Problem
	Gateways []Gateway
	Level    uint32 // agreed; 0: the leader is of before level 5
	// MostMembers is how many members there were at most, as far as the leader knows.
	// Clients are told in Problems.
	MostMembers int
	// Needed are nodes that are down or whose disks have failed, and whose copies some
	// group cannot do without. Clients are told in Problems.
	Needed map[block.NodeID]bool
	// Repairs are what becomes of copies on nodes that are in trouble, or are to be emptied.
	// Clients are told in Problems.
	Repairs []Repair
	// Balance is how far the disks of each zone are from being alike, if that was asked for. Clients
	// are told in Problems.
	Balance Balance
	// RepairPaused and MovesPaused are for how long still none begin. Clients are told in Problems.
	RepairPaused, MovesPaused time.Duration
	// BackedUp: the cluster has a store for backups. Clients are told in Problems.
	BackedUp bool
	// Backups are gateways that cannot store them. Clients are told in Problems.
	Backups []BackupTrouble
	// Settings are not told to clients here.
	Settings setting.Values
}
