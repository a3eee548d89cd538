package restore

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/keep"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/upload"
)

// Aging describes what expires of one volume's backup.
type Aging struct {
	Volume    string
	ID        block.VolumeID
	Bytes     block.ByteCount
	Condemned block.ByteCount // no restore point needs them
	Until     *time.Time      // when those are deleted
	Moments   int
	Forgotten int  // restore points that the next compactions drop
	Deleted   bool // the volume no longer exists
	Whole     bool // the whole backup has expired
}

// GC finds what of the cluster's backups is too old by a policy, the zero one being the default. Those of
// deleted volumes it deletes, but for a dry run.
func (c *Client) GC(ctx context.Context, policy keep.Policy, dry bool) ([]Aging, error) {
	info, err := c.Meta.ClusterInfo(ctx)
	if err != nil {
		return nil, err
	}
	if policy == (keep.Policy{}) {
		policy = keep.DefaultPolicy
	}
	stored, err := c.All(ctx)
	if err != nil {
		return nil, err
	}
	living, err := c.Meta.Volumes(ctx) // asked last: whatever was stored before belongs to one of them
	if err != nil {
		return nil, err
	}
	now, all := c.Clock.Now(), []Aging{}
	for _, v := range stored {
		if v.At.Cluster != info.Cluster {
			continue
		}
		moments := v.History.Moments()
		names, err := v.At.Names(ctx)
		if err != nil {
			return nil, err
		}
		j := Aging{Volume: v.Name, ID: v.At.ID, Bytes: v.History.Size(), Moments: len(moments)}
		if bytes, last := v.History.Condemned(); bytes > 0 {
			until := last.Add(upload.StaysFor)
			j.Condemned, j.Until = bytes, &until
		}
		j.Forgotten = len(moments) - len(policy.Keep(moments, now))
		if i := slices.IndexFunc(living, func(x metadata.Volume) bool { return x.ID == v.At.ID }); i >= 0 {
			j.Volume = living[i].Name
		} else {
			j.Deleted = true
			j.Whole = len(names) == 0 && tooOld(moments, policy, now) && mayDelete(living, stored, v) == nil
		}
		if j.Whole && !dry {
			if _, err := c.removeBackup(ctx, v); err != nil {
				return nil, err
			}
		}
		all = append(all, j)
	}
	return all, nil
}

// tooOld reports whether even the newest moment is older than any that is kept.
func tooOld(moments []pack.Moment, p keep.Policy, now time.Time) bool {
	return len(moments) > 0 && now.Sub(moments[len(moments)-1].Time) > max(p.All, p.Days, p.Weeks)
}

// removeBackup deletes all objects of a volume, and lets go of what it was made from.
func (c *Client) removeBackup(ctx context.Context, v Backup) (n int, err error) {
	after := objstore.Key("")
	for more := true; more; {
		var page []objstore.Object
		if page, more, err = c.Store.List(ctx, pack.Root(v.At.Cluster, v.At.ID), after); err != nil {
			return n, err
		}
		for _, o := range page {
			if err := c.Store.Delete(ctx, o.Key); err != nil {
				return n, err
			}
			n, after = n+1, o.Key
		}
	}
	for _, o := range v.History.Origins() {
		if err := c.Meta.DropOrigin(ctx, o.Volume, v.At.ID); err != nil && !errors.Is(err, block.NotFound) {
			return n, err
		}
	}
	return n, nil
}
