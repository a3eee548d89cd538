package state

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// Version is the newest version of commands and snapshots that this program
// knows. A member that meets a higher one stops instead of guessing. What is
// written has the agreed level, see State.Level.
//
//	1: first.
//	2: changes of a group's segments: the commands BeginReplace, MarkHydrated,
//	   FinishChange and CancelChange; VolumeRecord.departed; OpenDone.unopened.
//	3: groups that go on without a zone: the commands BeginReduce and
//	   BeginRestore; PGRecord.sets that are smaller than the group.
//	4: CancelChange is taken while a volume is opened.
//	5: the agreed level: the command SetLevel; InitCluster.level. How long the
//	   logs of nodes are: the command NoteLengths; RegisterNode.level, length and
//	   doubted; NodeRecord.length; PGRecord.doubted. More segments that
//	   wait to be dropped: SnapshotRecord.departed.
//	   The agreed time: the commands Tick and Maintain; SnapshotHeader.seconds,
//	   NodeRecord.maintained. Events: the command NoteEvents; SnapshotRecord.events.
//	   What openings have to find: the commands SettleFor and GiveUp; PGRecord.reached
//	   and given_up.
//	   Settings: the command SetSettings; SnapshotRecord.settings.
//	   Volumes that are not backed up, grow by themselves, or have limits: the command
//	   SetVolume; CreateVolume.max_size; VolumeRecord.unsaved, max_size, iops and bandwidth.
//	   Deleted volumes that can be had back: the command UndeleteVolume; DeleteVolume.seconds;
//	   VolumeRecord.trashed and trashed_at.
//	   Owners of volumes: the command SetQuota; CreateVolume.owner, SetVolume.owner;
//	   VolumeRecord.owner, SnapshotRecord.quota.
//	   Snapshots: the commands NoteSnapshot, DropSnapshot and ForgetMoments;
//	   VolumeRecord.snapshots and forgotten_ns; RenameVolume.former.
//	   Volumes that were made from such a moment: the command EndOrigin;
//	   CreateVolume.origin, VolumeRecord.origin, Snapshot.for.
//	   Clients that may come back: the command NoteAttached; VolumeRecord.attached.
//	   Machines: RegisterNode.machine, NodeRecord.machine. Changes that leave copies in
//	   four zones.
//	   Copies that are made anew without a person: the commands GiveUpNodes and Pause;
//	   BeginReplace.own, PGRecord.own, NodeRecord.given_up and successor, the pauses in
//	   SnapshotHeader. Keepers: OpenVolume.keeper, VolumeRecord.keeper.
//	   Copies that move for room or balance: the command Rebalance; BeginReplace.moves,
//	   PGRecord.moves, SnapshotHeader.within. Zones that are left out without a person:
//	   BeginReduce.own, BeginRestore.own and CancelChange.own; GiveUpNodes.anywhere,
//	   NodeRecord.anywhere.
//	   Who may use a volume: the command ChangeAccess; VolumeRecord.access.
//	6: encrypted volumes: the commands SetVolumeKeys and NoteRewritten; CreateVolume.keys; VolumeRecord.keys,
//	   rewritten, stored, moved and since.
//	7: the list of gateways: the command SetGateways; SnapshotRecord.gateways.
//	   Revocations: the command ConfirmAccess; Attachment.caller and NoteAttachedRequest.access.
//	   ChangeAccess sets Access.epoch only if it removes a right, and prunes VolumeRecord.attached.
//	   Copies that are replaced in one step: the commands PlaceAgain and RebuildCopy.
//	   Rollbacks that are checked only for their growth: CreateVolume.replaces.
//	   Survivors that did not vote may join when copies are given up: GiveUp.voters.
//	   Purges that spare a volume that was undeleted: DeleteVolume.purge.
//	   Repeated pg trust commands that keep the fence: SettleFor.keep_fence.
//	   Backup records: Command.backup and clock_ns, OpenVolume.level, Origin.lsn, SnapshotRecord.backup.
//	   They take over VolumeRecord.snapshots and forgotten_ns, and an opening may skip epochs.
const Version = metadata.Level

// From which version of a command on something counts: what was refused once is
// refused in each replay of the log.
const (
	versionCancel = 4 // a change is cancelled while its volume is opened
	// LengthLevel is from when on it is agreed how long the logs of nodes are.
	LengthLevel = 5
	// DepartedLevel is from when on more than 4,096 segments of a volume may wait to be
	// dropped.
	DepartedLevel = 5
	// TimeLevel is from when on there is an agreed time, and maintenance.
	TimeLevel = 5
	// GiveUpLevel is from when on a group can go on without copies that it needs.
	GiveUpLevel = 5
	// EventsLevel is from when on events are kept.
	EventsLevel = 5
	// SettingsLevel is from when on settings are kept.
	SettingsLevel = 5
	// MachineLevel is from when on it is agreed on which machines nodes run.
	MachineLevel = 5
	// RenameLevel is from when on volumes can get other names.
	RenameLevel = 5
	// SnapshotLevel is from when on moments of the backup can have names.
	SnapshotLevel = 5
	// OriginLevel is from when on volumes can be made from moments of the backup.
	OriginLevel = 5
	// SetVolumeLevel is from when on volumes can be left out of the backup, grow by themselves, and
	// have limits.
	SetVolumeLevel = 5
	// TrashLevel is from when on deleted volumes can be had back.
	TrashLevel = 5
	// QuotaLevel is from when on volumes have owners, and these have quotas.
	QuotaLevel = 5
	// AttachedLevel is from when on it is agreed which clients may come back to a volume.
	AttachedLevel = 5
	// AccessLevel is from when on volumes can have lists of their clients, and from when on gateways keep to them.
	AccessLevel = 5
	// FourthZoneLevel is from when on a copy may move to a zone of its own.
	FourthZoneLevel = 5
	// RepairLevel is from when on copies are made anew without a person.
	RepairLevel = metadata.RepairLevel
	// BalanceLevel is from when on copies move to disks that have more room.
	BalanceLevel = 5
	// KeysLevel is from when on volumes can be encrypted. Gateways of before cannot open such a volume.
	KeysLevel = 6
)

// FirstLevel is the level of clusters that have agreed on none: programs of before
// the level write version 4.
const FirstLevel = 4

// Bounds of what is kept, beside those of package metadata.
const (
	// maxTombstones bounds the removed nodes that are remembered; the ones
	// registered first are forgotten first.
	maxTombstones = 10000
	// maxGroups bounds the protection groups of all volumes: about 250
	// bytes of memory each.
	maxGroups = 4 << 20
)

// Index is the position of a command in the Raft log, from 1.
type Index uint64

// State is the agreed state. Each part owns its fields and their rules, and what it exports can be asked
// of State. State itself does what concerns several parts.
type State struct {
	*cluster // its id, level and time
	members  // of the metadata service
	settings
	events   []metadata.Event // the oldest first
	gateways []metadata.Gateway
	unasked  // what is done with copies without a person
	*nodes   // segment daemons
	volumes  // with their groups
}

// New is the state before the first command.
func New() *State {
	cl := &cluster{level: FirstLevel}
	ns := &nodes{
		cluster: cl, byID: make(map[block.NodeID]*node), byNumber: make(map[uint32]*node), byDisk: make(map[block.DiskID]*node),
	}
	all := make(map[block.VolumeID]*Volume)
	return &State{
		cluster: cl,
		members: make(members),
		unasked: unasked{cluster: cl},
		nodes:   ns,
		volumes: volumes{
			cluster: cl, nodes: ns, byID: all, names: make(map[string]*Volume),
			quotas: quotas{bounds: make(map[metadata.Owner]quota), volumes: all},
		},
	}
}

// Spread is how copies are spread over zones: how many in each, most first.
// Three zones are used, or as many as there are copies.
func Spread(copies int) []int {
	zones := min(copies, 3)
	spread := make([]int, zones)
	for i := range copies {
		spread[i%zones]++
	}
	return spread
}
