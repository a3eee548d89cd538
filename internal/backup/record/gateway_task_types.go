package record

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// TaskKind says what a task is to do. The numbers are part of the API.
type TaskKind uint8

// The kinds of tasks, each with the metadata calls that complete it. The first four concern the
// whole cluster, and the others one volume.
const (
	// TaskClaim makes the cluster the store's owner after a metadata recovery. It calls Claim.
	TaskClaim TaskKind = 1
	// TaskToken writes an ownership token to the store. It calls DrawToken and ConfirmToken.
	TaskToken TaskKind = 2
	// TaskPublish writes volume metadata to the backup store. It calls Publication and Published.
	TaskPublish TaskKind = 3
	// TaskSurvey lists the volumes in the backup store, and reports them by calling Found.
	TaskSurvey TaskKind = 4
	// TaskCheck compares a volume's stored backup with its Record, and calls Checked. If
	// Record.OriginElsewhere is set, it also calls MoveOrigin.
	TaskCheck TaskKind = 5
	// TaskRepair tells the gateway that serves a volume to upload the damaged data again (see
	// Record.Repair), or to replace an upload session that was fenced.
	TaskRepair TaskKind = 6
	// TaskUpload keeps a detached volume open until all its acknowledged writes are uploaded.
	TaskUpload TaskKind = 7
	// TaskCompact compacts a detached or deleted volume's backup. It calls Acquire, RaiseFloor and
	// Compacted.
	TaskCompact TaskKind = 8
	// TaskDelete removes an expired backup's objects. It calls BeginDelete and EndDelete.
	TaskDelete TaskKind = 9
)

var taskNames = [...]string{"unknown", "claim", "token", "publish", "survey", "check", "repair", "upload", "compact", "delete"}

func (k TaskKind) String() string {
	if int(k) >= len(taskNames) {
		return taskNames[0]
	}
	return taskNames[k]
}

// TaskLease is how long a task stays assigned to a gateway that has stopped polling.
const TaskLease = 30 * time.Second

// LostAfter is how long an object must be missing before it counts as lost (K23, K38). Caches and
// proxies hide objects for a while, and a repair can mean uploading the whole volume.
const LostAfter = 5 * time.Minute

// Task is idempotent work that the state of the backup records requires (K33). Kind and Volume
// identify it. Its lease only avoids duplicate work: safety never depends on it.
type Task struct {
	Kind    TaskKind
	Volume  block.VolumeID // zero if it concerns the cluster
	Name    string         // of the volume
	Content bool           // a check is to read all data
}

// Outcome is the result of a task. A task that is still needed afterwards is offered again after a
// delay.
type Outcome struct {
	Task  Task
	Error string // for status; empty after success
	// Unable means that this gateway cannot do it, for example because it lacks the volume's keys.
	Unable bool
}

// Poll is what a gateway sends every few seconds.
type Poll struct {
	Gateway metadata.GatewayID
	Keys    bool // it has key sources, and so may be able to open encrypted volumes
	// Reports are the upload progress since the last poll that was answered. The leader commits
	// them within a minute. A change of leader may lose them, so the gateway repeats each report
	// once, two minutes later.
	Reports []Report
	// Closing are closed volumes whose sessions are still uploading. The leader assigns no upload
	// or compaction for them.
	Closing []block.VolumeID
	Running []Task // renews their leases
	Ended   []Outcome
	Slots   map[TaskKind]int // how many more tasks it takes
}

// PollReply answers a Poll.
type PollReply struct {
	Cluster Cluster
	Tasks   []Task
	Fenced  []Fenced // sessions whose reports were refused
}

// Fenced is a session that must stop. Its gateway may begin another.
type Fenced struct {
	Volume  block.VolumeID
	Session Session
}

// Begin asks for a session (K31).
type Begin struct {
	Opening block.VolumeEpoch // at which the gateway opened the volume
	Writer  Writer            // random; chosen for this session
	// Follows is the pack that the session continues from, or zero if the store has no history. It
	// becomes the head. Record.Judge must find it Followable, unless Reset is set or the record has
	// yet to be compared with the store (Record.OwesAdoption).
	Follows Head
	// Above is the highest epoch among the volume's packs and manifests in the store.
	Above block.VolumeEpoch
	// Reset means that the session uploads the whole volume again (K39), so it may continue from a
	// pack older than the last one that the cluster committed as stored.
	Reset bool
}

// Report is a session's progress.
type Report struct {
	Generation Generation // of the Record that Begin returned
	Volume     block.VolumeID
	Session    Session
	Head       Head
	Highest    block.MomentNumber // the highest point number in its packs, complete or not
	// Repaired is the number of the last Damage that is repaired as of Head.Point, or 0.
	Repaired DamageNumber
	// Final means that the volume is closed, and that Head.Point has every acknowledged write.
	Final bool
}

// Check is the result of comparing a volume's stored backup with its Record (K38). At the first
// check in a Generation, the record is updated to match whatever the store has.
type Check struct {
	// End is the last pack in the store, or zero if there is none. It ignores the packs of replaced
	// sessions and of other writers (see Superseded, Disowned and Foreign).
	End     Head
	Epoch   block.VolumeEpoch  // the highest among all packs and manifests
	Highest block.MomentNumber // the highest restore point number, if known
	Name    string             // the volume's name in the store
	// Snapshots are the snapshots in the store. Those that the Record lacks are added to it.
	Snapshots []Snapshot
	Lost      []block.MomentNumber // pinned points that the store lacks
	Origins   []Origin             // restore points of other volumes that the history depends on
	// Unreadable is why the history cannot be read. Sources then lists the volumes that this one was
	// restored from, according to the store.
	Unreadable string
	Sources    []block.VolumeID
	Content    bool     // all data was read
	Gone       []string // objects in Record.Damage that the history no longer needs
	// Republish means that the volume's record in the store, or the catalog, is missing or damaged.
	Republish bool
}

// Compacted is the result of compacting a backup until nothing was left to do.
type Compacted struct {
	Epoch block.VolumeEpoch // of the session, or from Acquire
	// Next is when the backup will need compacting again if nothing changes. Zero means never.
	Next time.Time
	// Oldest is the epoch of the oldest restore point's LSN, or 0. Data keys that only earlier
	// points needed are dropped (E8).
	Oldest block.VolumeEpoch
	// OriginFree means that the backup no longer needs data from the volume it was restored from.
	OriginFree bool
}

// Claim is a request to make this cluster the owner of a store (K30).
type Claim struct {
	Seen     []Token   // the newest in the store
	Revision Revision  // of the newest catalog
	Keep     Retention // of that catalog; longer times are imported
}
