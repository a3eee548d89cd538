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

// The interval at which awaitSaved polls grows from awaitFirst to awaitLast.
const (
	awaitFirst = 20 * time.Millisecond
	awaitLast  = time.Second
)

// awaitSaved waits until the store has everything of an open volume, and returns the upload's last
// status. incomplete, given the store's address, reports that more is to come although nothing waits.
// Unless stall is 0, it fails when the upload has made no progress for that long.
// Error kinds: Unavailable; Closed: the upload has ended; those of the store.
func awaitSaved(ctx context.Context, c clock.Clock, uploads func() []upload.Status, id block.VolumeID, stall time.Duration, incomplete func(address string) bool) (upload.Status, error) {
	var last upload.Status
	for moved, wait := c.Elapsed(), awaitFirst; stall == 0 || c.Elapsed()-moved < stall; wait = min(wait+wait/8, awaitLast) {
		all := uploads()
		i := slices.IndexFunc(all, func(s upload.Status) bool { return s.Volume == id })
		switch {
		case i < 0 && last.Volume == id:
			return last, block.Errorf(block.Closed, "the upload of volume %s has ended: a gateway has taken the volume over, or its backup was turned off", last.Name)
		case i < 0: // it has not started yet
		case all[i].Err != nil && !transient(all[i].Err):
			return all[i], all[i].Err
		case all[i].Since.IsZero() && all[i].Behind == 0 && !incomplete(all[i].Store):
			return all[i], nil
		default:
			s := all[i]
			if s.Waiting > 0 && s.Err == nil || s.Stored != last.Stored || s.Behind != last.Behind {
				moved = c.Elapsed()
			}
			last = s
		}
		select {
		case <-ctx.Done():
			return last, ctx.Err()
		case <-c.After(wait):
		}
	}
	if last.Err != nil {
		return last, last.Err
	}
	return last, block.Errorf(block.Unavailable, "the upload has made no progress for %v; %d protection groups are behind", stall, last.Behind)
}

// transient reports whether the uploader retries soon after an error.
func transient(err error) bool {
	return errors.Is(err, block.Unavailable) || errors.Is(err, block.Stale) || errors.Is(err, block.Behind)
}
