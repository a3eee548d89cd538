package cli

import (
	"context"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/backup/restore"
	"github.com/sextantdisk/sextant/internal/times"
	"github.com/sextantdisk/sextant/metadata"
)

func snapshotCommand() *cli.Command {
	return &cli.Command{Name: "snapshot", Usage: "give moments of volumes a name, so that they stay", Subcommands: []*cli.Command{
		{Name: "create", ArgsUsage: "VOLUME@NAME", Usage: "name a volume's state of now, or of an earlier time",
			Flags: adminFlags(stringFlag("time", "now", times.Forms), withFlag()), Action: adminFor([]string{"VOLUME@NAME"}, createSnapshot)},
		{Name: "list", ArgsUsage: "[VOLUME]", Usage: "list the snapshots that a store has, also of volumes that are no more",
			Flags: adminFlags(storeFlag()), Action: listSnapshots},
		{Name: "delete", ArgsUsage: "VOLUME@NAME", Usage: "let a snapshot go", Flags: adminFlags(), Action: adminFor([]string{"VOLUME@NAME"}, deleteSnapshot)},
	}}
}

// snapshotName reads VOLUME@NAME.
func snapshotName(c *cli.Context) (volume, name string, err error) {
	volume, name, ok := strings.Cut(c.Args().First(), "@")
	if !ok || volume == "" {
		return "", "", usagef(c, "%q is no snapshot: write VOLUME@NAME", c.Args().First())
	}
	if err := metadata.CheckSnapshotName(name); err != nil {
		return "", "", usageError{commandPath(c), err}
	}
	return volume, name, nil
}

func createSnapshot(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	volume, name, err := snapshotName(c)
	if err != nil {
		return err
	}
	began := time.Now()
	if _, err := parseTime(name, began); err == nil {
		return usagef(c, "%q is a time: %s@%s would not tell which is meant; give the snapshot another name", name, volume, name)
	}
	when, err := parseTime(c.String("time"), began)
	if err != nil {
		return usageError{commandPath(c), err}
	}
	ref := restore.Ref{Volume: volume}
	if c.IsSet("time") && c.String("time") != "now" {
		ref.Time, ref.Now = when, !when.Before(began)
	}
	return runBackup(ctx, c, m, func(ctx context.Context, c *cli.Context, r *restore.Client) error {
		n, err := r.CreateSnapshot(ctx, ref, name)
		if err != nil {
			return err
		}
		did(c, "snapshot %s@%s has volume %s as it was at %s", n.Volume, name, n.Volume, times.Format(n.Time))
		return show(c, toSnapshotJSON(n), func(*tabwriter.Writer) {})
	})
}

func toSnapshotJSON(n restore.Snapshot) snapshotJSON {
	return snapshotJSON{n.Volume, n.ID.String(), n.Name, n.Time}
}

type snapshotJSON struct {
	Volume string    `json:"volume"`
	ID     string    `json:"id"` // of the volume
	Name   string    `json:"name"`
	Time   time.Time `json:"time"`
}

func listSnapshots(c *cli.Context) error {
	if c.NArg() > 1 {
		return wrongArguments(c, []string{"VOLUME"})
	}
	var args []string // fromStore wants as many as it is told of
	if c.NArg() == 1 {
		args = []string{"VOLUME"}
	}
	return fromStore(args, func(ctx context.Context, c *cli.Context, r *restore.Client) error {
		found, err := r.Snapshots(ctx, c.Args().First())
		if err != nil {
			return err
		}
		all := []snapshotJSON{}
		for _, n := range found {
			all = append(all, toSnapshotJSON(n))
		}
		return show(c, all, func(w *tabwriter.Writer) {
			row(w, "SNAPSHOT", "TIME")
			for _, n := range all {
				row(w, n.Volume+"@"+n.Name, times.Column(n.Time))
			}
		})
	})(c)
}

func deleteSnapshot(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	volume, name, err := snapshotName(c)
	if err != nil {
		return err
	}
	return runBackup(ctx, c, m, func(ctx context.Context, c *cli.Context, r *restore.Client) error {
		n, err := r.DeleteSnapshot(ctx, volume, name)
		if err != nil {
			return err
		}
		did(c, "snapshot %s@%s was deleted", n.Volume, name)
		return nil
	})
}
