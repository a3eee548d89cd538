package restore

import (
	"context"
	"errors"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// Snapshot is a named restore point.
type Snapshot struct {
	Volume string
	ID     block.VolumeID // of the volume
	Name   string
	Time   time.Time
}

// CreateSnapshot names the state of ref.Volume at ref.Time, or its current state if that is zero.
func (c *Client) CreateSnapshot(ctx context.Context, ref Ref, name string) (Snapshot, error) {
	when, newest := c.when(ref)
	v, err := c.Meta.Volume(ctx, ref.Volume)
	if err != nil {
		return Snapshot{}, err
	}
	at, err := c.placeOf(ctx, v)
	if err != nil {
		return Snapshot{}, err
	}
	var moment pack.Moment
	if b := (Backup{At: at, Name: v.Name}); ref.Time.IsZero() {
		_, moment, err = c.storedNow(ctx, v, at)
	} else if b.History, err = view.Read(ctx, at); err == nil {
		_, moment, err = c.pointAt(ctx, b, when, newest)
	}
	if err != nil {
		return Snapshot{}, err
	}
	if err := c.Meta.CreateSnapshot(ctx, v.ID, metadata.Snapshot{Name: name, Moment: moment.Number, Time: moment.Time}); err != nil {
		return Snapshot{}, err
	}
	err = at.SetName(ctx, view.Named{Name: name, Moment: moment.Number, Time: moment.Time})
	return Snapshot{v.Name, v.ID, name, moment.Time}, err
}

// Snapshots lists the snapshots of a volume, or of all volumes if nameOrID is empty.
func (c *Client) Snapshots(ctx context.Context, nameOrID string) ([]Snapshot, error) {
	volumes, err := c.calledNow(ctx)
	if err != nil {
		return nil, err
	}
	var all []Snapshot
	for _, v := range volumes {
		if nameOrID != "" && v.Name != nameOrID && v.At.ID.String() != nameOrID {
			continue
		}
		names, err := v.At.Names(ctx)
		if err != nil {
			return nil, err
		}
		for _, n := range names {
			all = append(all, Snapshot{v.Name, v.At.ID, n.Name, n.Time})
		}
	}
	return all, nil
}

// DeleteSnapshot deletes a snapshot, and returns it.
func (c *Client) DeleteSnapshot(ctx context.Context, nameOrID, name string) (Snapshot, error) {
	v, err := c.Find(ctx, nameOrID)
	if err != nil {
		return Snapshot{}, err
	}
	names, err := v.At.Names(ctx)
	if err != nil {
		return Snapshot{}, err
	}
	n, found := named(names, name)
	if !found {
		return Snapshot{}, block.Errorf(block.NotFound, "volume %s has no snapshot %s", v.Name, name)
	}
	if err := c.Meta.DeleteSnapshot(ctx, v.At.ID, name); err != nil && !errors.Is(err, block.NotFound) {
		return Snapshot{}, err
	}
	return Snapshot{v.Name, v.At.ID, name, n.Time}, v.At.DropName(ctx, name)
}

func named(all []view.Named, name string) (view.Named, bool) {
	for _, n := range all {
		if n.Name == name {
			return n, true
		}
	}
	return view.Named{}, false
}
