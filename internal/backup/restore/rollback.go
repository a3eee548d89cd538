package restore

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/times"
	"github.com/sextantdisk/sextant/metadata"
)

// nameMax is how long a volume's name may be.
const nameMax = 63

// untilPart stands in a name between what a volume was called, and until when.
const untilPart = "-until-"

// untilName is the name of what a volume was until a time.
func untilName(name string, t time.Time) string {
	suffix := untilPart + t.Format("20060102-150405")
	return name[:min(len(name), nameMax-len(suffix))] + suffix
}

// overQuota reports whether an owner is known to have more than its quota.
func (c *Client) overQuota(ctx context.Context, owner metadata.Owner) bool {
	if owner == "" {
		return false
	}
	all, err := c.Meta.Quotas(ctx)
	return err == nil && slices.ContainsFunc(all, func(q metadata.Quota) bool {
		return q.Owner == owner && (q.Size > 0 && q.HasSize > q.Size || q.Volumes > 0 && q.HasVolumes > q.Volumes)
	})
}

// unusedWithin is how long a rollback waits for a volume to close. A gateway closes it 2 s after its last client.
const unusedWithin = 4 * time.Second

// RolledBack is the result of a rollback.
type RolledBack struct {
	Volume metadata.Volume // the new volume, under the old name
	Former string          // the name of the volume that has the state before the rollback
	From   Point
}

// Rollback replaces ref.Volume, which must be detached, with a volume restored from ref.
func (c *Client) Rollback(ctx context.Context, ref Ref, o Options) (RolledBack, error) {
	v, err := c.detached(ctx, ref.Volume)
	if err != nil {
		return RolledBack{}, err
	}
	p, err := c.Resolve(ctx, ref)
	if err != nil {
		return RolledBack{}, err
	}
	former := untilName(v.Name, c.Clock.Now())
	restored, err := c.create(ctx, p, "back-"+c.newID().String()[:8], v, o)
	if err != nil {
		return RolledBack{}, err
	}
	if _, err := c.Meta.ReplaceVolume(ctx, restored.ID.String(), v.Name, former); err != nil {
		return RolledBack{}, errors.Join(err, c.Meta.DeleteVolume(ctx, restored.ID.String(), true))
	}
	restored.Name = v.Name
	c.notify("volume %s is as it was at %s; what it was until now is volume %s", v.Name, times.Format(p.Moment.Time), former)
	if c.overQuota(ctx, restored.Owner) {
		c.notify("owner %s is now over its quota, so its volumes cannot grow and it gets no new ones. To free the space, run: sextant volume delete %s", restored.Owner, former)
	}
	return RolledBack{restored, former, p}, nil
}

// detached returns a volume once no client uses it. Error kind: Held.
func (c *Client) detached(ctx context.Context, nameOrID string) (metadata.Volume, error) {
	for began := c.Clock.Elapsed(); ; {
		v, err := c.Meta.Volume(ctx, nameOrID)
		if err != nil || !v.Leased || v.Origin.Needed() {
			return v, err
		}
		if c.Clock.Elapsed()-began >= unusedWithin || c.sleep(ctx, unusedWithin/10) != nil {
			return v, block.Errorf(block.Held, "volume %s is in use: detach its clients first", v.Name)
		}
	}
}
