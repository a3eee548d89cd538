package metadata

import (
	"context"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// BackupState says in one word how a volume's backup is doing (K33).
type BackupState string

// The states of a backup. Newer clusters may report others.
const (
	BackupComplete  BackupState = "complete"  // the volume is detached, and the store has every write
	BackupRunning   BackupState = "running"   // a gateway has the volume, and uploads its writes
	BackupPending   BackupState = "pending"   // the store may lack the last writes
	BackupUnchecked BackupState = "unchecked" // the store has changed, and has yet to be checked
	BackupDamaged   BackupState = "damaged"   // a repair is owed
	BackupStopped   BackupState = "stopped"   // an operator has to act first
)

// VolumeBackup summarizes what the cluster has recorded of a volume's backup.
type VolumeBackup struct {
	State BackupState
	// Restorable is the time of the newest restore point. Checked is when the history was last
	// compared with the record, and Verified when all its data was last read. Each is zero if never.
	Restorable, Checked, Verified time.Time
}

func volumeBackupToPB(b *VolumeBackup) *pb.VolumeBackup {
	if b == nil {
		return nil
	}
	return &pb.VolumeBackup{State: string(b.State), RestorableNs: timeToPB(b.Restorable), CheckedNs: timeToPB(b.Checked), VerifiedNs: timeToPB(b.Verified)}
}

func volumeBackupFromPB(p *pb.VolumeBackup) *VolumeBackup {
	if p == nil {
		return nil
	}
	return &VolumeBackup{
		State: BackupState(p.GetState()), Restorable: timeFromPB(p.GetRestorableNs()), Checked: timeFromPB(p.GetCheckedNs()), Verified: timeFromPB(p.GetVerifiedNs()),
	}
}

// BackupTrouble is why a gateway cannot store backups, or what it has yet to store.
type BackupTrouble struct {
	Gateway     GatewayID
	Description string
	Why         string   // empty: it can, and the volumes are some that nobody uses, and that the store lacks
	Volumes     []string // that wait for it, the first BackupTroubleNames of them
	More        int      // how many others do
}

const (
	// BackupTroubleFor is for how long it is believed that a gateway is in trouble. It repeats that
	// more often.
	BackupTroubleFor = time.Minute
	// BackupTroubleNames bounds the volumes that are named.
	BackupTroubleNames = 3
	// BackupTroubleText bounds the bytes of a text.
	BackupTroubleText = 1000
)

// NoteBackup tells whether a gateway can store backups. A leader of before does not know the call.
func (c *GatewayCalls) NoteBackup(ctx context.Context, t BackupTrouble) error {
	_, err := call(ctx, c.link, pb.MetadataClient.NoteBackup, &pb.NoteBackupRequest{
		Gateway: string(t.Gateway), Description: t.Description, Why: t.Why, Volumes: t.Volumes, More: uint32(t.More),
	})
	return err
}

// BackupBegun tells that a folder has a backup of this cluster, or is to have one. From then on no gateway takes an empty
// one for it (K25). Error kinds: Exists: that is agreed already; Invalid: the backup belongs elsewhere.
func (c *GatewayCalls) BackupBegun(ctx context.Context, gateway GatewayID, folder string) error {
	_, err := call(ctx, c.link, pb.MetadataClient.NoteBackup, &pb.NoteBackupRequest{Gateway: string(gateway), Begun: folder})
	return err
}

// BackupTroubleFromPB checks what a gateway tells. Error kind: Invalid.
func BackupTroubleFromPB(p *pb.NoteBackupRequest) (BackupTrouble, error) {
	t := BackupTrouble{Gateway: GatewayID(p.GetGateway()), Description: p.GetDescription(), Why: p.GetWhy(), Volumes: p.GetVolumes(), More: int(p.GetMore())}
	if err := block.CheckName("gateway", p.GetGateway()); err != nil {
		return t, err
	}
	if len(t.Volumes) > BackupTroubleNames || len(t.Why) > BackupTroubleText || len(t.Description) > BackupTroubleText {
		return t, block.Errorf(block.Invalid, "gateway %s tells too much of its backups: %d volumes, and texts of %d and %d bytes", t.Gateway, len(t.Volumes), len(t.Why), len(t.Description))
	}
	for _, v := range t.Volumes {
		if err := block.CheckName("volume", v); err != nil {
			return t, err
		}
	}
	return t, nil
}
