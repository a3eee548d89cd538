package cli

import (
	"context"
	"errors"
	"log/slog"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/backup/agent"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/times"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/upload"
	"github.com/sextantdisk/sextant/volume"
)

// flushEvery is how often it is looked whether all is stored.
const flushEvery = 50 * time.Millisecond

// flushBackup is 'backup flush'.
func flushBackup(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	v, err := m.Volume(ctx, c.Args().First())
	if err != nil {
		return err
	}
	var saved time.Time
	err = whileOpen(ctx, c, m, v, func(a *upload.Archive) error {
		s, err := agent.AwaitSaved(ctx, clock.Real(), a, v.ID, 0)
		saved = s.Saved
		return err
	})
	if err != nil {
		return err
	}
	j := flushJSON{Volume: v.Name, ID: v.ID.String()}
	if !saved.IsZero() {
		j.Saved = &saved
	}
	if saved.IsZero() {
		did(c, "the backup of volume %s has everything", v.Name)
	} else {
		did(c, "the backup of volume %s has everything up to %s", v.Name, times.Format(saved))
	}
	return show(c, j, func(*tabwriter.Writer) {})
}

type flushJSON struct {
	Volume string     `json:"volume"`
	ID     string     `json:"id"`
	Saved  *time.Time `json:"saved"` // the last moment that was stored; null: nothing was missing
}

// whileOpen opens a volume that nobody uses, as a gateway does, so that its backup goes on, and runs f. If that
// fails it does not wait for the store: the next gateway stores what is left.
func whileOpen(ctx context.Context, c *cli.Context, m *metadata.Client, v metadata.Volume, f func(*upload.Archive) error) (failed error) {
	log := slog.New(slog.DiscardHandler)
	name := gatewayID(m.Peers())
	settings := backupPlan(m, name)
	plan := func() (upload.Plan, error) {
		p, err := settings()
		p.Every = time.Millisecond // somebody waits
		return p, err
	}
	switch p, err := plan(); {
	case err != nil:
		return err
	case p.Unable != nil:
		return p.Unable
	case p.Store == nil:
		return usagef(c, "the cluster has no backup: 'sextant cluster set backup=…' begins one")
	case v.Unsaved:
		return usagef(c, "volume %s is left out of the backup: 'sextant volume set %s --backup on' changes that", v.Name, v.Name)
	}
	info, err := m.ClusterInfo(ctx)
	if err != nil {
		return err
	}
	pool := newPool(m, info.Cluster, name, log)
	defer pool.Close()
	archive := upload.New(upload.Config{Plan: plan, Clock: clock.Real(), Logger: log})
	defer func() {
		patient, cancel := context.WithCancel(ctx)
		defer cancel()
		if failed != nil {
			cancel()
		}
		archive.Close(patient)
	}()
	manager := volume.NewManager(volume.Config{Archive: archive, Origin: origins(log, with(c)), Keys: with(c), Pool: pool, Metadata: m, Gateway: name, Description: "backup flush", Unattended: true, Logger: log})
	defer manager.Close()
	var open *volume.Volume
	err = whenUnused(ctx, func() (err error) { open, err = manager.Acquire(ctx, v.ID, v.Name); return err })
	if errors.Is(err, block.Held) {
		return block.Errorf(block.Held, "volume %s is in use: its gateway stores what is written within seconds, and 'sextant status' tells if that is late", v.Name)
	}
	if err != nil {
		return err
	}
	defer manager.Release(open)
	return f(archive)
}
