package bench

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// CompareBackup measures how much a backup slows down writes. The backup store is a directory in
// memory, because in production it is usually on another machine.
func CompareBackup(ctx context.Context, c Config) (all []Cost, err error) {
	store, err := os.MkdirTemp("/dev/shm", "sextant-bench-")
	if err != nil {
		return nil, block.Wrap(block.Unavailable, err, "making the store")
	}
	defer func() { err = errors.Join(err, os.RemoveAll(store)) }()
	jobs := jobsNamed("randwrite-qd1", "randwrite-qd32", "write-1m-qd8", "randrw-qd16")
	return compareCost(ctx, c, c.adjust(costScale), feature{name: "a backup", jobs: jobs, lag: backupLag, begin: func(ctx context.Context, s server) error {
		_, err := s.cluster.Sextant(ctx, "cluster", "set", "backup="+store, "keep-seconds=1h")
		if err != nil {
			return err
		}
		for lag := time.Second; err != nil || lag > 0; { // keep the initial upload out of the measurement
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(time.Second):
			}
			lag, err = backupLag(ctx, s)
		}
		return nil
	}})
}

// backupLag returns how long data has been waiting for upload.
func backupLag(ctx context.Context, s server) (time.Duration, error) {
	v, err := readMetrics(ctx, s.cluster.Gateways[0], `sextant_backup_lag_seconds{volume="`+volumeName+`"}`)
	if err != nil {
		return 0, err
	}
	return time.Duration(v[0] * float64(time.Second)), nil
}
