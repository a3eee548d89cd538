package restore

import (
	"context"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// Deleted describes a backup that was deleted.
type Deleted struct {
	Volume  string
	ID      block.VolumeID
	Objects int
}

// Delete deletes all that the store has of a volume.
func (c *Client) Delete(ctx context.Context, nameOrID string, force bool) (Deleted, error) {
	v, err := c.Find(ctx, nameOrID)
	if err != nil {
		return Deleted{}, err
	}
	living, err := c.Meta.Volumes(ctx)
	if err != nil {
		return Deleted{}, err
	}
	all, err := c.All(ctx)
	if err != nil {
		return Deleted{}, err
	}
	info, err := c.Meta.ClusterInfo(ctx)
	if err != nil {
		return Deleted{}, err
	}
	if v.At.Cluster != info.Cluster && !force {
		return Deleted{}, block.Errorf(block.Held, "volume %s (%v) is another cluster's, %v: --force deletes its backup all the same", v.Name, v.At.ID, v.At.Cluster)
	}
	if i := slices.IndexFunc(living, func(x metadata.Volume) bool { return x.ID == v.At.ID && !x.Gone() }); i >= 0 && !force {
		name := living[i].Name
		if living[i].Deleting {
			return Deleted{}, block.Errorf(block.Held, "volume %s can be had back still, and this is its backup: delete it for good first, with 'sextant volume delete --now %s'", name, v.At.ID)
		}
		return Deleted{}, block.Errorf(block.Held, "volume %s is there, and this is its backup: leave it out first, with 'sextant volume set %s --backup off', then use --force", name, name)
	}
	if err := mayDelete(living, all, v); err != nil {
		return Deleted{}, err
	}
	n, err := c.removeBackup(ctx, v)
	if err != nil {
		return Deleted{}, err
	}
	return Deleted{v.Name, v.At.ID, n}, nil
}

// mayDelete refuses if another volume was made from this one and needs its backup, or has moments that
// do. Even --force does not change that: the other one would lose its data.
func mayDelete(living []metadata.Volume, all []Backup, v Backup) error {
	needs := func(name, what string) error {
		return block.Errorf(block.Held, "volume %s was made from volume %s, and %s: use it until it has all its data, or delete it and its backup first", name, v.Name, what)
	}
	for _, x := range living {
		if o := x.Origin; o.Needed() && !x.Gone() && o.Volume == v.At.ID {
			return needs(x.Name, "takes its data from this backup still")
		}
	}
	for _, x := range all {
		for _, o := range x.History.Origins() {
			if o.Volume == v.At.ID {
				return needs(x.Name, "its own backup has moments that need this one")
			}
		}
	}
	return nil
}
