package cli

import (
	"context"
	"errors"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/backup/restore"
	"github.com/sextantdisk/sextant/metadata"
)

// restoredJSON is what became of one volume.
type restoredJSON struct {
	Volume string     `json:"volume"`
	Source string     `json:"source"` // the id that it had
	At     *time.Time `json:"at"`
	There  bool       `json:"there,omitempty"` // it was there before, and stays as it is
	Lost   string     `json:"lost,omitempty"`  // what the store lacks, and with it what was written after At
	Error  string     `json:"error,omitempty"`
}

// restoreCluster is 'backup restore-cluster'.
func restoreCluster(ctx context.Context, c *cli.Context, r *restore.Client) error {
	at, err := parseTime(c.String("time"), time.Now())
	if err != nil {
		return usageError{commandPath(c), err}
	}
	o := restore.ClusterOptions{Options: restoreOptions(c), Cluster: c.String("cluster"), Describe: func(v metadata.Volume) string { return onlyFor(v.Access) }}
	if c.IsSet("time") {
		o.Time = at
	}
	results, err := r.RestoreCluster(ctx, o)
	if results == nil {
		return err
	}
	all := []restoredJSON{}
	for _, v := range results {
		all = append(all, restoredJSON(v))
	}
	return errors.Join(err, show(c, all, func(*tabwriter.Writer) {}))
}
