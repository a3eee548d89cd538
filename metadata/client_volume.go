package metadata

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// NewVolumeID returns a random id for a new volume.
func NewVolumeID() block.VolumeID { return block.VolumeID(randomUUID()) }

// randomUUID returns a version 4 UUID (RFC 9562).
func randomUUID() (id [16]byte) {
	rand.Read(id[:]) // never fails (crypto/rand)
	id[6] = id[6]&0x0f | 0x40
	id[8] = id[8]&0x3f | 0x80
	return id
}

// CreateVolume creates a volume. A group gets its copies only when it is first written to. Error
// kinds: Invalid; Exists if another volume has the name; Unavailable if the current nodes could not
// hold the volume's copies (see VolumeSpec.AllowUnplaceable); NoSpace if there are too many
// volumes.
func (c *VolumeCalls) CreateVolume(ctx context.Context, s VolumeSpec) (Volume, error) {
	if s.ID.IsZero() {
		s.ID = NewVolumeID()
	}
	if err := s.Check(); err != nil {
		return Volume{}, err
	}
	return volumeOf(call(ctx, c.link, pb.MetadataClient.CreateVolume, specToPB(s)))
}

// Volumes returns all volumes sorted by name, with deleted volumes last.
func (c *VolumeCalls) Volumes(ctx context.Context) ([]Volume, error) {
	reply, err := call(ctx, c.link, pb.MetadataClient.ListVolumes, &pb.ListVolumesRequest{})
	if err != nil {
		return nil, err
	}
	return decodeAll((*decoder).volume, reply.GetVolumes())
}

// Volume returns the volume with the given name, or with the given id in its string form. Error
// kind: NotFound.
func (c *VolumeCalls) Volume(ctx context.Context, nameOrID string) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.GetVolume, &pb.GetVolumeRequest{Volume: nameOrID}))
}

// ResizeVolume grows a volume. Its gateway learns the new size at its next lease renewal. Error
// kinds: NotFound; Invalid, also for a smaller size.
func (c *VolumeCalls) ResizeVolume(ctx context.Context, nameOrID string, size block.ByteCount) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.ResizeVolume, &pb.ResizeVolumeRequest{Volume: nameOrID, Size: uint64(size)}))
}

// RenameVolume renames a volume that is not in use. Error kinds: NotFound; Exists if another volume
// has the name; Held if a gateway holds a valid lease.
func (c *VolumeCalls) RenameVolume(ctx context.Context, nameOrID, name string) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.RenameVolume, &pb.RenameVolumeRequest{Volume: nameOrID, Name: name}))
}

// ReplaceVolume atomically does two renames: the volume nameOrID takes the given name, and the
// volume that had that name is renamed to former. Neither volume may be held by a gateway. Error
// kinds: as for RenameVolume.
func (c *VolumeCalls) ReplaceVolume(ctx context.Context, nameOrID, name, former string) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.RenameVolume, &pb.RenameVolumeRequest{Volume: nameOrID, Name: name, Former: former}))
}

// ChangeVolume changes a volume's settings, and does not touch its data. Error kinds: NotFound;
// Invalid; Version if the cluster version is below 5.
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

// SetVolumeKeys replaces the keys of an encrypted volume. The new keys must have the next revision.
// Error kinds: NotFound; Invalid; NoSpace; Stale if the keys were changed concurrently; Version if
// the cluster version is below 6.
func (c *VolumeCalls) SetVolumeKeys(ctx context.Context, nameOrID string, to *Keys) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.SetVolumeKeys, &pb.SetVolumeKeysRequest{Volume: nameOrID, Keys: KeysToPB(to)}))
}

// DeletedVolume is like Volume, for a volume in the trash. If several had the name, it returns the
// one that was deleted last. Error kind: NotFound.
func (c *VolumeCalls) DeletedVolume(ctx context.Context, nameOrID string) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.GetVolume, &pb.GetVolumeRequest{Volume: nameOrID, Deleted: true}))
}

// TrashVolume moves a volume to the trash, frees its name at once, and returns how long the volume
// can be undeleted. It returns 0, and all segments are dropped, if the cluster keeps no deleted
// volumes or its version is below 5. Error kinds: as for DeleteVolume.
func (c *VolumeCalls) TrashVolume(ctx context.Context, nameOrID string, force bool) (time.Duration, error) {
	reply, err := call(ctx, c.link, pb.MetadataClient.DeleteVolume, &pb.DeleteVolumeRequest{Volume: nameOrID, Force: force, Trash: true})
	return time.Duration(reply.GetSeconds()) * time.Second, err
}

// UndeleteVolume recovers a volume from the trash under the given name, or under its former name if
// name is empty. Error kinds: NotFound; Exists if another volume has the name; NoSpace.
func (c *VolumeCalls) UndeleteVolume(ctx context.Context, nameOrID, name string) (Volume, error) {
	return volumeOf(call(ctx, c.link, pb.MetadataClient.UndeleteVolume, &pb.UndeleteVolumeRequest{Volume: nameOrID, Name: name}))
}

// DeleteVolume deletes a volume permanently. Its name is free at once, and all its segments are
// dropped. Error kinds: NotFound; Held if a gateway holds a valid lease and force is false.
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
