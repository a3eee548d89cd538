package metadata

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// Snapshot is a restore point in a volume's backup that has a name, and is kept until it is
// deleted.
type Snapshot struct {
	Name   string
	Moment block.MomentNumber
	Time   time.Time
	For    block.VolumeID // if set, the restore point has no name and is kept for this clone
}

// CheckSnapshotName validates a snapshot's name. The name must begin with a letter, because a
// string that begins with a digit is taken for a time. Error kind: Invalid.
func CheckSnapshotName(name string) error {
	if err := block.CheckName("snapshot", name); err != nil {
		return err
	}
	if name[0] >= '0' && name[0] <= '9' {
		return block.Errorf(block.Invalid, "snapshot name %q is not valid: it must begin with a letter, so that it cannot be mistaken for a time", name)
	}
	return nil
}

// SnapshotToPB converts a snapshot to its wire form.
func SnapshotToPB(s Snapshot) *pb.Snapshot {
	return &pb.Snapshot{Name: s.Name, Moment: uint64(s.Moment), TimeNs: s.Time.UnixNano(), For: IDToPB(s.For)}
}

// SnapshotFromPB converts a snapshot from its wire form.
func SnapshotFromPB(p *pb.Snapshot) Snapshot {
	s := Snapshot{Name: p.GetName(), Moment: block.MomentNumber(p.GetMoment()), Time: time.Unix(0, p.GetTimeNs()).UTC()}
	copy(s.For[:], p.GetFor())
	return s
}

// CreateSnapshot names a restore point, so that it is kept. Error kinds: NotFound if the volume
// does not exist or the restore point may have expired; Exists; NoSpace if there are too many
// snapshots; Version if the cluster version is below 5.
func (c *VolumeCalls) CreateSnapshot(ctx context.Context, volume block.VolumeID, s Snapshot) error {
	_, err := call(ctx, c.link, pb.MetadataClient.CreateSnapshot, &pb.CreateSnapshotRequest{Volume: IDToPB(volume), Snapshot: SnapshotToPB(s)})
	return err
}

// DeleteSnapshot releases a named restore point. Deleting one that does not exist is not an error.
// Error kind: NotFound if the volume does not exist.
func (c *VolumeCalls) DeleteSnapshot(ctx context.Context, volume block.VolumeID, name string) error {
	_, err := call(ctx, c.link, pb.MetadataClient.DeleteSnapshot, &pb.DeleteSnapshotRequest{Volume: IDToPB(volume), Name: name})
	return err
}

// DropOrigin stops protecting from expiry the restore point of volume that child was cloned from.
// Error kind: NotFound if volume does not exist.
func (c *VolumeCalls) DropOrigin(ctx context.Context, volume, child block.VolumeID) error {
	_, err := call(ctx, c.link, pb.MetadataClient.DeleteSnapshot, &pb.DeleteSnapshotRequest{Volume: IDToPB(volume), For: IDToPB(child)})
	return err
}

// ForgetMoments forbids new snapshots of restore points before the given time, and returns the existing
// snapshots. The volume's gateway can then compact the backup, knowing which old restore points it
// must keep. Error kind: Fenced.
func (c *GatewayCalls) ForgetMoments(ctx context.Context, volume block.VolumeID, epoch block.VolumeEpoch, before time.Time) ([]Snapshot, error) {
	reply, err := call(ctx, c.link, pb.MetadataClient.ForgetMoments,
		&pb.ForgetMomentsRequest{Volume: IDToPB(volume), Epoch: uint32(epoch), BeforeNs: before.UnixNano()})
	return sliceutil.Map(reply.GetSnapshots(), SnapshotFromPB), err
}

// restorePointPoll is how often TakeMoment polls for the restore point.
const restorePointPoll = 50 * time.Millisecond

// TakeMoment asks the volume's gateway to take a restore point now, and returns once that is in the
// backup. Error kinds: NotFound; Closed if no gateway has the volume; Invalid if the volume is not
// backed up.
func (c *VolumeCalls) TakeMoment(ctx context.Context, volume block.VolumeID) (Snapshot, error) {
	var b [8]byte
	rand.Read(b[:])
	token := binary.LittleEndian.Uint64(b[:]) | 1
	for {
		reply, err := call(ctx, c.link, pb.MetadataClient.TakeMoment, &pb.TakeMomentRequest{Volume: IDToPB(volume), Token: token})
		if err != nil || reply.GetTaken() != nil {
			return SnapshotFromPB(reply.GetTaken()), err
		}
		if !clock.Sleep(ctx, clock.Real(), restorePointPoll) {
			return Snapshot{}, block.Wrap(block.Unavailable, ctx.Err(), "the gateway has not stored a restore point yet")
		}
	}
}
