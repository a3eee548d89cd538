package client

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/admin"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	"github.com/sextantdisk/sextant/metadata"
)

// A volume's size is a multiple of BlockSize, and at most MaxSize.
const (
	BlockSize int64 = 4096
	MaxSize   int64 = 128 << 40
)

// Volume describes a virtual disk.
type Volume struct {
	ID        string
	Name      string
	Size      int64 // in bytes
	Used      int64 // bytes of data, not counting replication; -1 if not known yet
	Copies    int
	Owner     string // whose quota the volume counts against; may be empty
	Labels    map[string]string
	Limits    Limits
	Encrypted bool
	Exclusive bool   // only Holder may use the volume
	Holder    string // may be empty
	Incoming  string // the target of a live migration; see HoldIncoming
	Former    string // the source of a live migration, from when it is fenced until its Release
	Created   time.Time
	// SectorSize is that of the kernel device: 512 or 4096.
	SectorSize int
	// Gap is set only by Create, if the volume may lack writes that were made before Source.Time.
	Gap *Gap
}

// Gap is a period in which a source was written, but has no restore point.
type Gap struct {
	From  time.Time // of the restore point that was used instead
	Until time.Time // of the next restore point; zero if there is none
}

// Limits are the rates that all clients of a volume share. Zero means unlimited.
type Limits struct {
	IOPS      int64 // requests per second
	Bandwidth int64 // bytes per second
}

func (l Limits) check() error {
	if l.IOPS < 0 || l.Bandwidth < 0 {
		return errorf(ErrInvalid, "a limit must not be negative")
	}
	return classify(metadata.Limits{IOPS: int(min(l.IOPS, math.MaxInt)), Bandwidth: block.ByteCount(l.Bandwidth)}.Check())
}

func checkSize(size int64) error {
	if size <= 0 || size > MaxSize {
		return errorf(ErrOutOfRange, "a size of %d bytes is not within %v to %v", size, block.ByteCount(block.Size), block.MaxVolumeSize)
	}
	return nil
}

func toVolume(v metadata.Volume) Volume {
	used, hold := int64(-1), v.Access.Held()
	if v.Used != nil {
		used = int64(*v.Used)
	}
	return Volume{
		ID: v.ID.String(), Name: v.Name, Size: int64(v.Geometry.Size), Used: used, Copies: v.Quorum.Copies, Owner: string(v.Owner),
		Limits:    Limits{IOPS: int64(v.Limits.IOPS), Bandwidth: int64(v.Limits.Bandwidth)},
		Encrypted: v.Keys != nil, Exclusive: hold.Exclusive, Holder: hold.Holder, Created: v.Created, Labels: v.Labels.Map(),
		SectorSize: int(v.SectorSize.OrDefault()),
		Incoming:   hold.Incoming, Former: hold.Former,
	}
}

func volumeResult(v metadata.Volume, err error) (Volume, error) {
	if err != nil {
		return Volume{}, classify(err)
	}
	return toVolume(v), nil
}

// find returns a volume that is not deleted. Later requests must use its ID, because they are retried,
// and by then the name may belong to another volume (D13).
func (c *Client) find(ctx context.Context, volume string) (metadata.Volume, error) {
	v, err := c.meta.Volume(ctx, volume)
	if err == nil && v.Deleting {
		err = errorf(ErrNotFound, "volume %q was deleted", volume)
	}
	return v, classify(err)
}

// Volume returns a volume, or ErrNotFound.
func (c *Client) Volume(ctx context.Context, volume string) (Volume, error) {
	return volumeResult(c.find(ctx, volume))
}

// Volumes returns all volumes that are not deleted, sorted by name.
func (c *Client) Volumes(ctx context.Context) ([]Volume, error) {
	all, err := c.meta.Volumes(ctx)
	all = slices.DeleteFunc(all, func(v metadata.Volume) bool { return v.Deleting })
	return sliceutil.Map(all, toVolume), classify(err)
}

// Resize grows a volume to size bytes, even while it is in use. Volumes never shrink: a larger one is
// returned unchanged.
func (c *Client) Resize(ctx context.Context, volume string, size int64) (Volume, error) {
	if err := checkSize(size); err != nil {
		return Volume{}, err
	}
	v, err := c.find(ctx, volume)
	if err == nil && v.Geometry.Size < block.ByteCount(size) {
		v, err = c.meta.ResizeVolume(ctx, v.ID.String(), block.ByteCount(size))
	}
	return volumeResult(v, err)
}

// SetLimits replaces both limits of a volume. They take effect within a second.
func (c *Client) SetLimits(ctx context.Context, volume string, limits Limits) (Volume, error) {
	if err := limits.check(); err != nil {
		return Volume{}, err
	}
	v, err := c.find(ctx, volume)
	if err != nil {
		return Volume{}, err
	}
	return volumeResult(c.setLimits(ctx, v, limits))
}

func (c *Client) setLimits(ctx context.Context, v metadata.Volume, l Limits) (metadata.Volume, error) {
	if toVolume(v).Limits == l {
		return v, nil
	}
	return c.meta.ChangeVolume(ctx, v.ID.String(), metadata.VolumeChange{IOPS: new(int(l.IOPS)), Bandwidth: new(block.ByteCount(l.Bandwidth))})
}

// Delete moves a volume to the trash, where 'sextant volume undelete' can recover it. Its snapshots and
// clones are not affected. Delete succeeds if the volume does not exist, and returns ErrHeld if it has a
// holder or is in use.
func (c *Client) Delete(ctx context.Context, volume string) error {
	v, err := c.find(ctx, volume)
	if err != nil {
		return ignoreNotFound(err)
	}
	if name := admin.BlockingHolder(v, admin.DeleteOptions{}); name != "" {
		return errorf(ErrHeld, "volume %s is held by %s: release it first", v.Name, name)
	}
	if err := admin.PublishBeforeDelete(ctx, c.meta, v); err != nil {
		c.log.Warn("cannot store a volume's access list and key holders in the backup before deleting it", "volume", v.Name, "err", err)
	}
	_, err = admin.DeleteVolume(ctx, c.meta, v.ID, admin.DeleteOptions{})
	return classify(err)
}
