package cli

import (
	"context"
	"errors"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/times"
	"github.com/sextantdisk/sextant/metadata"
)

func rollbackCommand() *cli.Command {
	return &cli.Command{
		Name: "rollback", ArgsUsage: "VOLUME", Usage: "put a volume back to what it was at a time, or in a snapshot: VOLUME@NAME",
		Description: "Nobody may use the volume. What it has now stays, as VOLUME-until-DATE-TIME.",
		Flags:       adminFlags(&cli.StringFlag{Name: "time", Usage: times.Forms, EnvVars: env("time")}, clusterLostFlag(), storeFlag(), withFlag()),
		Action:      adminFor([]string{"VOLUME"}, rollbackVolume),
	}
}

// nameMax is how long a volume's name may be.
const nameMax = 63

// untilPart stands in a name between what a volume was called, and until when.
const untilPart = "-until-"

// untilName is the name of what a volume was until a time.
func untilName(name string, t time.Time) string {
	suffix := untilPart + t.Format("20060102-150405")
	return name[:min(len(name), nameMax-len(suffix))] + suffix
}

func rollbackVolume(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	source := c.Args().First()
	name, _, named := strings.Cut(source, "@")
	if !named && !c.IsSet("time") {
		return usagef(c, "back to when? Give --time, or VOLUME@SNAPSHOT")
	}
	var v metadata.Volume
	err := whenUnused(ctx, func() (err error) {
		if v, err = m.Volume(ctx, name); err == nil && v.Leased && !v.Origin.Needed() {
			err = block.Errorf(block.Held, "volume %s is in use: detach its clients first", v.Name)
		}
		return err
	})
	if err != nil {
		return err
	}
	s, err := findStore(ctx, c, m)
	if err != nil {
		return err
	}
	saved, moment, err := findMoment(ctx, c, m, s, source)
	if err != nil {
		return err
	}
	former := untilName(v.Name, time.Now())
	restored, err := makeFrom(ctx, c, m, "back-"+metadata.NewVolumeID().String()[:8], v, saved, moment)
	if err != nil {
		return err
	}
	if _, err := m.ReplaceVolume(ctx, restored.ID.String(), v.Name, former); err != nil {
		return errors.Join(err, m.DeleteVolume(ctx, restored.ID.String(), true))
	}
	did(c, "volume %s is as it was at %s; what it was until now is volume %s", v.Name, bothTimes(moment.Time), former)
	if overQuota(ctx, m, restored.Owner) {
		did(c, "owner %s is now over its quota, so its volumes cannot grow and it gets no new ones. To free the space, run: sextant volume delete %s", restored.Owner, former)
	}
	return show(c, rolledBackJSON{former, moment.Time, v.Name}, func(*tabwriter.Writer) {})
}

// overQuota reports whether an owner is known to have more than its quota.
func overQuota(ctx context.Context, m *metadata.Client, owner metadata.Owner) bool {
	if owner == "" {
		return false
	}
	all, err := m.Quotas(ctx)
	return err == nil && slices.ContainsFunc(all, func(q metadata.Quota) bool {
		return q.Owner == owner && (q.Size > 0 && q.HasSize > q.Size || q.Volumes > 0 && q.HasVolumes > q.Volumes)
	})
}

type rolledBackJSON struct {
	Former string    `json:"former"` // the volume that has what this one was until now
	Time   time.Time `json:"time"`
	Volume string    `json:"volume"`
}
