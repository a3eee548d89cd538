package admin

import (
	"context"
	"errors"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/catalog"
	"github.com/sextantdisk/sextant/internal/backup/client"
	"github.com/sextantdisk/sextant/internal/backup/store"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/gateway"
	"github.com/sextantdisk/sextant/metadata"
)

// DeleteOptions control DeleteVolume.
type DeleteOptions struct {
	Force     bool // disconnect the volume's clients
	Permanent bool // bypass the trash
}

// BlockingHolder returns the holder that prevents the deletion of v, or "". The leader checks that too,
// unless it runs v0.3.0.
func BlockingHolder(v metadata.Volume, o DeleteOptions) string {
	if o.Force || v.Deleting {
		return ""
	}
	return v.Access.Held().Holder
}

// DeleteVolume deletes a volume, and returns how long it stays in the trash. Call BlockingHolder and
// PublishBeforeDelete first. Error kind: Held.
func DeleteVolume(ctx context.Context, m *metadata.Client, id block.VolumeID, o DeleteOptions) (retained time.Duration, err error) {
	err = gateway.RetryWhileAttached(ctx, func() (err error) {
		if o.Permanent {
			return m.DeleteVolume(ctx, id.String(), o.Force)
		}
		retained, err = m.TrashVolume(ctx, id.String(), o.Force)
		return err
	})
	if errors.Is(err, block.NotFound) { // an earlier attempt deleted it
		return 0, nil
	}
	return retained, err
}

// publishTimeout bounds how long a command that deletes a volume waits for the backup store.
const publishTimeout = 5 * time.Second

// PublishBeforeDelete writes the access list and keys of a volume that is about to be deleted to
// the backup store (C12). From cluster version 7 it does nothing, because the metadata service then
// retains both until a gateway has written them to the store.
func PublishBeforeDelete(ctx context.Context, m *metadata.Client, v metadata.Volume) error {
	if v.Access == nil && v.Keys == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	if cluster, err := client.New(m).Cluster(ctx); err != nil || cluster.Active {
		return err
	}
	return publishAccess(ctx, m, v)
}

// publishAccess stores the access list and keys of v in the cluster's backup store, if there is one.
func publishAccess(ctx context.Context, m *metadata.Client, v metadata.Volume) error {
	s, err := store.ForDaemon(m, "this program", nil).Find(ctx, "", store.NoRetry) // below version 7, no store needs a key
	if errors.Is(err, store.ErrNone) {
		return nil
	}
	if err != nil {
		return err
	}
	info, err := m.ClusterInfo(ctx)
	if err != nil {
		return err
	}
	legacy := catalog.Legacy{Volume: m.Volume, Clock: clock.Real()}
	return legacy.Publish(ctx, s, info.Cluster, []metadata.Volume{v})
}
