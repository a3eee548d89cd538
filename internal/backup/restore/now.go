package restore

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// begunWithin is how long a gateway may take to begin the backup of a volume: it may have been opened
// just now, or the cluster has a backup since a moment.
const begunWithin = 12 * time.Second

// storedNow has a moment taken as momentNow does, and finds it in the store. A gateway hears within seconds that
// the cluster has another store; until then its moments are in the one before.
func (c *Client) storedNow(ctx context.Context, v metadata.Volume, at view.Volume) (of Backup, now pack.Moment, err error) {
	packs := view.NewPacks()
	go func() { _, _ = packs.Read(ctx, at) }() // so there is little left to read when the moment is there
	for began := c.Clock.Elapsed(); ; {
		taken, err := c.momentNow(ctx, v)
		if err != nil {
			return of, now, err
		}
		of = Backup{At: at, Name: v.Name}
		if of.History, err = packs.Read(ctx, at); err == nil {
			now, err = c.numbered(of, taken.Moment, taken.Time)
		}
		if !errors.Is(err, block.NotFound) || c.Clock.Elapsed()-began > begunWithin || ctx.Err() != nil {
			return of, now, err
		}
		<-c.Clock.After(pollInterval)
	}
}

// whenBegun repeats what is refused as long as the backup of a volume has not begun.
func (c *Client) whenBegun(ctx context.Context, do func() error) error {
	for began := c.Clock.Elapsed(); ; {
		err := do()
		if !errors.Is(err, block.Invalid) || c.Clock.Elapsed()-began > begunWithin || ctx.Err() != nil {
			return err
		}
		<-c.Clock.After(pollInterval)
	}
}

// placeOf is where the cluster's store has a volume.
func (c *Client) placeOf(ctx context.Context, v metadata.Volume) (view.Volume, error) {
	info, err := c.Meta.ClusterInfo(ctx)
	return view.Volume{Store: c.Store, Cluster: info.Cluster, ID: v.ID}, err
}

// momentNow has a restore point taken that contains every acknowledged write: by the
// gateway that has the volume, or else by this command.
func (c *Client) momentNow(ctx context.Context, v metadata.Volume) (n metadata.Snapshot, err error) {
	waiting, stop := context.WithCancel(ctx)
	var late sync.WaitGroup
	defer late.Wait()
	defer stop()
	late.Go(func() {
		if c.sleep(waiting, begunWithin) != nil {
			return
		}
		tells := "'sextant status' tells"
		if v.Leased {
			tells = "the log of gateway " + string(v.Gateway) + " tells"
		}
		c.notify("the store has not taken the volume's state of now yet; waiting. If it does not get on, %s why", tells)
	})
	take := func() (err error) { n, err = c.Meta.TakeMoment(ctx, v.ID); return err }
	if err = take(); errors.Is(err, block.Invalid) && !v.Unsaved {
		err = c.whenBegun(ctx, take)
	}
	if !errors.Is(err, block.Closed) {
		return n, err
	}
	err = c.WhileOpen(ctx, v, func() error { return c.whenBegun(ctx, take) })
	return n, err
}
