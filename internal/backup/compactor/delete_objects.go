package compactor

import (
	"context"
	"maps"
	"path"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sextantdisk/sextant/internal/backup/packread"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// deleteBatch is how many objects are deleted each time the cluster has confirmed the compactor's
// epoch.
const deleteBatch = 1000

// findCutOff sets s.cutOff to the objects outside the history that snapshots or clones still need.
func (s *step) findCutOff(ctx context.Context) error {
	if s.cutOff != nil || len(s.terms.Pins) == 0 {
		return nil
	}
	h, err := view.Open(ctx, s.cfg.Volume)
	if err != nil && !view.Unreadable(err) {
		return err
	}
	needed, _, err := s.cfg.Volume.CutOff(ctx, h, s.terms.Pins)
	if err == nil {
		s.cutOff = needed
	}
	return err
}

// needed returns the keys of the objects that the history or a pinned restore point needs.
func (s *step) needed() map[objstore.Key]bool {
	m := s.m
	keys := map[objstore.Key]bool{m.Name.Key(m.Cluster, m.Volume, pack.Manifests): true}
	maps.Copy(keys, s.cutOff)
	for _, r := range m.Runs {
		for _, f := range r.Files {
			keys[f.Name.Key(m.Cluster, m.Volume, pack.Runs)] = true
		}
	}
	for _, l := range s.state.Log {
		keys[l.Name.Key(m.Cluster, m.Volume, pack.Log)] = true
	}
	return keys
}

// onlyFallback reports whether all holds just one object, an old manifest. That is not deleted:
// readers fall back on it (K40), and recording its deletion would make another manifest old.
func onlyFallback(all []pack.Condemned) bool {
	return len(all) == 1 && path.Base(path.Dir(string(all[0].Key))) == string(pack.Manifests)
}

// delete removes the objects that have been pending deletion for a day (K12).
func (s *step) delete(ctx context.Context) error {
	// Cancel the deletion of objects that are still needed. A full re-upload schedules deletions even
	// if snapshots need the objects, and an older gateway may have scheduled that of a late pack that
	// then became part of the history.
	needed := s.needed()
	s.m.Condemned = slices.DeleteFunc(s.m.Condemned, func(x pack.Condemned) bool { return needed[x.Key] })
	due := sliceutil.Filter(s.m.Condemned, func(x pack.Condemned) bool {
		return s.terms.Date.Sub(x.Since) >= s.terms.Day || mutant.On(mutant.DeletedEarly)
	})
	if onlyFallback(due) {
		return nil
	}
	deleted := map[objstore.Key]bool{}
	defer func() {
		s.m.Condemned = slices.DeleteFunc(s.m.Condemned, func(x pack.Condemned) bool { return deleted[x.Key] })
		s.changed = s.changed || len(deleted) > 0
	}()
	for batch := range slices.Chunk(due, deleteBatch) {
		if _, err := s.authority.Confirm(ctx); err != nil && !mutant.On(mutant.DeleteWithoutLease) {
			return err
		}
		tasks, ctx := errgroup.WithContext(ctx)
		tasks.SetLimit(packread.Requests)
		for _, x := range batch {
			tasks.Go(func() error {
				if err := ctx.Err(); err != nil {
					return err
				}
				return s.cfg.Volume.Store.Delete(ctx, x.Key)
			})
		}
		if err := tasks.Wait(); err != nil {
			return err
		}
		for _, x := range batch {
			deleted[x.Key] = true
		}
	}
	return nil
}

// nextDeletion returns the date at which delete next has work, or zero.
func (s *step) nextDeletion() time.Time {
	all := slices.SortedFunc(slices.Values(s.m.Condemned), func(a, b pack.Condemned) int { return a.Since.Compare(b.Since) })
	if len(all) > 0 && onlyFallback(all[:1]) {
		all = all[1:]
	}
	if len(all) == 0 {
		return time.Time{}
	}
	// Batch the deletions: wait for all objects that fall due within one interval of the first.
	due := all[0].Since
	for _, x := range all {
		if x.Since.Sub(all[0].Since) <= s.terms.Interval() {
			due = x.Since
		}
	}
	return due.Add(s.terms.Day)
}

// scheduleOrphanDeletion schedules the deletion of objects that no manifest names and that can
// never become part of the history: the packs of failed compactions, and log packs that a gateway
// takeover or a reset has excluded.
func (s *step) scheduleOrphanDeletion(ctx context.Context) error {
	m, named := s.m, s.needed()
	for _, x := range m.Condemned {
		named[x.Key] = true
	}
	var delay time.Duration
	if len(m.Lost) > 0 || len(m.Gaps) > 0 { // packs that a reset has excluded may be worth salvaging (K39)
		delay = s.terms.Grace() - s.terms.Day
	}
	for _, folder := range []pack.Folder{pack.Log, pack.Runs, pack.Manifests} {
		all, err := s.cfg.Volume.List(ctx, folder)
		if err != nil {
			return err
		}
		for _, l := range all {
			if k := l.Name.Key(m.Cluster, m.Volume, folder); !named[k] && s.orphan(folder, l.Name) {
				scheduleDeletion(m, k, l.Size, delay)
				s.changed = true
			}
		}
	}
	return nil
}

// orphan reports whether an object that is not part of the history never will be.
func (s *step) orphan(folder pack.Folder, n pack.Name) bool {
	if folder != pack.Log {
		// This is a run's pack or a manifest. Its writer may still store a late manifest, but if that is
		// an earlier epoch's or our own, the manifest that schedules this deletion supersedes it.
		return n.Epoch < s.cfg.Epoch || n.Epoch == s.cfg.Epoch && n.Writer == s.cfg.Writer
	}
	base := s.m.Log
	if n.Epoch < base.Epoch || n.Epoch == base.Epoch && n.Writer == base.Writer && n.Number <= base.Number {
		return true
	}
	// A log pack newer than the compacted data may have just been uploaded, or its predecessor may
	// still arrive. It is an orphan only once a pack of a higher epoch is committed.
	if len(s.log) == 0 || s.state.Lost != (pack.Name{}) {
		return false
	}
	last := s.log[len(s.log)-1].Name
	return n.Epoch < last.Epoch && (s.terms.Recorded || last.Epoch == s.cfg.Epoch)
}
