package agent

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore/dir"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/upload"
	"github.com/sextantdisk/sextant/s3sync/view"
)

const (
	// watchEvery is how often a gateway looks whether it can store backups, and how long the store may take
	// to answer. If it cannot it looks again soon, and is in trouble if it still cannot.
	watchEvery = 10 * time.Second
	watchAgain = 3 * time.Second
	// storeFailsFor is from when on a volume that is open counts as one that cannot be stored.
	storeFailsFor = 20 * time.Second
	// listLasts is for how long a list of the cluster's volumes is used, for each of them: some 30 s in a
	// cluster with the most. All gateways ask for it.
	listLasts = 7 * time.Millisecond
)

// backupWatch finds out whether a gateway can store what it should, of volumes that are open, and of those
// that nobody uses. It tells the metadata service if it cannot.
type backupWatch struct {
	m       Metadata
	plan    func() (upload.Plan, error)
	cluster block.ClusterID
	archive Uploads
	clock   clock.Clock
	seen    *savedEpochs
	log     *slog.Logger
	as      metadata.BackupTrouble // who tells it

	publish Publisher
	listed  []metadata.Volume // all, as of the last list
	closed  []metadata.Volume // that may lack something in the store, as of the last list
	until   time.Time         // when there is to be another one
	missed  bool              // the metadata service was told of volumes that the store lacks

	mu struct {
		sync.Mutex
		why   string
		since map[string]time.Time // volumes that wait, by name
	}
}

func (w *backupWatch) run(ctx context.Context) {
	if plan, err := w.plan(); err == nil {
		w.seen.follow(plan)
	}
	failed := false
	for wait := watchEvery; ; {
		select {
		case <-ctx.Done():
			return
		case <-w.clock.After(wait):
		}
		names, trouble, err := w.look(ctx)
		if err != nil {
			continue // the metadata service does not answer
		}
		if trouble == nil || failed {
			w.tell(ctx, names, trouble)
		}
		if wait = watchEvery; trouble != nil && !failed {
			wait = watchAgain
		}
		failed = trouble != nil
	}
}

// look gives the volumes that may lack something in the store, and why that cannot be stored, if it cannot. If it can
// they are those that nobody uses, and of which the store may have nothing.
func (w *backupWatch) look(ctx context.Context) (names []string, trouble, err error) {
	plan, err := w.plan()
	if err != nil {
		return nil, nil, err
	}
	moved := w.seen.follow(plan)
	if moved {
		w.until = time.Time{}
	}
	if plan.Store == nil && plan.Unable == nil {
		return nil, nil, nil
	}
	names, all, trouble := failing(w.archive.Status(), plan.Spare, w.clock.Now())
	closed, err := w.lacking(ctx)
	if err != nil {
		return nil, nil, err
	}
	if moved {
		w.seen.miss(closed...)
	}
	if plan.Store != nil {
		if err := w.publish(ctx, plan.Store, w.cluster, w.listed); err != nil {
			w.log.Warn("who may use or open a volume cannot be stored with its backup", "err", err)
		}
	}
	gone := error(nil)
	if folder, ok := plan.Store.(*dir.Store); ok {
		gone = folder.Gone()
	}
	if err := cmp.Or(plan.Unable, gone); err != nil {
		trouble, all = err, true
	} else if len(closed) > 0 && !all {
		if err := w.ask(ctx, view.Volume{Store: plan.Store, Cluster: w.cluster, ID: closed[0].ID}); err != nil {
			trouble, all = err, true
		}
	}
	if trouble == nil && !plan.Spare {
		return w.seen.missed(closed), nil, nil
	}
	if !all { // the others are stored when it is their turn
		return names, trouble, nil
	}
	for _, v := range closed {
		if !slices.Contains(names, v.Name) {
			names = append(names, v.Name)
		}
	}
	return names, trouble, nil
}

// failing are the open volumes that cannot be stored, and why. all: that holds for any other volume, too.
func failing(open []upload.Status, spare bool, now time.Time) (names []string, all bool, trouble error) {
	for _, s := range open {
		full := spare && errors.Is(s.Err, block.NoSpace)
		if s.Err == nil || full || s.Since.IsZero() || now.Sub(s.Since) < storeFailsFor {
			continue
		}
		names = append(names, s.Name)
		own := slices.ContainsFunc([]block.Kind{block.Held, block.Fenced, block.Mismatch, block.Corrupt, block.Version}, func(k block.Kind) bool { return errors.Is(s.Err, k) })
		if trouble == nil || !own {
			trouble, all = s.Err, all || !own
		}
	}
	return names, all, trouble
}

// lacking are the volumes that nobody uses, and of which the store may lack something.
func (w *backupWatch) lacking(ctx context.Context) ([]metadata.Volume, error) {
	if w.clock.Now().After(w.until) {
		all, err := w.m.Volumes(ctx)
		if err != nil {
			return nil, err
		}
		w.listed = slices.Clone(all)
		w.closed, w.until = all, w.clock.Now().Add(listLasts*time.Duration(len(all)))
	}
	w.closed = slices.DeleteFunc(w.closed, func(v metadata.Volume) bool { return !w.seen.lacks(v) })
	return w.closed, nil
}

// ask has the store answer.
func (w *backupWatch) ask(ctx context.Context, v view.Volume) error {
	ctx, cancel := withTimeout(ctx, w.clock, watchEvery)
	defer cancel()
	_, err := v.List(ctx, pack.Manifests)
	return err
}

// requestNames are in errors of stores: which request it was, for which object, and from which port. Without
// them all gateways tell the same of one trouble, and status tells it once; the log has them.
var requestNames = regexp.MustCompile(`RequestID: [^,]*, (HostID: [^,]*, )?|[ /][0-9a-f-]{32,36}/[^ :]*|[^ ]*->`)

// tell notes how the gateway does, and passes it on.
func (w *backupWatch) tell(ctx context.Context, names []string, trouble error) {
	why := ""
	if trouble != nil {
		why = requestNames.ReplaceAllString(trouble.Error(), "")
		why = strings.ToValidUTF8(why[:min(len(why), metadata.BackupTroubleText)], "")
	}
	w.mu.Lock()
	before, missed := w.mu.why, w.missed
	w.mu.why, w.missed = why, why == "" && len(names) > 0
	since := map[string]time.Time{}
	for _, n := range names {
		if why == "" {
			break
		}
		if since[n] = w.mu.since[n]; since[n].IsZero() {
			since[n] = w.clock.Now()
		}
	}
	w.mu.since = since
	w.mu.Unlock()
	switch {
	case why == "" && before == "":
		if !missed && !w.missed {
			return
		}
	case why == "":
		w.log.Info("backups can be stored again")
	case before == "":
		w.log.Error("backups cannot be stored; writes go on without", "err", trouble, "volumes", len(names))
	}
	t := w.as
	t.Why, t.Volumes = why, names[:min(len(names), metadata.BackupTroubleNames)]
	t.More = len(names) - len(t.Volumes)
	ctx, cancel := withTimeout(ctx, w.clock, metadataTimeout)
	defer cancel()
	if err := w.m.NoteBackup(ctx, t); err != nil {
		w.log.Debug("the metadata service does not hear how backups do", "err", err)
	}
}

// told is what /healthz says of it.
func (w *backupWatch) told() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.why == "" {
		return ""
	}
	return "but backups cannot be stored: " + w.mu.why
}

// waits are the volumes that wait for the store, and since when that is known.
func (w *backupWatch) waits() map[string]time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.since == nil {
		return map[string]time.Time{}
	}
	return maps.Clone(w.mu.since)
}
