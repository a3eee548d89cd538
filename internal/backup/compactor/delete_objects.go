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

// deleteBatch is how many objects the compactor deletes before it asks the metadata service again
// whether another compactor has replaced it.
const deleteBatch = 1000

// findCutOff sets s.cutOff to the objects that snapshots or clones still need, but that the newest
// pack no longer leads to, as after a full re-upload.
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

// onlyFallback reports whether the only object awaiting deletion is an old manifest. That manifest
// is kept, because readers use it if the newest is damaged (K40). Recording its deletion would also
// take a new manifest, which would leave another old manifest to delete.
func onlyFallback(all []pack.Condemned) bool {
	return len(all) == 1 && path.Base(path.Dir(string(all[0].Key))) == string(pack.Manifests)
}

// delete removes the objects that have been pending deletion for a day (K12).
func (s *step) delete(ctx context.Context) error {
	// Cancel the deletion of objects that are still needed. A full re-upload schedules deletions even
	// if snapshots need the objects. An older gateway may also have scheduled a pack that arrived late
	// and has since become part of the backup.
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

// nextDeletion returns when the next batch of objects is due for deletion, or the zero time.
func (s *step) nextDeletion() time.Time {
	all := slices.SortedFunc(slices.Values(s.m.Condemned), func(a, b pack.Condemned) int { return a.Since.Compare(b.Since) })
	if len(all) > 0 && onlyFallback(all[:1]) {
		all = all[1:]
	}
	if len(all) == 0 {
		return time.Time{}
	}
	// Delete in batches: also wait for the objects that become due shortly after the earliest one.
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

// orphan reports whether an object that the volume's backup does not use can never come into use.
func (s *step) orphan(folder pack.Folder, n pack.Name) bool {
	if folder != pack.Log {
		// Compaction wrote this object. If this compactor or an earlier one wrote it, it stays unused:
		// our next manifest supersedes any manifest that such a compactor is still uploading.
		return n.Epoch < s.cfg.Epoch || n.Epoch == s.cfg.Epoch && n.Writer == s.cfg.Writer
	}
	base := s.m.Log
	if n.Epoch < base.Epoch || n.Epoch == base.Epoch && n.Writer == base.Writer && n.Number <= base.Number {
		return true
	}
	// An uploaded pack that is not compacted yet may be brand new, or its predecessor may still
	// arrive. Such a pack is known to be unused only once a later gateway (a higher epoch) has
	// committed a pack.
	if len(s.log) == 0 || s.state.Lost != (pack.Name{}) {
		return false
	}
	last := s.log[len(s.log)-1].Name
	return n.Epoch < last.Epoch && (s.terms.Recorded || last.Epoch == s.cfg.Epoch)
}
