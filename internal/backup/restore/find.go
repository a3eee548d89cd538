package restore

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// Backup is what a store has of one volume.
type Backup struct {
	At      view.Volume
	Name    string
	History *view.History
	Deleted bool // the cluster was asked, and no longer has the volume
}

// All reads the histories of all volumes in a store.
func (c *Client) All(ctx context.Context) ([]Backup, error) {
	places, err := view.Volumes(ctx, c.Store)
	if err != nil {
		return nil, err
	}
	var all []Backup
	for _, at := range places {
		h, err := view.Read(ctx, at)
		if errors.Is(err, block.NotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}
		all = append(all, Backup{At: at, Name: h.Name(), History: h})
	}
	return all, nil
}

func byName(a, b Backup) int { return cmp.Compare(a.Name, b.Name) }

// findStored is the volume with a name or an id.
func (c *Client) findStored(ctx context.Context, nameOrID string) (Backup, error) {
	volumes, err := c.All(ctx)
	if err != nil {
		return Backup{}, err
	}
	var found []Backup
	var names []string
	for _, v := range volumes {
		names = append(names, v.Name)
		if v.Name == nameOrID || v.At.ID.String() == nameOrID {
			found = append(found, v)
		}
	}
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		return Backup{}, block.Errorf(block.Invalid, "%s has %d volumes that were called %s: give the id, which 'sextant backup list' shows", c.Store, len(found), nameOrID)
	case len(names) == 0:
		return Backup{}, block.Errorf(block.NotFound, "%s has no backup of any volume", c.Store)
	}
	return Backup{}, block.Errorf(block.NotFound, "%s has no volume %s; it has %s", c.Store, nameOrID, strings.Join(names, ", "))
}

// Find finds what a store has of a volume. If the cluster has one of that name it is meant,
// and not one that was deleted.
func (c *Client) Find(ctx context.Context, nameOrID string) (Backup, error) {
	if c.Meta != nil {
		if v, err := c.Meta.Volume(ctx, nameOrID); err == nil {
			info, err := c.Meta.ClusterInfo(ctx)
			if err != nil {
				return Backup{}, err
			}
			at := view.Volume{Store: c.Store, Cluster: info.Cluster, ID: v.ID}
			h, err := view.Read(ctx, at)
			if err == nil || !errors.Is(err, block.NotFound) {
				return Backup{At: at, Name: v.Name, History: h}, err
			}
			if own, err := c.isOwnStore(ctx); err != nil || own {
				return Backup{}, errors.Join(err, block.Errorf(block.NotFound, "%s has nothing of volume %s yet: 'sextant backup flush %s' stores it", c.Store, v.Name, v.Name))
			}
		}
	}
	return c.findStored(ctx, nameOrID)
}

// madeFrom reports whether a volume was made from another one, or from one that was, and so on.
func madeFrom(ctx context.Context, all []Backup, v Backup, from block.VolumeID) (bool, error) {
	for next, seen := []Backup{v}, 0; len(next) > 0 && seen <= len(all); seen++ {
		v, next = next[0], next[1:]
		sources, err := v.At.Sources(ctx)
		if err != nil {
			return false, err
		}
		for _, o := range v.History.Origins() { // of volumes that an earlier version has made nothing else tells
			sources = append(sources, o.Volume)
		}
		if slices.Contains(sources, from) {
			return true, nil
		}
		for _, x := range all {
			if slices.Contains(sources, x.At.ID) {
				next = append(next, x)
			}
		}
	}
	return false, nil
}

// calledNow returns all volumes in the store, sorted by name. They have their current
// names if there is a cluster to ask, and otherwise those of their last packs.
func (c *Client) calledNow(ctx context.Context) ([]Backup, error) {
	all, err := c.All(ctx)
	slices.SortStableFunc(all, byName)
	if err != nil || c.Meta == nil {
		return all, err
	}
	volumes, err := c.Meta.Volumes(ctx)
	if err != nil {
		return nil, err
	}
	for i := range all {
		all[i].Deleted = true
		for _, v := range volumes {
			if v.ID == all[i].At.ID {
				all[i].Name, all[i].Deleted = v.Name, v.Deleting
			}
		}
	}
	slices.SortStableFunc(all, byName)
	return all, nil
}
