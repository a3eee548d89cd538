package view

import (
	"context"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore"
)

// Volumes returns the volumes that have a directory in a store. It ignores other directories, and
// the zero ID, which holds a cluster's catalog.
func Volumes(ctx context.Context, s objstore.Store) ([]Volume, error) {
	clusters, err := objstore.Dirs(ctx, s, "")
	if err != nil {
		return nil, err
	}
	var all []Volume
	for _, dir := range clusters {
		cluster, err := block.ParseClusterID(dir)
		if err != nil || cluster.String() != dir {
			continue
		}
		volumes, err := objstore.Dirs(ctx, s, dir+"/")
		if err != nil {
			return nil, err
		}
		for _, name := range volumes {
			if id, err := block.ParseVolumeID(name); err == nil && id.String() == name && !id.IsZero() {
				all = append(all, Volume{Store: s, Cluster: cluster, ID: id})
			}
		}
	}
	return all, nil
}
