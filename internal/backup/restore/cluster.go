package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/times"
	"github.com/sextantdisk/sextant/metadata"
)

// ClusterVolume is what became of one volume.
type ClusterVolume struct {
	Volume string     `json:"volume"`
	Source string     `json:"source"` // the id that it had
	At     *time.Time `json:"at"`
	There  bool       `json:"there,omitempty"` // it was there before, and stays as it is
	Lost   string     `json:"lost,omitempty"`  // what the store lacks, and with it what was written after At
	Error  string     `json:"error,omitempty"`
}

// ClusterOptions select what RestoreCluster restores.
type ClusterOptions struct {
	Options
	Cluster string    // its ID; needed if the store has several
	Time    time.Time // zero: now
	// Describe returns what is added to the message about a restored volume. It may be nil.
	Describe func(metadata.Volume) string
}

// RestoreCluster restores all volumes of a cluster. If some fail, it returns both the results and an error.
func (c *Client) RestoreCluster(ctx context.Context, o ClusterOptions) ([]ClusterVolume, error) {
	all, err := c.List(ctx)
	if !Partial(err) {
		return nil, err
	}
	if all, err = c.ofCluster(o.Cluster, all); err != nil {
		return nil, err
	}
	r := clusterRestore{c: c, o: o, made: map[string]bool{}}
	results := []ClusterVolume{}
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
			return nil, ctx.Err()
		}
	}
	if failed > 0 {
		err = block.Errorf(block.Unavailable, "%d of %s were not restored", failed, block.Counted(len(all), "volume"))
	}
	if behind > 0 {
		err = errors.Join(err, block.Errorf(block.Corrupt, "the backup has lost what was written last to %d of %s", behind, block.Counted(len(all), "volume")))
	}
	return results, err
}

// clusterRestore makes the volumes of a cluster anew, one after the other.
type clusterRestore struct {
	c    *Client
	o    ClusterOptions
	made map[string]bool // by the names that they had
}

// restore makes a volume anew, and says what became of it.
func (r *clusterRestore) restore(ctx context.Context, s Summary) ClusterVolume {
	v := s.Backup
	j := ClusterVolume{Volume: v.Name, Source: v.At.ID.String()}
	if now, err := r.c.Meta.Volume(ctx, j.Source); err == nil && !now.Deleting && r.o.Time.IsZero() {
		return r.there(now.Name, v, j)
	}
	name := cmp.Or(v.Name, j.Source)
	p, err := r.point(ctx, v, &j)
	moment := p.Moment
	var restored metadata.Volume
	if err == nil {
		if r.made[name] { // it had the name before: a rollback, or a volume made anew
			name = untilName(name, moment.Time)
			j.Volume = name
		}
		restored, err = r.c.Meta.Volume(ctx, name)
		switch {
		case err == nil && isFrom(restored.ID, v.At, moment):
			return r.there(name, v, j)
		case err == nil:
			err = block.Errorf(block.Exists, "the cluster has a volume of that name")
		case errors.Is(err, block.NotFound):
			restored, err = r.c.Create(ctx, p, name, r.o.Options)
		}
	}
	if err != nil {
		j.Error = err.Error()
		what := fmt.Sprintf("volume %s was not restored: %v", name, err)
		if errors.Is(err, block.Exists) {
			what += fmt.Sprintf("; 'sextant volume restore --from %q %s NEW' makes it under another name", r.c.Store, v.At.ID)
		}
		r.c.notify("%s", what)
		return j
	}
	r.made[v.Name] = true
	what := r.describe(restored)
	if j.Lost != "" {
		what += ": what was written after that is lost, for the store lacks " + j.Lost
	}
	r.c.notify("volume %s is as it was at %s%s", name, times.Format(moment.Time), what)
	return j
}

// there says that v needs no restore: the cluster has it still, or a former run has made it anew.
func (r *clusterRestore) there(name string, v Backup, j ClusterVolume) ClusterVolume {
	r.made[v.Name] = true
	j.Volume, j.There = name, true
	r.c.notify("volume %s is there already, and stays as it is", name)
	return j
}

// point returns what v is restored from. What is lost after it goes into j.
func (r *clusterRestore) point(ctx context.Context, v Backup, j *ClusterVolume) (p Point, err error) {
	if p.Backup, err = r.c.Open(ctx, v); err != nil {
		return p, err
	}
	last, err := p.History.Last()
	lost := r.c.lostTail(p.Backup)
	if err != nil {
		return p, cmp.Or(lost, err)
	}
	at := r.o.Time
	if p.Moment = last; !at.IsZero() {
		if p.Moment, err = r.c.lookup(ctx, p.Backup, at); err != nil {
			return p, err
		}
	}
	j.At = &p.Moment.Time
	if lost != nil && p.Moment.Number == last.Number && (at.IsZero() || at.After(p.Time())) {
		j.Lost = string(p.History.Lost().Key)
	} else if p.History.LostAfter(p.Moment, at) {
		j.Lost = "all that was written up to the next moment that it has"
	}
	return p, nil
}

// ofCluster keeps the volumes of the one cluster that is meant, those that were written last first:
// of several with one name the last one gets it.
func (c *Client) ofCluster(want string, all []Summary) ([]Summary, error) {
	slices.SortStableFunc(all, func(a, b Summary) int { return b.Last.Compare(a.Last) })
	var clusters, shown []string // the one that was written last first
	for _, v := range all {
		if id := v.At.Cluster.String(); !slices.Contains(clusters, id) {
			clusters, shown = append(clusters, id), append(shown, id+", written last at "+times.Format(v.Last))
		}
	}
	switch {
	case len(all) == 0:
		return nil, block.Errorf(block.NotFound, "%s has no backup of any volume", c.Store)
	case want == "" && len(clusters) > 1:
		return nil, usagef("%s has backups of several clusters: choose with --cluster one of %s", c.Store, strings.Join(shown, "; "))
	case want != "" && !slices.Contains(clusters, want):
		return nil, usagef("%s has no backup of cluster %s; it has %s", c.Store, want, strings.Join(clusters, ", "))
	case want != "":
		all = slices.DeleteFunc(all, func(v Summary) bool { return v.At.Cluster.String() != want })
	}
	return all, nil
}

func (r *clusterRestore) describe(v metadata.Volume) string {
	if r.o.Describe == nil {
		return ""
	}
	return r.o.Describe(v)
}
