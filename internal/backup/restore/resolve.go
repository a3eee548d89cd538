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
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// Ref is a restore point as a user names it. With only Volume set, it means the current state.
type Ref struct {
	Volume string // a name or an ID
	// Snapshot is tried first. If there is none of that name, Time is used, if set.
	Snapshot string
	Time     time.Time
	// Now says that Time had not passed when the command began, and means the newest point.
	Now bool
}

// Point is a restore point that a store has.
type Point struct {
	Backup
	Moment pack.Moment
}

// Resolve finds the restore point that ref names.
func (c *Client) Resolve(ctx context.Context, ref Ref) (Point, error) {
	at, newest := c.when(ref)
	v, err := c.Find(ctx, ref.Volume)
	if err != nil {
		return Point{}, err
	}
	if ref.Snapshot != "" {
		of, n, err := c.findNamed(ctx, v, ref.Volume, ref.Snapshot)
		if err == nil {
			moment, err := c.numbered(of, n.Moment, n.Time)
			return Point{of, moment}, err
		}
		if ref.Time.IsZero() || !errors.Is(err, block.NotFound) {
			return Point{}, err
		}
	}
	v, moment, err := c.pointAt(ctx, v, at, newest)
	return Point{v, moment}, err
}

// when returns the time that ref asks for, and whether that means the newest point.
func (c *Client) when(ref Ref) (at time.Time, newest bool) {
	now := c.Clock.Now()
	if ref.Time.IsZero() {
		return now, true
	}
	return ref.Time, ref.Now || !ref.Time.Before(now)
}

// ExportSource resolves ref to a point whose history can decrypt the data.
func (c *Client) ExportSource(ctx context.Context, ref Ref) (Point, error) {
	p, err := c.Resolve(ctx, ref)
	if err != nil {
		return p, err
	}
	p.At.Keys = view.NewKeys(ctx, Unlocker(c.dataKeys).history(ctx, p.Backup))
	p.History, err = view.Read(ctx, p.At)
	return p, err
}

// pointAt is the last moment of a volume up to a time, or its newest if that time was not over when the
// command began.
func (c *Client) pointAt(ctx context.Context, v Backup, at time.Time, newest bool) (Backup, pack.Moment, error) {
	if at.After(c.Clock.Now().Add(time.Minute)) {
		return v, pack.Moment{}, usagef("%s has not come yet", times.Format(at))
	}
	v, err := c.upToNow(ctx, v, at)
	if err != nil {
		return v, pack.Moment{}, err
	}
	if all := v.History.Moments(); newest && len(all) > 0 {
		at = all[len(all)-1].Time.Add(1) // everything: upToNow takes its moment after the command began
	}
	moment, err := momentOf(v, at)
	if err != nil && before(v, at) {
		err = c.olderHistory(ctx, v, at, err)
	}
	if errors.Is(err, view.ErrNone) || err == nil && endsBefore(v, moment, at) {
		err = cmp.Or(c.behindLoss(v), err)
	}
	if err == nil && v.History.LostAfter(moment, at) {
		err = block.Errorf(block.Corrupt, "the backup of volume %s has lost what was written after %s, up to the next moment that it has: %s takes the last one before",
			v.Name, times.Format(moment.Time), c.takes(v, moment))
	}
	if err == nil && at.Sub(moment.Time) > toldGap {
		if next, found := nextMoment(v, moment); found {
			c.notify("the backup has volume %s as it was at %s, and then at %s: what was written in between is only in the latter", v.Name, times.Format(moment.Time), times.Format(next.Time))
		}
	}
	return v, moment, err
}

// toldGap is how much older than a time its moment may be before people are told: they may not know that the
// store was away then.
const toldGap = time.Minute

// nextMoment is the moment of a volume that follows one.
func nextMoment(v Backup, m pack.Moment) (pack.Moment, bool) {
	all := v.History.Moments()
	i := slices.IndexFunc(all, func(x pack.Moment) bool { return x.Number > m.Number })
	if i < 0 {
		return pack.Moment{}, false
	}
	return all[i], true
}

// endsBefore reports whether a history ends with a moment that lies before a time: so it may lack what came in
// between.
func endsBefore(v Backup, m pack.Moment, at time.Time) bool {
	all := v.History.Moments()
	return m.Number == all[len(all)-1].Number && at.After(m.Time)
}

// takes is how a command is told to take a moment.
func (c *Client) takes(v Backup, m pack.Moment) string {
	at := m.Time.UTC().Format(time.RFC3339Nano)
	if c.NoTimeFlag { // it has no --time
		return v.Name + "@" + at
	}
	return "--time " + at
}

// behindLoss is why nothing can be had that was written after a volume's last moment, if its store has lost
// some of that; nil: it has lost nothing.
func (c *Client) behindLoss(v Backup) error {
	lost, all := v.History.Lost(), v.History.Moments()
	switch {
	case lost.Err == nil:
		return nil
	case len(all) == 0:
		return block.Errorf(block.Corrupt, "no moment of volume %s can be had: the backup has lost %s", v.Name, lost.Key)
	}
	last := all[len(all)-1]
	return block.Errorf(block.Corrupt, "the backup of volume %s has lost what was written after %s, with %s: that is the last moment that can be had, and %s takes it",
		v.Name, times.Format(last.Time), lost.Key, c.takes(v, last))
}

// numbered is a moment that has a name, or was taken just now. If the store has lost it, and nothing shows that,
// a later one may have its number, but not its time.
func (c *Client) numbered(v Backup, n pack.MomentNumber, at time.Time) (pack.Moment, error) {
	m, err := v.History.Numbered(n)
	if err == nil && !m.Time.Equal(at) {
		err = block.Errorf(block.NotFound, "the backup of volume %s has lost what it was at %s", v.Name, times.Format(at))
	}
	if lost := c.behindLoss(v); errors.Is(err, block.NotFound) && lost != nil {
		err = lost
	}
	return m, err
}

// findNamed finds a snapshot of a volume. After a rollback, or when the cluster was lost, it may be one of
// the volume that had the name before, if this one was made from it. Another volume that only had the
// same name once is never meant.
func (c *Client) findNamed(ctx context.Context, v Backup, called, name string) (Backup, view.Named, error) {
	names, err := v.At.Names(ctx)
	if err != nil {
		return v, view.Named{}, err
	}
	if n, found := named(names, name); found {
		return v, n, nil
	}
	all, err := c.All(ctx)
	if err != nil {
		return v, view.Named{}, err
	}
	var of []Backup
	var is view.Named
	others := ""
	for _, x := range all {
		if x.At.ID == v.At.ID || x.Name != called && !strings.HasPrefix(x.Name, called+untilPart) {
			continue
		}
		if names, err = x.At.Names(ctx); err != nil {
			return v, is, err
		}
		n, found := named(names, name)
		if !found {
			continue
		}
		made, err := madeFrom(ctx, all, v, x.At.ID)
		if err != nil {
			return v, is, err
		}
		if made {
			of, is = append(of, x), n
		} else {
			others = fmt.Sprintf("; another volume that was called %s has one: %s@%s", called, x.At.ID, name)
		}
	}
	switch len(of) {
	case 0:
		return v, is, block.Errorf(block.NotFound, "volume %s has no snapshot %s: 'sextant snapshot list' shows them%s", v.Name, name, others)
	case 1:
		return of[0], is, nil
	}
	return v, is, block.Errorf(block.Invalid, "%d volumes that were called %s have a snapshot %s: give the id instead of the name, which 'sextant backup list' shows", len(of), called, name)
}

// before reports whether a time is older than the first moment of a volume.
func before(v Backup, at time.Time) bool {
	all := v.History.Moments()
	return len(all) > 0 && at.Before(all[0].Time)
}

// olderHistory adds to err which volume has what v was at a time before its own history begins: after a rollback,
// or when the cluster was lost, v was made from that.
func (c *Client) olderHistory(ctx context.Context, v Backup, at time.Time, err error) error {
	all, failed := c.All(ctx)
	if failed != nil {
		return err
	}
	var last Backup // it was made last, so v was that then
	for _, x := range all {
		if moments := x.History.Moments(); len(moments) == 0 || before(x, at) || last.History != nil && before(last, moments[0].Time) {
			continue
		}
		if made, failed := madeFrom(ctx, all, v, x.At.ID); failed == nil && made {
			last = x
		}
	}
	if last.History == nil {
		return err
	}
	return block.Errorf(block.NotFound, "%v; it was made from a volume that has that time: give %s instead of the name", err, last.At.ID)
}

// momentOf is the last moment of a volume up to a time.
func momentOf(v Backup, at time.Time) (pack.Moment, error) {
	if before(v, at) {
		return pack.Moment{}, block.Errorf(block.NotFound, "volume %s cannot be had as it was at %s: its history begins at %s", v.Name, times.Format(at), times.Format(v.History.Moments()[0].Time))
	}
	return v.History.At(at)
}

// upToNow has a living volume's backup have all that was written up to a time, if that is later than its
// last moment. If that cannot be had now the command says so, and goes on with what there is.
func (c *Client) upToNow(ctx context.Context, v Backup, at time.Time) (Backup, error) {
	all := v.History.Moments()
	if c.Meta == nil || len(all) > 0 && !at.After(all[len(all)-1].Time) {
		return v, nil
	}
	living, err := c.Meta.Volume(ctx, v.At.ID.String())
	if errors.Is(err, block.NotFound) || err == nil && (living.Unsaved || living.Deleting) {
		return v, nil
	}
	if own, failed := c.isOwnStore(ctx); failed == nil && !own {
		return v, nil // no gateway stores anything there
	}
	now := v
	if err == nil {
		now, _, err = c.storedNow(ctx, living, v.At)
	}
	if err != nil {
		c.notify("what was written to volume %s last may be missing: %v", v.Name, err)
		return v, nil
	}
	return now, nil
}
