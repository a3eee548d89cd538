package mirror

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/catalog"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/s3sync/objstore"
)

// ErrInUse means that the destination is a cluster's backup store, as it is after a failover. That
// cluster's volumes may need any restore point in it.
var ErrInUse = errors.New("nothing more is copied there. After a failover, disable the copy service (sextant-backup-copy); otherwise choose an empty directory or prefix")

// cluster is the state of one cluster's directory in the standby store.
type cluster struct {
	*Copier
	id block.ClusterID
	// catalog is the source's, read before its volumes were listed. copied is the standby store's.
	catalog, copied *catalog.Version[catalog.Catalog]
	catalogErr      error // why the source's is unreadable

	source            sourceState
	status            catalog.CopyStatus // as stored in the standby store
	reloadAt, writeAt time.Duration      // see reload and statusInterval
}

// listIDs returns the IDs that name the directories below prefix.
func listIDs[ID interface{ String() string }](ctx context.Context, s objstore.Store, prefix string, parse func(string) (ID, error)) (ids []ID, err error) {
	dirs, err := objstore.Dirs(ctx, s, prefix)
	for _, dir := range dirs {
		if id, wrong := parse(dir); wrong == nil && id.String() == dir {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// checkUnused returns the clusters in the destination. It fails with ErrInUse if one of them has
// written there itself.
func (c *Copier) checkUnused(ctx context.Context) (copied []block.ClusterID, err error) {
	ids, err := listIDs(ctx, c.cfg.To, "", block.ParseClusterID)
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		switch role, err := catalog.RoleOf(ctx, c.cfg.To, id); {
		case err != nil:
			return nil, err
		case role == catalog.Standby:
			copied = append(copied, id)
		case role == catalog.Primary && !mutant.On(mutant.CopyIgnoresFailover):
			return nil, block.Wrap(block.Mismatch, ErrInUse, "cluster %v backs up to %s", id, c.cfg.To)
		}
	}
	return copied, nil
}

// scan copies the key objects, reads the source's catalogs, and then lists its volumes.
func (c *Copier) scan(ctx context.Context) (all []*cluster, err error) {
	copied, err := c.checkUnused(ctx)
	if err != nil {
		return nil, err
	}
	for id, x := range c.clusters {
		if !slices.Contains(copied, id) { // its directory was removed
			delete(c.clusters, id)
			for root, v := range c.volumes {
				if v.cluster == x {
					v.setBacklog(0)
					delete(c.volumes, root)
				}
			}
			c.asOf.Store(nil)
			c.keys.recheckAt = 0
		}
	}
	ids, err := listIDs(ctx, c.cfg.From, "", block.ParseClusterID)
	if err != nil {
		return nil, err
	}
	if len(ids) == 0 {
		return nil, block.Errorf(block.NotFound, "%s has no backup, so %s was left unchanged", c.cfg.From, c.cfg.To)
	}
	if err := c.copyKeys(ctx, ids[0]); err != nil {
		return nil, err
	}
	for _, id := range copied {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	for _, id := range ids {
		x, err := c.openCluster(ctx, id, slices.Contains(copied, id))
		if err == nil {
			err = x.readSource(ctx)
		}
		if err == nil {
			err = x.reload(ctx)
		}
		if err == nil {
			err = x.scanSource(ctx)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, x)
	}
	chooseJudged(all)
	return all, nil
}

// openCluster returns a cluster's state. The first call marks its directory in the destination, and
// finds the volumes there.
func (c *Copier) openCluster(ctx context.Context, id block.ClusterID, marked bool) (*cluster, error) {
	if x := c.clusters[id]; x != nil {
		return x, nil
	}
	if !marked {
		if err := objstore.Ensure(ctx, c.cfg.To, catalog.MarkerKey(id), nil); err != nil {
			return nil, err
		}
	}
	x := &cluster{Copier: c, id: id}
	if _, err := x.volumesIn(ctx, c.cfg.To); err != nil {
		return nil, err
	}
	c.clusters[id] = x
	return x, nil
}

// volumesIn returns the cluster's volumes that have a directory in s, in the order of their keys.
func (x *cluster) volumesIn(ctx context.Context, s objstore.Store) (all []*volume, err error) {
	ids, err := listIDs(ctx, s, x.id.String()+"/", block.ParseVolumeID)
	for _, id := range ids {
		if !id.IsZero() {
			all = append(all, x.volume(id))
		}
	}
	return all, err
}

// scanSource sets each volume's catalog entry and listing. An unreadable catalog does not stop the pass.
func (x *cluster) scanSource(ctx context.Context) error {
	for _, v := range x.volumes {
		if v.cluster == x {
			v.entry, v.listed = nil, nil
		}
	}
	if x.catalog, x.catalogErr = catalog.NewestCatalog(ctx, x.cfg.From, x.id, x.catalog); x.catalog != nil {
		entries := x.catalog.Value.Volumes
		for i := range entries {
			x.volume(block.VolumeID(entries[i].ID)).entry = &entries[i]
		}
	}
	stored, err := x.volumesIn(ctx, x.cfg.From)
	if err != nil {
		return err
	}
	return tryEach(slices.Collect(slices.Chunk(stored, volumesPerListing)), func(batch []*volume) error { return x.list(ctx, batch) })
}
