package metadata

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// NewVolumeID makes an id for a volume to be created.
func NewVolumeID() block.VolumeID { return block.VolumeID(randomUUID()) }

// randomUUID is an RFC 9562 UUID of version 4.
func randomUUID() (id [16]byte) {
	rand.Read(id[:]) // never fails (crypto/rand)
	id[6] = id[6]&0x0f | 0x40
	id[8] = id[8]&0x3f | 0x80
	return id
}

// CreateVolume makes a volume; nothing is placed until it is written to.
// Error kinds: Invalid; Exists: another volume has the name; Unavailable:
// the nodes that are there could not take its copies (see
// VolumeSpec.AllowUnplaceable); NoSpace: there are too many volumes.
func (c *VolumeCalls) CreateVolume(ctx context.Context, s VolumeSpec) (Volume, error) {
	if s.ID.IsZero() {
		s.ID = NewVolumeID()
	}
	if err := s.Check(); err != nil {
		return Volume{}, err
	}
	return volumeOf(call(ctx, c.link, pb.MetadataClient.CreateVolume, specToPB(s)))
}

// Volumes lists all volumes by name, those being deleted last.
func (c *VolumeCalls) Volumes(ctx context.Context) ([]Volume, error) {
	reply, err := call(ctx, c.link, pb.MetadataClient.ListVolumes, &pb.ListVolumesRequest{})
	if err != nil {
		return nil, err
	}
	return tried(reply.GetVolumes(), VolumeFromPB)
}

// Volume tells of one volume, given by name or by id in its printed form.
// Error kind: NotFound.
func (c *VolumeCalls) Volume(ctx context.Context, nameOrID string) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.GetVolume, &pb.GetVolumeRequest{Volume: nameOrID}))
}

// ResizeVolume makes a volume larger; its gateway learns of it with its next
// lease renewal. Error kinds: NotFound; Invalid: also for a smaller size.
func (c *VolumeCalls) ResizeVolume(ctx context.Context, nameOrID string, size block.ByteCount) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.ResizeVolume, &pb.ResizeVolumeRequest{Volume: nameOrID, Size: uint64(size)}))
}

// RenameVolume gives a volume that is not in use another name. Error kinds: NotFound; Exists:
// another one has it; Held: a gateway's lease is alive.
func (c *VolumeCalls) RenameVolume(ctx context.Context, nameOrID, name string) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.RenameVolume, &pb.RenameVolumeRequest{Volume: nameOrID, Name: name}))
}

// ReplaceVolume gives a volume the name of another one, which gets the name former, in one step. No
// gateway may have either. Error kinds: as RenameVolume.
func (c *VolumeCalls) ReplaceVolume(ctx context.Context, nameOrID, name, former string) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.RenameVolume, &pb.RenameVolumeRequest{Volume: nameOrID, Name: name, Former: former}))
}

// ChangeVolume changes what does not concern a volume's data. Error kinds: NotFound; Invalid; Version:
// the cluster is below level 5.
func (c *VolumeCalls) ChangeVolume(ctx context.Context, nameOrID string, to VolumeChange) (Volume, error) {
	var iops *uint64
	if to.IOPS != nil {
		n := uint64(*to.IOPS)
		iops = &n
	}
	return volumeOf(call(ctx, c.link, pb.MetadataClient.SetVolume, &pb.SetVolumeRequest{
		Volume: nameOrID, Backup: to.Backup, MaxSize: (*uint64)(to.MaxSize), Iops: iops, Bandwidth: (*uint64)(to.Bandwidth), Owner: (*string)(to.Owner),
	}))
}

// SetVolumeKeys gives an encrypted volume other keys, with the next revision. Error kinds: NotFound; Invalid;
// NoSpace; Stale: somebody else has changed them meanwhile; Version: the cluster is below level 6.
func (c *VolumeCalls) SetVolumeKeys(ctx context.Context, nameOrID string, to *Keys) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.SetVolumeKeys, &pb.SetVolumeKeysRequest{Volume: nameOrID, Keys: KeysToPB(to)}))
}

// DeletedVolume tells of a volume that was deleted and can be had back, given as for Volume: of those that
// had the name, the one deleted last. Error kind: NotFound.
func (c *VolumeCalls) DeletedVolume(ctx context.Context, nameOrID string) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.GetVolume, &pb.GetVolumeRequest{Volume: nameOrID, Deleted: true}))
}

// TrashVolume frees the name at once, and tells for how long the volume can be had back. 0: all segments
// are dropped, for the cluster keeps no deleted volumes, or is below level 5. Error kinds: as DeleteVolume.
func (c *VolumeCalls) TrashVolume(ctx context.Context, nameOrID string, force bool) (time.Duration, error) {
	reply, err := call(ctx, c.link, pb.MetadataClient.DeleteVolume, &pb.DeleteVolumeRequest{Volume: nameOrID, Force: force, Trash: true})
	return time.Duration(reply.GetSeconds()) * time.Second, err
}

// UndeleteVolume has a deleted volume back, under a name, or, if that is empty, under its own. Error kinds:
// NotFound; Exists: another volume has the name; NoSpace.
func (c *VolumeCalls) UndeleteVolume(ctx context.Context, nameOrID, name string) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.UndeleteVolume, &pb.UndeleteVolumeRequest{Volume: nameOrID, Name: name}))
}

// DeleteVolume frees the name at once and has all segments dropped. Error
// kinds: NotFound; Held: a gateway's lease is alive and force is not given.
func (c *VolumeCalls) DeleteVolume(ctx context.Context, nameOrID string, force bool) error {
	_, err := call(ctx, c.link, pb.MetadataClient.DeleteVolume, &pb.DeleteVolumeRequest{Volume: nameOrID, Force: force})
	return err
}

func volumeOf(reply *pb.VolumeReply, err error) (Volume, error) {
	if err != nil {
		return Volume{}, err
	}
	return VolumeFromPB(reply.GetVolume())
}
