package restore

import (
	"context"
	"sync"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// Verified is the result of reading a whole backup.
type Verified struct {
	Backup
	Bytes  block.ByteCount
	Faults []view.Fault
}

// Progress starts a progress report for total bytes of a volume. The caller of Verify ends it.
type Progress func(volume string, total block.ByteCount) (add func(block.ByteCount))

// Verify reads all that the store has of a volume. Damage is a result, not an error. progress may be nil.
func (c *Client) Verify(ctx context.Context, nameOrID string, progress Progress) (Verified, error) {
	b, err := c.Find(ctx, nameOrID)
	if err != nil {
		return Verified{}, err
	}
	v, add := Verified{Backup: b, Bytes: b.History.ToVerify()}, func(block.ByteCount) {}
	if progress != nil {
		add = progress(b.Name, v.Bytes)
	}
	var mu sync.Mutex
	err = b.History.Verify(ctx, add, func(f view.Fault) {
		mu.Lock()
		defer mu.Unlock()
		v.Faults = append(v.Faults, f)
	})
	return v, err
}
