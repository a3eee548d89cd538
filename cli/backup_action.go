package cli

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/admin"
	"github.com/sextantdisk/sextant/internal/backup/agent"
	"github.com/sextantdisk/sextant/internal/backup/restore"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/gateway"
	"github.com/sextantdisk/sextant/internal/timeparse"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/volume/holder"
)

// backupFunc is the body of a CLI command that works on the backup store.
type backupFunc func(ctx context.Context, c *cli.Context, r *restore.Client) error

// backupAction returns the action of a command that needs both the cluster and a backup store.
func backupAction(args []string, run backupFunc) cli.ActionFunc {
	return longAdminAction(args, func(ctx context.Context, c *cli.Context, m *metadata.Client) error {
		return runBackup(ctx, c, m, run)
	})
}

// restoreAction is backupAction for a command that creates volumes.
func restoreAction(args []string, run backupFunc) cli.ActionFunc {
	return longAdminAction(args, func(ctx context.Context, c *cli.Context, m *metadata.Client) error {
		return runBackup(ctx, c, m, func(ctx context.Context, c *cli.Context, r *restore.Client) error {
			warnIfLeavingEncryption(ctx, c, m, r.Store)
			return run(ctx, c, r)
		})
	})
}

// storeAction returns the action of a command that needs no cluster if --from names the backup store.
func storeAction(args []string, run backupFunc) cli.ActionFunc {
	return withArgs(args, func(c *cli.Context) error {
		var m *metadata.Client
		if c.String("from") == "" {
			var err error
			if m, err = dialQuietly(c); err != nil {
				return err
			}
			defer m.Close()
		}
		return runBackup(c.Context, c, m, run)
	})
}

// runBackup opens the command's store and calls run. m may be nil.
func runBackup(ctx context.Context, c *cli.Context, m *metadata.Client, run backupFunc) error {
	s, err := findStore(ctx, c, m)
	if err != nil {
		return err
	}
	err = run(ctx, c, restoreClient(c, m, s))
	if errors.As(err, new(restore.UsageError)) {
		return usageError{commandPath(c), err}
	}
	return err
}

// restoreClient returns a restore.Client that uses a command's flags and output. m may be nil.
func restoreClient(c *cli.Context, m *metadata.Client, s objstore.Store) *restore.Client {
	r := &restore.Client{
		Store: s, Clock: clock.Real(),
		Notify:     notifier(c),
		Warn:       warner(c),
		Secrets:    func() ([]holder.Holder, error) { return secretsFromFlags(c) },
		NoTimeFlag: c.Command != nil && c.Command.Name == "clone",
	}
	if m == nil {
		return r
	}
	admin.ConnectRestore(r, detachedOpener(c, m), func(volume string) gateway.Progress {
		return func(total block.ByteCount) (func(block.ByteCount), func()) {
			p := startProgress(c, "copying the data of volume "+volume, total)
			return func(done block.ByteCount) { p.done.Store(uint64(done)) }, p.end
		}
	})
	return r
}

// detachedOpener returns a gateway.Detached, with which a command opens volumes that no client is
// using. It unlocks encrypted volumes with the command's --with flag.
func detachedOpener(c *cli.Context, m *metadata.Client) gateway.Detached {
	return gateway.Detached{Metadata: m, OpenStore: storeOpener(c, m).Open, Keys: func(ctx context.Context, v *metadata.Volume) ([]block.DataKey, error) {
		keys, _, err := unlock(ctx, c, v)
		return keys, err
	}}
}

// withAgent calls f with an agent that backs up the volumes that f opens. It returns a usage error
// if the cluster or the volume has no backup.
func withAgent(ctx context.Context, c *cli.Context, m *metadata.Client, f func(*agent.Agent, agent.Volumes) error) error {
	err := detachedOpener(c, m).WithAgent(ctx, f)
	if errors.Is(err, agent.ErrNotBackedUp) {
		return usageError{commandPath(c), err}
	}
	return err
}

func pointFlag() cli.Flag {
	return &cli.Uint64Flag{Name: "point", Usage: "select a restore point by its number; if a time is ambiguous, the error lists the numbers",
		DefaultText: "none"}
}

func copiesFlag(byDefault string) cli.Flag {
	return &cli.IntFlag{Name: "copies", Usage: "number of copies of each protection group", DefaultText: byDefault}
}

func restoreOptions(c *cli.Context) restore.Options {
	o := restore.Options{CopyAll: c.Bool("whole"), ClusterLost: c.Bool("cluster-lost"), Partial: c.Bool("partial")}
	if c.IsSet("copies") {
		o.Quorum = admin.MajorityQuorum(c.Int("copies"))
		warnIfWritesNeedAllCopies(c, o.Quorum)
	}
	return o
}

// parseRef parses VOLUME with --time or --point, VOLUME@TIME or VOLUME@SNAPSHOT.
func parseRef(c *cli.Context, source string) (restore.Ref, error) {
	name, text, given := strings.Cut(source, "@")
	ref := restore.Ref{Volume: name, Snapshot: text, Point: pack.MomentNumber(c.Uint64("point"))}
	switch {
	case given && c.IsSet("time"):
		return ref, usagef(c, "%s and --time both select a restore point: use only one of them", source)
	case !c.IsSet("point"):
	case given || c.IsSet("time"):
		return ref, usagef(c, "--point cannot be combined with a time or a snapshot")
	case ref.Point == 0:
		return ref, usagef(c, "restore points are numbered from 1")
	default:
		return ref, nil
	}
	if !given {
		text = c.String("time")
	}
	began := time.Now()
	at, err := timeparse.ParsePoint(text, began)
	if err == nil {
		ref.Time, ref.Now = at, at.Equal(began)
	} else if !given || metadata.CheckSnapshotName(text) != nil {
		return ref, usageError{commandPath(c), err}
	}
	return ref, nil
}
