package cli

import (
	"context"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/backup/restore"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/times"
)

func backupCommand() *cli.Command {
	return &cli.Command{
		Name:  "backup",
		Usage: "look at the continuous backup, and read volumes out of it",
		Subcommands: []*cli.Command{
			{
				Name: "list", Usage: "list the volumes that a store has, and which times of them can be had",
				Flags:  adminFlags(storeFlag()),
				Action: fromStore(nil, listBackups),
			},
			{
				Name: "verify", ArgsUsage: "VOLUME", Usage: "read all that a store has of a volume, and name what is damaged or gone",
				Flags:  adminFlags(storeFlag()),
				Action: fromStore([]string{"VOLUME"}, verifyBackup),
			},
			{
				Name: "export", ArgsUsage: "VOLUME", Usage: "write a volume as it was at a time to a raw image, without any cluster",
				Flags: adminFlags(
					storeFlag(),
					stringFlag("time", "now", times.Forms),
					stringFlag("to", "", "the image's file, which must not exist; - is standard output"),
					withFlag(),
					boolFlag("damaged-as-zeroes", "write the image even if the store has lost some of its blocks: these are zeroes, and are named"),
				),
				Action: fromStore([]string{"VOLUME"}, exportBackup),
			},
			{
				Name: "check", ArgsUsage: "[STORE]", Usage: "try whether a store can be used for backups, and how fast it is; without STORE: the cluster's",
				Flags: adminFlags(), Action: checkStore,
			},
			{
				Name: "flush", ArgsUsage: "VOLUME", Usage: "store now what a killed gateway has left of a volume that nobody uses",
				Flags: adminFlags(withFlag()), Action: adminFor([]string{"VOLUME"}, flushBackup),
			},
			{
				Name: "restore-cluster", Usage: "make all volumes that a store has anew, in this cluster, as they were at a time",
				Flags:  adminFlags(storeFlag(), stringFlag("time", "now", times.Forms), stringFlag("cluster", "", "the id of the cluster that had them, if the store has several"), clusterLostFlag(), withFlag()),
				Action: withBackup(nil, restoreCluster),
			},
			gcCommand(),
			{
				Name: "delete", ArgsUsage: "VOLUME", Usage: "delete all that a store has of a volume that is no more",
				Flags: adminFlags(storeFlag(), boolFlag("force", "even if the volume is there")), Action: withBackup([]string{"VOLUME"}, deleteBackup),
			},
		},
	}
}

type savedJSON struct {
	Cluster string     `json:"cluster"`
	ID      string     `json:"id"`
	Name    string     `json:"name"`
	Size    uint64     `json:"size"`
	First   *time.Time `json:"first"`
	Last    *time.Time `json:"last"`
	Moments int        `json:"moments"`
	Deleted bool       `json:"deleted"` // the cluster has it no more, or it is another one's
}

func listBackups(ctx context.Context, c *cli.Context, r *restore.Client) error {
	volumes, err := r.List(ctx)
	if err != nil {
		return err
	}
	all := []savedJSON{}
	for _, v := range volumes {
		j := savedJSON{Cluster: v.Cluster.String(), ID: v.ID.String(), Name: v.Name, Deleted: v.Deleted}
		if v.Points > 0 {
			j.First, j.Last, j.Moments, j.Size = &v.First, &v.Last, v.Points, uint64(v.Size)
		}
		all = append(all, j)
	}
	return show(c, all, func(w *tabwriter.Writer) {
		row(w, "VOLUME", "ID", "SIZE", "FROM", "TO", "MOMENTS")
		for _, j := range all {
			from, to := "–", "–"
			if j.First != nil {
				from, to = times.Column(*j.First), times.Column(*j.Last)
			}
			cells := []any{j.Name, j.ID, block.ByteCount(j.Size), from, to, j.Moments}
			if j.Deleted {
				cells = append(cells, "deleted, or of another cluster")
			}
			row(w, cells...)
		}
	})
}

type faultJSON struct {
	Object string     `json:"object"`
	Error  string     `json:"error"`
	Since  *time.Time `json:"since"`
}

func verifyBackup(ctx context.Context, c *cli.Context, r *restore.Client) error {
	var p *transfer
	v, err := r.Verify(ctx, c.Args().First(), func(name string, total block.ByteCount) func(block.ByteCount) {
		p = showTransfer(c, "verifying volume "+name, total)
		return p.add
	})
	if p != nil {
		p.end()
	}
	if err != nil {
		return err
	}
	faults := []faultJSON{}
	for _, f := range v.Faults {
		j := faultJSON{Object: string(f.Key), Error: f.Err.Error()}
		if f.First.Number > 0 {
			j.Since = &f.First.Time
		}
		faults = append(faults, j)
	}
	err = show(c, faults, func(w *tabwriter.Writer) {
		for _, f := range faults {
			row(w, f.Object, f.Error)
		}
	})
	if err == nil && len(faults) > 0 {
		first := faults[0].Since
		for _, f := range faults {
			if f.Since != nil && (first == nil || f.Since.Before(*first)) {
				first = f.Since
			}
		}
		if first == nil {
			return block.Errorf(block.Corrupt, "%s of the backup of volume %s cannot be read", block.Counted(len(faults), "object"), v.Name)
		}
		return block.Errorf(block.Corrupt, "%s of the backup of volume %s cannot be read: moments before %s are whole, later ones may lack blocks",
			block.Counted(len(faults), "object"), v.Name, times.Format(*first))
	}
	did(c, "the backup of volume %s is whole: %s in %s", v.Name, human(v.Bytes), r.Store)
	return err
}

func deleteBackup(ctx context.Context, c *cli.Context, r *restore.Client) error {
	d, err := r.Delete(ctx, c.Args().First(), c.Bool("force"))
	if err != nil {
		return err
	}
	did(c, "the backup of volume %s was deleted: %s", d.Volume, block.Counted(d.Objects, "object"))
	return nil
}
