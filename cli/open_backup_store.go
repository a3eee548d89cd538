package cli

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/backup/agent"
	"github.com/sextantdisk/sextant/internal/backup/catalog"
	"github.com/sextantdisk/sextant/internal/backup/client"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/setting"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/dir"
	"github.com/sextantdisk/sextant/s3sync/objstore/s3"
)

func storeFlag() *cli.StringFlag {
	return &cli.StringFlag{Name: "from", Usage: "the backup store: a directory, or s3://BUCKET/PREFIX?endpoint=https://SERVER:PORT (default: the cluster's)",
		EnvVars: envVars("backup")}
}

// openStore returns the backup store at address. Error kind: Invalid.
func openStore(ctx context.Context, address string) (objstore.Store, error) {
	at, err := objstore.ParseAddress(address)
	switch {
	case err != nil:
		return nil, err
	case at.Spare:
		return dir.NewSpare(at.Folder), nil
	case at.Folder != "":
		return dir.New(at.Folder), nil
	}
	return s3.New(ctx, at)
}

// findStore returns the backup store that a command reads: the one named by --from, or else the
// cluster's. m may be nil.
func findStore(ctx context.Context, c *cli.Context, m *metadata.Client) (objstore.Store, error) {
	address := c.String("from")
	if address == "" {
		var err error
		if address, err = clusterStore(ctx, c, m); err != nil {
			return nil, err
		}
	}
	if at, err := objstore.ParseAddress(address); err == nil && at.Folder != "" {
		if _, err := os.Stat(at.Folder); err != nil {
			return nil, block.Wrap(block.NotFound, err, "the backup store does not exist yet, or its directory is not mounted on this machine")
		}
		if m != nil {
			if err := checkDirectoryStore(ctx, m, address); err != nil {
				return nil, err
			}
		}
	}
	s, err := openStore(ctx, address)
	if err != nil {
		return nil, usageError{commandPath(c), err}
	}
	return withRetries(c, s), nil
}

// clusterStore returns the address of the cluster's backup store.
func clusterStore(ctx context.Context, c *cli.Context, m *metadata.Client) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	instead := ""
	if findFlag(c.Command.Flags, "from") != nil {
		instead = " (or name a store with --from or " + envVars("backup")[0] + ")"
	}
	address, err := backupAddress(ctx, m)
	if err != nil {
		return "", block.Wrap(block.KindOf(err), err, "cannot get the backup store's address from the cluster%s", instead)
	}
	if address != "" {
		return address, nil
	}
	return "", usagef(c, "the cluster has no backup store: set one with 'sextant cluster set backup=STORE'%s", instead)
}

// backupAddress returns the cluster's backup setting, which is empty if there is no backup.
func backupAddress(ctx context.Context, m *metadata.Client) (string, error) {
	all, err := m.Settings(ctx)
	return findSetting(all, setting.Backup.Name).Text, err
}

// storeRetryTimeout is how long a command retries a failing request to the backup store.
const storeRetryTimeout = time.Minute

// withRetries wraps s so that failed requests are retried. It prints one warning if the failures
// persist.
func withRetries(c *cli.Context, s objstore.Store) objstore.Store {
	var failures atomic.Int32
	return objstore.WithRetry(s, clock.Real(), storeRetryTimeout, func(err error) {
		if failures.Add(1) == quietRetries+1 {
			fmt.Fprintf(c.App.ErrWriter, "sextant: %v; retrying\n", err)
		}
	})
}

// quietRetries is how many failed requests are retried without a warning.
const quietRetries = 5

// checkDirectoryStore returns an error if address is a directory that the cluster's gateways would
// refuse as a backup store (K25).
func checkDirectoryStore(ctx context.Context, m *metadata.Client, address string) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	return agent.CheckDirectory(ctx, m, address)
}

// publishTimeout bounds how long a command that deletes a volume waits for the backup store.
const publishTimeout = 5 * time.Second

// publishBeforeDelete writes the access list and keys of a volume that is about to be deleted to
// the backup store (C12). From cluster version 7 it does nothing, because the metadata service then
// retains both until a gateway has written them to the store.
func publishBeforeDelete(ctx context.Context, m *metadata.Client, v metadata.Volume) error {
	if v.Access == nil && v.Keys == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	if cluster, err := client.New(m).Cluster(ctx); err != nil || cluster.Active {
		return err
	}
	return publishAccess(ctx, m, v)
}

// publishAccess stores the access list and keys of v in the cluster's backup store, if there is one.
func publishAccess(ctx context.Context, m *metadata.Client, v metadata.Volume) error {
	address, err := backupAddress(ctx, m)
	if err != nil || address == "" {
		return err
	}
	info, err := m.ClusterInfo(ctx)
	if err != nil {
		return err
	}
	if at, err := objstore.ParseAddress(address); err == nil && at.Folder != "" {
		if _, err := os.Stat(at.Folder); err != nil {
			return err
		}
		if err := checkDirectoryStore(ctx, m, address); err != nil {
			return err
		}
	}
	s, err := openStore(ctx, address)
	if err != nil {
		return err
	}
	legacy := catalog.Legacy{Volume: m.Volume, Clock: clock.Real()}
	return legacy.Publish(ctx, s, info.Cluster, []metadata.Volume{v})
}
