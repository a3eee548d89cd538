package agent

import (
	"context"
	"errors"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/catalog"
	"github.com/sextantdisk/sextant/internal/backup/owner"
	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata/setting"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// Claim makes this cluster the owner of its store (K30). It returns the cluster's state before and
// after. Gateways then check every backup, and upload a volume again if another cluster has written
// to its backup. Error kinds: Held: the other cluster is still writing; Version; Invalid; those of
// the store.
func (a *Agent) Claim(ctx context.Context) (before, after record.Cluster, err error) {
	p, err := a.usablePlan()
	if err != nil {
		return before, after, err
	}
	switch before, err = a.records.Cluster(ctx); {
	case err != nil:
		return before, after, err
	case !before.Active:
		return before, after, block.Errorf(block.Version,
			"taking over a backup store needs cluster version %d. When all daemons are upgraded, run: sextant cluster upgrade", record.Level)
	case !owner.Uses(before, p.Store):
		return before, after, block.Errorf(block.Stale, "the backup address has just changed; run the command again")
	}
	after, err = a.claim(ctx, a.withRetry(p.Store), before)
	return before, after, err
}

func (a *Agent) claim(ctx context.Context, s objstore.Store, c record.Cluster) (_ record.Cluster, err error) {
	var claim record.Claim
	if claim.Revision, err = catalog.Highest(ctx, s, c.ID); err != nil {
		return c, err
	}
	if claim.Keep, err = storedRetention(ctx, s, c.ID); err != nil {
		return c, err
	}
	if claim.Seen, err = owner.Tokens(ctx, s, c.ID); err != nil {
		return c, err
	}
	if _, err = a.records.Claim(ctx, c, claim); errors.Is(err, block.Stale) {
		// The claim may have succeeded with its reply lost, or another gateway claimed the store
		// first.
		if now, again := a.records.Cluster(ctx); again == nil && now.Address == c.Address && now.Ownership == record.Owned {
			err = nil
		}
	}
	if err != nil {
		return c, err
	}
	if c, err = a.gate.Round(ctx, s); err != nil {
		return c, err
	}
	return c, owner.OwnershipError(c)
}

// storedRetention returns the retention in the store's newest catalog, or zero if there is none.
func storedRetention(ctx context.Context, s objstore.Store, cluster block.ClusterID) (keep record.Retention, err error) {
	c, err := catalog.Read(ctx, s, cluster)
	if view.Unreadable(err) {
		return keep, nil
	}
	if err != nil {
		return keep, err
	}
	of := func(s *setting.Setting) time.Duration {
		if change, err := setting.Read(s.Name, c.Settings[s.Name]); err == nil && !change.Standard {
			return time.Duration(change.Value) * time.Second
		}
		return setting.Values(nil).Time(s)
	}
	return record.Retention{All: of(setting.KeepSeconds), Days: of(setting.KeepDays), Weeks: of(setting.KeepWeeks)}, nil
}
