package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/s3sync/upload"
)

// awaitEvery is how often AwaitSaved polls.
const awaitEvery = 50 * time.Millisecond

// AwaitSaved waits until a store has all of a volume, and tells which one, and the last moment that it took for
// that, if any. If the backup stands still for as long as patience, which is not 0, that is an error. Error kinds:
// Unavailable; Closed: the backup has ended here; those of the store.
func AwaitSaved(ctx context.Context, c clock.Clock, a interface{ Status() []upload.Status }, id block.VolumeID, patience time.Duration) (upload.Status, error) {
	var last upload.Status
	for moved := c.Now(); patience == 0 || c.Now().Sub(moved) < patience; {
		all := a.Status()
		i := slices.IndexFunc(all, func(s upload.Status) bool { return s.Volume == id })
		switch {
		case i < 0 && last.Volume == id:
			return last, block.Errorf(block.Closed, "the backup of volume %s has ended here: another gateway has the volume, or there is no backup any more", last.Name)
		case i < 0: // it has yet to begin
		case all[i].Err != nil && !errors.Is(all[i].Err, block.Unavailable):
			return all[i], all[i].Err
		case all[i].Since.IsZero() && all[i].Behind == 0:
			return all[i], nil
		default:
			s := all[i]
			if s.Waiting > 0 && s.Err == nil || s.Stored != last.Stored || s.Behind != last.Behind {
				moved = c.Now()
			}
			last = s
		}
		select {
		case <-ctx.Done():
			return last, ctx.Err()
		case <-c.After(awaitEvery):
		}
	}
	return last, block.Errorf(block.Unavailable, "its backup stands still for %v now; groups that are behind: %d", patience, last.Behind)
}
