package expiry

import (
	"context"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/retention"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// Authority is the cluster, as a compactor of one volume sees it. Each method fails if the
// compactor must stop: because another has taken over, or because the cluster may not own the
// store.
type Authority interface {
	// Terms returns the current date, retention policy and pinned restore points.
	Terms(ctx context.Context) (Terms, error)
	// Floor commits that unpinned restore points up to upTo may be dropped, and returns the pinned
	// ones. For a zero upTo it commits nothing. Error kind Behind means that no point may be dropped yet.
	Floor(ctx context.Context, upTo pack.Moment) (pins []pack.MomentNumber, err error)
	// Confirm fails unless the compactor may write a manifest or delete now. It returns Terms.Date.
	Confirm(ctx context.Context) (date time.Time, err error)
	// Damaged records faults, so that the backup is repaired from the volume (K39).
	Damaged(ctx context.Context, faults []view.Fault) error
}

// Terms are the conditions under which a compactor works.
type Terms struct {
	// Date is the cluster's current time, against which the age of restore points is measured.
	Date   time.Time
	Policy retention.Policy
	// Day is how long an object is kept after a compaction has replaced it (K12).
	Day time.Duration
	// Recorded is set if the cluster keeps a record of the backup. Head is then the last pack that
	// is certain to stay in the history if another gateway takes over.
	Recorded bool
	Head     pack.Name
	// Pins are the restore points that snapshots or clones need, if Recorded is set.
	Pins []pack.Moment
	// Hold is set while no restore point may be dropped.
	Hold bool
}

// Interval returns how often a backup is examined for expired data, and also the age at which log
// packs are compacted. Together the two delays take at most a day, and no longer than the longest
// retention.
func (t *Terms) Interval() time.Duration {
	return min(t.Day/2, max(t.Policy.Longest()/2, time.Minute))
}

// Grace returns how long expired data may be kept because a rewrite would free too little.
func (t *Terms) Grace() time.Duration { return max(t.Policy.Longest(), t.Day) }

// Result is what a compactor knows after a step.
type Result struct {
	// Packs and Bytes are the number and size of the log packs that are not compacted yet.
	Packs int
	Bytes block.ByteCount
	// Examined is set if the step examined all runs and had nothing more to do. Only then are the
	// other fields set.
	Examined bool
	// Next is when compaction is due again if the backup does not change, or zero for never.
	Next time.Time
	// Oldest is the oldest restore point, or zero. Only its number, time and epoch are set.
	Oldest pack.Moment
	// OriginFree is set if no restore point still depends on the point that the volume was made
	// from.
	OriginFree bool
}
