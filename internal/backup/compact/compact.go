package compact

import (
	"context"
	"log/slog"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/bulk"
	"github.com/sextantdisk/sextant/internal/backup/check"
	"github.com/sextantdisk/sextant/internal/backup/client"
	"github.com/sextantdisk/sextant/internal/backup/expiry"
	"github.com/sextantdisk/sextant/internal/backup/owner"
	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/curate"
	"github.com/sextantdisk/sextant/s3sync/keep"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// Env is what compaction needs from its gateway.
type Env struct {
	Records *client.Client
	// Confirm confirms that the cluster owns the store (K30), as owner.Gate.Confirm does.
	Confirm func(context.Context, objstore.Store) (record.Cluster, error)
	Store   objstore.Store
	Bulk    *bulk.Reader // may be nil
	// Waits bounds the data in log packs, for small stores. The default is 1 GiB.
	Waits  block.ByteCount
	Logger *slog.Logger
}

// Detached compacts the backup of a volume that no gateway has, until nothing is left to do. writer
// must be newly drawn. Error kinds: Held: the volume is attached, or the store is in conflict; Behind:
// the record owes a check; Fenced: the volume was attached meanwhile; those of Curator.Step.
func Detached(ctx context.Context, env Env, id block.VolumeID, writer record.Writer) error {
	cluster, err := env.Confirm(ctx, env.Store)
	if err != nil {
		return err
	}
	r, err := env.Records.Acquire(ctx, cluster.Generation, id, writer)
	if err != nil {
		return err
	}
	a := NewAuthority(env, r.Generation, id, r.Epoch)
	c := curate.New(curate.Config{
		Volume: view.Volume{Store: env.Store, Cluster: cluster.ID, ID: id}, Epoch: r.Epoch, Writer: pack.Writer(writer),
		Authority: a, Bulk: env.Bulk, Damaged: LogDamage(env.Logger.With("volume", r.Name)),
		Next: func(runs []pack.Merged, log []block.ByteCount) keep.Plan { return keep.Next(runs, log, env.Waits) },
	})
	if err := Run(ctx, c); err != nil {
		return err
	}
	return a.Report(ctx, c.Result())
}

// Run steps a curator until it has nothing left to do.
func Run(ctx context.Context, c *curate.Curator) error {
	for {
		if more, err := c.Step(ctx); err != nil || !more {
			return err
		}
	}
}

// LogDamage returns a function for curate.Config.Damaged.
func LogDamage(log *slog.Logger) func(view.Fault) {
	return func(f view.Fault) {
		log.Error("compaction found a damaged or missing object in the backup; 'sextant backup verify' shows what is affected", "object", f.Key, "err", f.Err)
	}
}

// Authority implements expiry.Authority with a backup record. It is not safe for concurrent use.
type Authority struct {
	env        Env
	generation record.Generation
	volume     block.VolumeID
	epoch      block.VolumeEpoch
	// seen and cluster are from the last call of Terms.
	seen    record.Record
	cluster record.Cluster
}

// NewAuthority returns the authority for the holder of an epoch, which comes from Begin or Acquire.
func NewAuthority(env Env, g record.Generation, id block.VolumeID, epoch block.VolumeEpoch) *Authority {
	return &Authority{env: env, generation: g, volume: id, epoch: epoch}
}

// Terms implements expiry.Authority. It needs no token, so that examining a backup writes nothing.
func (a *Authority) Terms(ctx context.Context) (expiry.Terms, error) {
	r, c, err := a.env.Records.Record(ctx, a.volume)
	if err != nil {
		return expiry.Terms{}, err
	}
	if err := owner.Refusal(c); err != nil {
		return expiry.Terms{}, err
	}
	if r.Generation != a.generation || r.Epoch != a.epoch || r.Deletion != record.NotDeleting {
		return expiry.Terms{}, block.Errorf(block.Fenced, "another gateway has taken over the backup of volume %s, or it is being deleted", r.Name)
	}
	a.seen, a.cluster = r, c
	policy := keep.Policy(c.Keep)
	if policy == (keep.Policy{}) {
		policy = keep.DefaultPolicy
	}
	return expiry.Terms{Date: c.Date, Policy: policy, Day: c.Day(), Recorded: true, Head: client.NameOf(r.Head.Pack), Hold: !c.Adopted}, nil
}

// Floor implements expiry.Authority.
func (a *Authority) Floor(ctx context.Context, upTo pack.Moment) ([]pack.MomentNumber, error) {
	if upTo.Number == 0 {
		return a.seen.Pinned(), nil
	}
	r, _, err := a.raiseFloor(ctx, upTo.Number)
	return r.Pinned(), err
}

// Confirm implements expiry.Authority.
func (a *Authority) Confirm(ctx context.Context) (time.Time, error) {
	_, c, err := a.raiseFloor(ctx, 0)
	return c.Date, err
}

func (a *Authority) raiseFloor(ctx context.Context, upTo block.MomentNumber) (record.Record, record.Cluster, error) {
	if _, err := a.env.Confirm(ctx, a.env.Store); err != nil {
		return record.Record{}, record.Cluster{}, err
	}
	return a.env.Records.RaiseFloor(ctx, a.generation, a.volume, a.epoch, upTo)
}

// Damaged implements expiry.Authority.
func (a *Authority) Damaged(ctx context.Context, faults []view.Fault) error {
	return check.Report(ctx, a.env.Records, a.env.Store, faults)
}

// Report tells the record when compaction is next due, and which data keys and origins the backup no
// longer needs.
func (a *Authority) Report(ctx context.Context, r expiry.Result) error {
	if !r.Examined { // the history does not contain the head, which the check will report
		r = expiry.Result{Next: a.cluster.Date.Add(a.cluster.Day() / 2)}
	}
	return a.env.Records.Compacted(ctx, a.seen, record.Compacted{Epoch: a.epoch, Next: r.Next, Oldest: r.Oldest.LSN.Epoch(), OriginFree: r.OriginFree})
}
