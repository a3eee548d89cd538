package restore

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/catalog"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// storedCatalog is a cluster's catalog (K34).
type storedCatalog struct {
	*catalog.Catalog // nil if there is no readable one
	entries          map[block.VolumeID]*catalog.Entry
	// damage says why the newest catalog is unreadable (K40).
	damage error
}

// storedVolume is what the catalog and a volume's record say about it.
type storedVolume struct {
	catalog.Volume
	recordErr error
}

// readCatalog fails only if the store does. A missing or damaged catalog is part of the result.
func readCatalog(ctx context.Context, s objstore.Store, cluster block.ClusterID) (storedCatalog, error) {
	found, err := catalog.Read(ctx, s, cluster)
	switch {
	case errors.Is(err, block.NotFound):
		return storedCatalog{}, nil
	case errors.Is(err, block.Corrupt):
		return storedCatalog{damage: block.Wrap(block.Corrupt, err, "the backup has no readable catalog, so a missing volume would go unnoticed")}, nil
	case err != nil:
		return storedCatalog{}, err
	}
	all := storedCatalog{Catalog: found, entries: make(map[block.VolumeID]*catalog.Entry, len(found.Volumes))}
	for i := range found.Volumes {
		all.entries[block.VolumeID(found.Volumes[i].ID)] = &found.Volumes[i]
	}
	if found.Fallback != nil {
		all.damage = block.Wrap(block.Corrupt, found.Fallback, "an older catalog was used")
	}
	return all, nil
}

// clusters returns the clusters that have a directory in the store.
func (c *Client) clusters(ctx context.Context) (all []block.ClusterID, err error) {
	dirs, err := objstore.Dirs(ctx, c.Store, "")
	for _, dir := range dirs {
		if id, wrong := block.ParseClusterID(dir); wrong == nil {
			all = append(all, id)
		}
	}
	return all, err
}

// ownCluster returns the ID of the cluster that the command has asked, or zero.
func (c *Client) ownCluster(ctx context.Context) (block.ClusterID, error) {
	if c.Meta == nil {
		return block.ClusterID{}, nil
	}
	info, err := c.Meta.ClusterInfo(ctx)
	return info.Cluster, err
}

// nameFromStore names the backups that the cluster does not know after their catalogs and records.
// Only volumes that an intact catalog omits cost requests. Those with no readable record stay unnamed.
func (c *Client) nameFromStore(ctx context.Context, all []Backup) error {
	own, err := c.ownCluster(ctx)
	catalogs := map[block.ClusterID]storedCatalog{}
	for _, b := range all {
		if _, read := catalogs[b.At.Cluster]; !read && b.Name == "" && err == nil {
			catalogs[b.At.Cluster], err = readCatalog(ctx, c.Store, b.At.Cluster)
		}
	}
	if err != nil {
		return err
	}
	return each(ctx, all, summariesAtOnce, func(i int) error {
		b := &all[i]
		listed := catalogs[b.At.Cluster]
		if b.Name != "" || listed.Catalog == nil && listed.damage == nil {
			return nil
		}
		v := []catalog.Volume{{ID: b.At.ID, Entry: listed.entries[b.At.ID]}}
		if v[0].Entry == nil || listed.damage != nil {
			v[0].Record, _ = readRecord(ctx, b.At) // without it, the packs have a name
		}
		catalog.AssignNames(listed.Catalog, v, time.Time{})
		b.Name, b.catalogDamage = v[0].Summary().Name, listed.damage
		b.current = b.Name != "" && !v[0].Deleted && b.At.Cluster != own
		b.Deleted = b.Deleted || b.Name != "" && v[0].Deleted
		return nil
	})
}

// inCatalog finds the volume that has a name now, by reading only catalogs. found is false unless they
// settle the question.
func (c *Client) inCatalog(ctx context.Context, name string) (b Backup, found bool, err error) {
	clusters, err := c.clusters(ctx)
	if err != nil || len(clusters) != 1 {
		return b, false, err
	}
	if own, err := c.ownCluster(ctx); err != nil || own == clusters[0] { // the cluster knows better
		return b, false, err
	}
	listed, err := readCatalog(ctx, c.Store, clusters[0])
	if listed.Catalog == nil || listed.damage != nil {
		return b, false, err
	}
	i := slices.IndexFunc(listed.Volumes, func(e catalog.Entry) bool { return e.Name == name && !e.Deleted })
	if i < 0 {
		return b, false, nil
	}
	at := view.Volume{Store: c.Store, Cluster: clusters[0], ID: block.VolumeID(listed.Volumes[i].ID)}
	return Backup{At: at, Name: name, Deleted: c.Meta != nil, current: true}, true, nil
}

// withoutSuperseded drops the volumes that once had a name, if their cluster has given it to another.
func withoutSuperseded(named []Summary) []Summary {
	inUse := map[block.ClusterID]bool{}
	for _, s := range named {
		inUse[s.At.Cluster] = cmp.Or(inUse[s.At.Cluster], s.current)
	}
	return slices.DeleteFunc(named, func(s Summary) bool { return inUse[s.At.Cluster] && !s.current })
}
