package compactor

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/expiry"
	"github.com/sextantdisk/sextant/internal/backup/packread"
	"github.com/sextantdisk/sextant/internal/backup/retention"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/timeutil"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// Config configures a Compactor.
type Config struct {
	Volume view.Volume
	Epoch  block.VolumeEpoch
	// Writer goes into object names, so it must be unique among Compactors with the same epoch.
	Writer pack.Writer
	// Next chooses what to compact, given the merged packs (runs) and the sizes of the unmerged ones.
	Next func(runs []pack.Merged, log []block.ByteCount) retention.Plan
	// Every is the longest interval between two scans of the backup for expired data.
	Every time.Duration
	// Bulk limits the gateway's background reads of the store. If nil, the Compactor has its own
	// limit.
	Bulk *packread.Reader
	// Damaged, if set, is called for each damaged object that a compaction meets.
	Damaged func(view.Fault)

	// Authority tells the compactor what to keep, and whether it is fenced. If it is nil, as in a
	// cluster without backup records, the fields below are used.
	Authority expiry.Authority

	Policy func() retention.Policy
	Clock  clock.Clock
	// Stays is how long a replaced object is kept, so that restores reading it can finish (K12).
	Stays time.Duration
	// Named returns the restore points that snapshots or clones need. It also forbids new snapshots
	// and clones of restore points older than the given time (K10).
	Named func(ctx context.Context, before time.Time) ([]pack.MomentNumber, error)
	// Looked is called after a full scan of the backup for expired data. oldest has the number, time
	// and epoch of the oldest restore point. whole is set if the backup is self-contained: no point
	// still depends on the restore point that the volume was cloned or restored from.
	Looked func(ctx context.Context, oldest pack.Moment, whole bool) error
	// Confirm fails if the metadata service says that this compactor's epoch has been fenced.
	Confirm func() error
}

// Compactor compacts the backup of one volume. It is not safe for concurrent use.
type Compactor struct {
	cfg       Config
	authority expiry.Authority
	reader    *pack.Reader
	scope     *packread.Scope
	build     *pack.Builder // nil while idle
	// The last pack and manifest numbers used. A PUT that failed may still take effect, so no name
	// is used twice.
	packs, manifests pack.Number
	examined         time.Time // the date of the last complete examination
	result           expiry.Result
	// cutOff holds objects that snapshots or clones need, although the backup's current history has
	// bypassed them (K32). Only another writer can bypass objects, so cutOff is loaded once per expiry
	// scan.
	cutOff map[objstore.Key]bool
}

// New returns a Compactor. It does not contact the store or the cluster.
func New(cfg Config) *Compactor {
	c := &Compactor{cfg: cfg, authority: cfg.Authority, reader: pack.NewReader(), scope: cfg.Bulk.Scope()}
	if c.authority == nil {
		c.authority = legacyAuthority{&c.cfg}
	}
	return c
}

// Result describes the backup after the last successful Step.
func (c *Compactor) Result() expiry.Result { return c.result }

// Examine makes the next calls of Step scan the backup for expired data, even if no scan is due.
func (c *Compactor) Examine() { c.examined = time.Time{} }

type step struct {
	*Compactor
	terms expiry.Terms
	state view.State
	// log lists the uncompacted packs that the cluster has committed, which survive a change of
	// gateway. The last one is never compacted, because the next upload continues from it.
	log []view.Listed
	// m is the manifest being edited. It is written to the store if changed is set.
	m       *pack.Manifest
	changed bool
	// expiring is set during a compaction whose only purpose is to drop expired restore points.
	expiring bool
	// pins holds the restore points that snapshots or clones need. The field stored lists those that
	// snapshot objects in the backup store refer to. Both are loaded on demand.
	pins   map[pack.MomentNumber]bool
	stored []pack.MomentNumber
}

// Step deletes the replaced objects that are due, and does the most urgent compaction. It reports
// whether there may be more to do. Error kinds: any from the store and the cluster; Fenced (another
// compactor has taken over); Corrupt or NotFound (an object or its block table is unreadable, so
// the volume must be uploaded again in full).
func (c *Compactor) Step(ctx context.Context) (more bool, err error) {
	defer func() {
		if c.scope.Release(); !more {
			c.build = nil
		}
	}()
	s := &step{Compactor: c}
	c.result = expiry.Result{}
	if s.terms, err = c.authority.Terms(ctx); err != nil {
		return false, err
	}
	if s.state, err = c.cfg.Volume.Find(ctx, c.reader); err != nil {
		return false, err
	}
	s.m = c.clone(s.state.Manifest)
	if s.m.Name.Epoch > c.cfg.Epoch {
		return false, c.fenced()
	}
	if s.state.Fallback.Err != nil {
		err := s.replaceManifest(ctx)
		return err == nil, err
	}
	if err := s.findCutOff(ctx); err != nil {
		return false, err
	}
	// Deletions come first, since a full store has no room for a compaction. A failed deletion does
	// not stop the compaction, because a bucket may refuse deletions.
	undeleted := s.delete(ctx)
	more, err = s.compact(ctx)
	if s.changed {
		err = cmp.Or(err, c.publish(ctx, s.m))
	}
	if err != nil || more {
		return err == nil, err
	}
	if undeleted != nil {
		return false, undeleted
	}
	return false, s.finish(ctx)
}

func (c *Compactor) fenced() error {
	return block.Errorf(block.Fenced, "a newer gateway has taken over the backup of volume %v", c.cfg.Volume.ID)
}

// clone returns a manifest that can be changed without affecting m, which may be nil.
func (c *Compactor) clone(m *pack.Manifest) *pack.Manifest {
	if m == nil {
		return &pack.Manifest{Cluster: c.cfg.Volume.Cluster, Volume: c.cfg.Volume.ID}
	}
	next := *m
	next.Runs, next.Condemned, next.Lost, next.Gaps = slices.Clone(m.Runs), slices.Clone(m.Condemned), slices.Clone(m.Lost), slices.Clone(m.Gaps)
	return &next
}

// findHead reports whether the store has the head, the last pack that the cluster has committed
// (K32). It sets s.log to the uncompacted packs up to that one.
func (s *step) findHead() bool {
	head, base := s.terms.Head, s.m.Log
	if s.log = s.state.Log; !s.terms.Recorded {
		return true
	}
	i := slices.IndexFunc(s.log, func(l view.Listed) bool { return l.Name == head })
	s.log = s.log[:i+1]
	if head == (pack.Name{}) {
		return len(s.m.Runs) == 0
	}
	// The last committed pack may have been merged already, by a gateway of an older release.
	return i >= 0 || head.Epoch < base.Epoch || head.Epoch == base.Epoch && head.Writer == base.Writer && head.Number <= base.Number
}

// compact does one compaction if any is due. It changes s.m only if it succeeds.
func (s *step) compact(ctx context.Context) (compacted bool, err error) {
	if !s.findHead() {
		return false, nil // the periodic check of the backup reports the missing pack
	}
	sizes := make([]block.ByteCount, len(s.state.Log))
	for i, l := range s.state.Log {
		sizes[i] = l.Size
		s.result.Packs, s.result.Bytes = s.result.Packs+1, s.result.Bytes+l.Size
	}
	plan := s.cfg.Next(s.m.Runs, sizes)
	if n := min(plan.Log, len(s.log)-1); n > 0 {
		return true, s.compactLog(ctx, n)
	}
	if plan.Runs > 0 {
		return true, s.compactRuns(ctx, expiry.Rewrite{First: plan.First, Runs: plan.Runs}, plan.Runs > 1)
	}
	if since := s.terms.Date.Sub(s.examined); since >= 0 && since < min(s.cfg.Every, s.terms.Interval()) {
		return false, nil
	}
	return s.examine(ctx)
}

func (s *step) finish(ctx context.Context) error {
	r := &s.result
	if !r.Examined {
		return nil
	}
	r.Next = timeutil.MinNonZero(r.Next, s.nextDeletion())
	if len(s.cutOff) > 0 { // those points may need older data keys, and the volume's origin
		r.Oldest, r.OriginFree = pack.Moment{}, false
	}
	if s.cfg.Authority == nil && r.Oldest.Number != 0 {
		if err := s.cfg.Looked(ctx, r.Oldest, r.OriginFree); err != nil {
			return err
		}
	}
	s.examined, s.cutOff = s.terms.Date, nil
	return nil
}

// report reports damaged or missing objects to Config.Damaged and to the metadata service.
func (c *Compactor) report(ctx context.Context, faults ...view.Fault) error {
	if len(faults) == 0 {
		return nil
	}
	for _, f := range faults {
		if c.cfg.Damaged != nil {
			c.cfg.Damaged(f)
		}
	}
	return c.authority.Damaged(ctx, faults)
}

// faultError reports an object that is missing, or damaged in more than its block data.
type faultError struct{ view.Fault }

func (e *faultError) Error() string { return e.Err.Error() }
func (e *faultError) Unwrap() error { return e.Err }

// asFault wraps err with the key of object o, if err means that o is damaged or missing.
func asFault(o packread.Object, err error) error {
	if view.Unreadable(err) {
		return &faultError{view.Fault{Key: o.Key(), Err: err}}
	}
	return err
}

// reportError reports the damaged or missing object that caused err, if any, and returns err.
func (c *Compactor) reportError(ctx context.Context, err error) error {
	if f, ok := errors.AsType[*faultError](err); ok {
		return errors.Join(err, c.report(ctx, f.Fault))
	}
	return err
}

// legacyAuthority is the expiry.Authority for a cluster that keeps no backup records. It uses the
// gateway's clock.
type legacyAuthority struct{ cfg *Config }

func (u legacyAuthority) Terms(context.Context) (expiry.Terms, error) {
	return expiry.Terms{Date: u.cfg.Clock.Now().Round(0), Policy: u.cfg.Policy(), Day: u.cfg.Stays}, nil
}

func (u legacyAuthority) Floor(ctx context.Context, upTo pack.Moment) ([]pack.MomentNumber, error) {
	if upTo.Number == 0 {
		return u.cfg.Named(ctx, time.Unix(0, 0))
	}
	return u.cfg.Named(ctx, upTo.Time.Add(1))
}

func (u legacyAuthority) Confirm(context.Context) (time.Time, error) {
	err := u.cfg.Confirm()
	return u.cfg.Clock.Now().Round(0), err
}

func (legacyAuthority) Damaged(context.Context, []view.Fault) error { return nil }
