package bench

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
)

// CompareBackup measures how much a backup slows down writes. The backup store is a directory in
// memory, because in production it is usually on another machine.
func CompareBackup(ctx context.Context, c Config) (all []Cost, err error) {
	store, err := newMemoryStore()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(store)) }()
	return compareCost(ctx, c, c.adjust(costScale), backupFeature(store))
}

// newMemoryStore creates a directory in memory, which the caller must remove.
func newMemoryStore() (string, error) {
	dir, err := os.MkdirTemp("/dev/shm", "sextant-bench-")
	if err != nil {
		return "", block.Wrap(block.Unavailable, err, "making the store")
	}
	return dir, nil
}

// backupFeature is a backup to the directory store.
func backupFeature(store string) feature {
	jobs := jobsNamed("randwrite-qd1", "randwrite-qd32", "write-1m-qd8", "randrw-qd16")
	begin := func(ctx context.Context, s server) error { return beginBackup(ctx, s, store) }
	return feature{name: "a backup", jobs: jobs, begin: begin, lag: backupLag, settle: awaitBackup}
}

// beginBackup turns the backup on, and waits for the initial upload, to keep it out of the measurement.
func beginBackup(ctx context.Context, s server, store string, settings ...string) error {
	if _, err := s.cluster.Sextant(ctx, append([]string{"cluster", "set", "backup=" + store, "keep-seconds=1h"}, settings...)...); err != nil {
		return err
	}
	return awaitBackup(ctx, s)
}

// awaitBackup waits until the store has every write, and the gateway has used almost no CPU time for
// a second, so that it is not compacting either.
func awaitBackup(ctx context.Context, s server) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	for {
		before, err := s.cpu()
		if err != nil {
			return err
		}
		if !clock.Sleep(ctx, clock.Real(), time.Second) {
			return block.Wrap(block.Unavailable, ctx.Err(), "waiting for the backup to catch up")
		}
		after, err := s.cpu()
		if err != nil {
			return err
		}
		text, err := s.cluster.Sextant(ctx, "volume", "show", volumeName, "--output", "json")
		if err != nil {
			return err
		}
		var v struct {
			Backup struct{ State metadata.BackupState } `json:"backup_status"`
		}
		if err := json.Unmarshal(text, &v); err != nil {
			return block.Wrap(block.Corrupt, err, "the output of volume show")
		}
		caughtUp := v.Backup.State == metadata.BackupComplete
		if s.attached && v.Backup.State == metadata.BackupRunning {
			lag, err := backupLag(ctx, s)
			caughtUp = err == nil && lag == 0 // the metric appears once the gateway has begun
		}
		if caughtUp && after-before <= 5*tick {
			return nil
		}
	}
}

// backupLag returns how long data has been waiting for upload.
func backupLag(ctx context.Context, s server) (time.Duration, error) {
	v, err := s.cluster.Gateways[0].Metrics(ctx, `sextant_backup_lag_seconds{volume="`+volumeName+`"}`)
	if err != nil {
		return 0, err
	}
	return time.Duration(v[0] * float64(time.Second)), nil
}
