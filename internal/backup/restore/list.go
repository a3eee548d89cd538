package restore

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// Summary describes one volume's backup.
type Summary struct {
	Backup      // without a History
	Size        block.ByteCount
	First, Last time.Time // of its restore points
	Points      int
	// Lost is an object that is missing or damaged, and ends the history. Its Err is nil if there is none.
	Lost view.Fault
	// Err is why the backup could not be read, or was read from an older manifest.
	Err error

	packName string // the name in the newest pack
}

// List describes all backups in the store, sorted by name. The error may be Failures.
func (c *Client) List(ctx context.Context) ([]Summary, error) {
	volumes, err := c.volumes(ctx)
	if err != nil {
		return nil, err
	}
	all := make([]Summary, len(volumes))
	err = each(ctx, volumes, summariesAtOnce, func(i int) error {
		s, err := view.Summarize(ctx, volumes[i].At)
		if errors.Is(err, block.NotFound) { // it has no packs
			return nil
		}
		if err == nil {
			err = fallbackError(s.Fallback)
		}
		volumes[i].Name = cmp.Or(volumes[i].Name, s.Name)
		all[i] = Summary{Backup: volumes[i], Size: s.VolumeSize, First: s.First, Last: s.Last, Points: s.Count, Lost: s.Lost, Err: err, packName: s.Name}
		return err
	})
	all = slices.DeleteFunc(all, func(s Summary) bool { return s.At.Store == nil })
	slices.SortStableFunc(all, func(a, b Summary) int { return cmp.Compare(a.Name, b.Name) })
	return all, err
}
