package restore

import (
	"context"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// Summary describes one volume's backup.
type Summary struct {
	Cluster     block.ClusterID
	ID          block.VolumeID
	Name        string
	Size        block.ByteCount
	First, Last time.Time // of its restore points
	Points      int
	Deleted     bool // the volume was deleted, or belongs to another cluster
}

// List describes all backups in the store, sorted by name.
func (c *Client) List(ctx context.Context) ([]Summary, error) {
	volumes, err := c.calledNow(ctx)
	if err != nil {
		return nil, err
	}
	var all []Summary
	for _, v := range volumes {
		s := Summary{Cluster: v.At.Cluster, ID: v.At.ID, Name: v.Name, Deleted: v.Deleted}
		if m := v.History.Moments(); len(m) > 0 {
			s.First, s.Last, s.Points, s.Size = m[0].Time, m[len(m)-1].Time, len(m), m[len(m)-1].Size
		}
		all = append(all, s)
	}
	return all, nil
}
