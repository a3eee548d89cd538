package agent

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/upload"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// A volume is backed up by the gateway that has it. What nobody uses would have no backup if it was written
// before there was one, or if its last gateway was killed. So each gateway looks for such volumes now and
// then, and opens them for a moment.

const (
	tendEvery = time.Minute
	// tendStill is for how long a backup may stand still before it is another one's turn, tendWithin how long a turn
	// may take otherwise. A group that is not stored by then is read anew the next time, and may have to go over a
	// slow line.
	tendStill  = 2 * time.Minute
	tendWithin = 6 * time.Hour
	// tendRest is how long a volume rests of which a group cannot be read: it is read from its beginning each time.
	tendRest = 10 * time.Minute
)

// tender is a gateway that sees to volumes that nobody uses.
type tender struct {
	m       Metadata
	plan    func() (upload.Plan, error)
	cluster block.ClusterID
	manager Volumes
	clock   clock.Clock
	rand    *random
	archive Uploads
	log     *slog.Logger
	seen    *savedEpochs
	turns   *turns
}

func (t *tender) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.seen.moved:
		case <-t.clock.After(tendEvery/2 + t.rand.duration(tendEvery)): // gateways do not all come at once
		}
		if err := t.look(ctx); err != nil {
			t.tell(ctx, err)
		}
	}
}

func (t *tender) tell(ctx context.Context, err error) {
	if ctx.Err() == nil && !errors.Is(err, block.Held) {
		t.log.Debug("volumes that nobody uses are not backed up now", "err", err)
	}
}

// look has each volume take its turn whose backup lacks something.
func (t *tender) look(ctx context.Context) error {
	plan, err := t.plan()
	if err != nil || plan.Store == nil {
		return err
	}
	all, err := t.m.Volumes(ctx)
	if err != nil {
		return err
	}
	t.rand.shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] }) // gateways do not all begin with the same one
	for _, v := range all {
		if t.turns.has(v.ID) {
			continue
		}
		lacks, err := t.lacks(ctx, plan, v)
		if err != nil {
			return err
		}
		if lacks == nothing {
			continue
		}
		asked := t.clock.Now()
		t.turns.give(ctx, v.ID, lacks, func() {
			if err := t.turn(ctx, v, lacks, asked); err != nil {
				t.tell(ctx, block.Wrap(block.KindOf(err), err, "volume %s", v.Name))
			}
		})
	}
	return nil
}

// turn saves a volume that lacked something when the store was asked. Since then another gateway may have saved it, or
// the cluster has another store.
func (t *tender) turn(ctx context.Context, v metadata.Volume, lacked lack, asked time.Time) error {
	if t.clock.Now().Sub(asked) > tendEvery {
		plan, err := t.plan()
		if err != nil || plan.Store == nil {
			return err
		}
		if v, err = t.m.Volume(ctx, v.ID.String()); err != nil {
			return err
		}
		if lacks, err := t.lacks(ctx, plan, v); err != nil || lacks != lacked {
			return err
		}
	}
	return t.save(ctx, v)
}

// lacks asks the store what the backup of a volume lacks that nobody uses, and that this gateway can save.
func (t *tender) lacks(ctx context.Context, plan upload.Plan, v metadata.Volume) (lack, error) {
	if !t.seen.lacks(v) {
		return nothing, nil
	}
	end, err := view.FindEnd(ctx, view.Volume{Store: plan.Store, Cluster: t.cluster, ID: v.ID})
	if err != nil {
		return nothing, err
	}
	absent, ours := end.Name == (pack.Name{}), v.Keys == nil || t.seen.keys
	if end.Name.Epoch >= v.Epoch && !end.Lacks || !absent && !ours {
		t.seen.note(plan.Store.String(), v.ID, v.Epoch)
		return nothing, nil
	}
	if absent {
		t.seen.miss(v)
	}
	switch {
	case !ours:
		return nothing, nil
	case absent || end.Lacks:
		return groups, nil
	}
	return latest, nil
}

// save opens a volume until its backup has everything, or stands still, or a client wants the volume elsewhere.
func (t *tender) save(ctx context.Context, v metadata.Volume) error {
	ctx, cancel := withTimeout(ctx, t.clock, tendWithin)
	defer cancel()
	epoch, release, err := t.manager.Open(ctx, v.ID, v.Name)
	if err != nil {
		return err
	}
	defer release()
	t.log.Info("a volume that nobody uses is opened, for its backup lacks something", "volume", v.Name)
	t.archive.Hurry(v.ID, true) // others wait for their turn
	defer t.archive.Hurry(v.ID, false)
	saved, err := AwaitSaved(ctx, t.clock, t.archive, v.ID, tendStill)
	if err != nil {
		if saved.Behind > 0 && saved.Err == nil {
			t.turns.rest(v.ID, tendRest)
		}
		return err
	}
	t.seen.note(saved.Store, v.ID, epoch)
	return nil
}
