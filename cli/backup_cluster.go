package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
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

// restoreCluster makes anew all volumes that a store has of a cluster, as of a time.
func restoreCluster(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	at, err := parseTime(c.String("time"), time.Now())
	if err != nil {
		return usageError{commandPath(c), err}
	}
	s, err := findStore(ctx, c, m)
	if err != nil {
		return err
	}
	all, err := savedVolumes(ctx, s)
	if err != nil {
		return err
	}
	if all, err = ofCluster(c, s, all); err != nil {
		return err
	}
	r := clusterRestore{c: c, m: m, store: s, at: at, made: map[string]bool{}}
	results := []restoredJSON{}
	failed, behind := 0, 0
	for _, v := range all {
		j := r.restore(ctx, v)
		switch {
		case j.Error != "":
			failed++
		case j.Lost != "":
			behind++
		}
		results = append(results, j)
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	if err := show(c, results, func(*tabwriter.Writer) {}); err != nil {
		return err
	}
	if failed > 0 {
		err = block.Errorf(block.Unavailable, "%d of %s were not restored", failed, block.Counted(len(all), "volume"))
	}
	if behind > 0 {
		err = errors.Join(err, block.Errorf(block.Corrupt, "the backup has lost what was written last to %d of %s", behind, block.Counted(len(all), "volume")))
	}
	return err
}

// clusterRestore makes the volumes of a cluster anew, one after the other.
type clusterRestore struct {
	c     *cli.Context
	m     *metadata.Client
	store objstore.Store
	at    time.Time
	made  map[string]bool // by the names that they had
}

// restore makes a volume anew, and says what became of it.
func (r *clusterRestore) restore(ctx context.Context, v saved) restoredJSON {
	j := restoredJSON{Volume: v.name, Source: v.at.ID.String()}
	if now, err := r.m.Volume(ctx, j.Source); err == nil && !now.Deleting && !r.c.IsSet("time") {
		return r.there(now.Name, v, j)
	}
	name := cmp.Or(v.name, j.Source)
	moment, err := r.moment(v, &j)
	var restored metadata.Volume
	if err == nil {
		if r.made[name] { // it had the name before: a rollback, or a volume made anew
			name = untilName(name, moment.Time)
			j.Volume = name
		}
		restored, err = r.m.Volume(ctx, name)
		switch {
		case err == nil && isFrom(restored.ID, v.at, moment):
			return r.there(name, v, j)
		case err == nil:
			err = block.Errorf(block.Exists, "the cluster has a volume of that name")
		case errors.Is(err, block.NotFound):
			restored, err = makeFrom(ctx, r.c, r.m, name, metadata.Volume{}, v, moment)
		}
	}
	if err != nil {
		j.Error = err.Error()
		what := fmt.Sprintf("volume %s was not restored: %v", name, err)
		if errors.Is(err, block.Exists) {
			what += fmt.Sprintf("; 'sextant volume restore --from %q %s NEW' makes it under another name", r.store, v.at.ID)
		}
		did(r.c, "%s", what)
		return j
	}
	r.made[v.name] = true
	what := onlyFor(restored.Access)
	if j.Lost != "" {
		what += ": what was written after that is lost, for the store lacks " + j.Lost
	}
	did(r.c, "volume %s is as it was at %s%s", name, bothTimes(moment.Time), what)
	return j
}

// there says that v needs no restore: the cluster has it still, or a former run has made it anew.
func (r *clusterRestore) there(name string, v saved, j restoredJSON) restoredJSON {
	r.made[v.name] = true
	j.Volume, j.There = name, true
	did(r.c, "volume %s is there already, and stays as it is", name)
	return j
}

// moment is what v is made from. What is lost after it goes into j.
func (r *clusterRestore) moment(v saved, j *restoredJSON) (pack.Moment, error) {
	moment, err := momentOf(v, r.at)
	lost := behindLoss(r.c, v)
	if lost != nil && errors.Is(err, view.ErrNone) {
		err = lost
	}
	if err != nil {
		return moment, err
	}
	j.At = &moment.Time
	if lost != nil && endsBefore(v, moment, r.at) {
		j.Lost = string(v.history.Lost().Key)
	} else if v.history.LostAfter(moment, r.at) {
		j.Lost = "all that was written up to the next moment that it has"
	}
	return moment, nil
}

// ofCluster keeps the volumes of the one cluster that is meant, those that were written last first:
// of several with one name the last one gets it.
func ofCluster(c *cli.Context, s objstore.Store, all []saved) ([]saved, error) {
	last := func(v saved) time.Time {
		if m := v.history.Moments(); len(m) > 0 {
			return m[len(m)-1].Time
		}
		return time.Time{}
	}
	slices.SortStableFunc(all, func(a, b saved) int { return last(b).Compare(last(a)) })
	var clusters, shown []string // the one that was written last first
	for _, v := range all {
		if id := v.at.Cluster.String(); !slices.Contains(clusters, id) {
			clusters, shown = append(clusters, id), append(shown, id+", written last at "+bothTimes(last(v)))
		}
	}
	want := c.String("cluster")
	switch {
	case len(all) == 0:
		return nil, block.Errorf(block.NotFound, "%s has no backup of any volume", s)
	case want == "" && len(clusters) > 1:
		return nil, usagef(c, "%s has backups of several clusters: choose with --cluster one of %s", s, strings.Join(shown, "; "))
	case want != "" && !slices.Contains(clusters, want):
		return nil, usagef(c, "%s has no backup of cluster %s; it has %s", s, want, strings.Join(clusters, ", "))
	case want != "":
		all = slices.DeleteFunc(all, func(v saved) bool { return v.at.Cluster.String() != want })
	}
	return all, nil
}

// deleteBackup deletes all that a store has of a volume.
func deleteBackup(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	s, err := findStore(ctx, c, m)
	if err != nil {
		return err
	}
	v, err := livingOrSaved(ctx, m, s, c.Args().First())
	if err != nil {
		return err
	}
	living, err := m.Volumes(ctx)
	if err != nil {
		return err
	}
	all, err := savedVolumes(ctx, s)
	if err != nil {
		return err
	}
	info, err := m.ClusterInfo(ctx)
	if err != nil {
		return err
	}
	if v.at.Cluster != info.Cluster && !c.Bool("force") {
		return block.Errorf(block.Held, "volume %s (%v) is another cluster's, %v: --force deletes its backup all the same", v.name, v.at.ID, v.at.Cluster)
	}
	if i := slices.IndexFunc(living, func(x metadata.Volume) bool { return x.ID == v.at.ID && !x.Gone() }); i >= 0 && !c.Bool("force") {
		name := living[i].Name
		if living[i].Deleting {
			return block.Errorf(block.Held, "volume %s can be had back still, and this is its backup: delete it for good first, with 'sextant volume delete --now %s'", name, v.at.ID)
		}
		return block.Errorf(block.Held, "volume %s is there, and this is its backup: leave it out first, with 'sextant volume set %s --backup off', then use --force", name, name)
	}
	if err := mayDelete(living, all, v); err != nil {
		return err
	}
	n, err := removeBackup(ctx, m, s, v)
	if err != nil {
		return err
	}
	did(c, "the backup of volume %s was deleted: %s", v.name, block.Counted(n, "object"))
	return nil
}

// mayDelete refuses if another volume was made from this one and needs its backup, or has moments that
// do. Even --force does not change that: the other one would lose its data.
func mayDelete(living []metadata.Volume, all []saved, v saved) error {
	needs := func(name, what string) error {
		return block.Errorf(block.Held, "volume %s was made from volume %s, and %s: use it until it has all its data, or delete it and its backup first", name, v.name, what)
	}
	for _, x := range living {
		if o := x.Origin; o.Needed() && !x.Gone() && o.Volume == v.at.ID {
			return needs(x.Name, "takes its data from this backup still")
		}
	}
	for _, x := range all {
		for _, o := range x.history.Origins() {
			if o.Volume == v.at.ID {
				return needs(x.name, "its own backup has moments that need this one")
			}
		}
	}
	return nil
}
