package upload

import (
	"context"
	"errors"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/uplink"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/curate"
	"github.com/sextantdisk/sextant/s3sync/keep"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

const (
	// lookEvery is how often it is looked whether enough was stored to be merged; that asks the
	// store nothing. curateEvery is how often it is asked in any case.
	lookEvery   = time.Minute
	curateEvery = 12 * time.Hour
	// StaysFor is how long an object stays that nothing names any more (K12).
	StaysFor = 24 * time.Hour
	// spareEvery is both for a store that takes only what its disk has to spare.
	spareEvery = 10 * time.Minute
)

// curate keeps the volume's backup small, as long as this gateway has it. One volume of a gateway
// is looked after at a time.
func (s *session) curate() {
	c, every := s.curator()
	var seen Status // when it was last looked through
	var last time.Time
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-s.a.cfg.Clock.After(lookEvery):
		}
		now, st := s.a.cfg.Clock.Now(), s.status()
		if st.Packs == 0 || now.Sub(last) < every && !keep.Enough(st.Packs-seen.Packs, st.Stored-seen.Stored, s.a.plan.Load().Waits) {
			continue
		}
		seen, last = st, now
		select {
		case <-s.ctx.Done():
			return
		case s.a.curating <- struct{}{}:
		}
		err := s.steps(c)
		<-s.a.curating
		if err != nil && s.ctx.Err() == nil && !errors.Is(err, block.Unavailable) {
			s.log.Error("the volume's backup cannot be merged; it grows, and takes longer to read", "err", err)
		}
	}
}

// curator makes one, and tells how often it has something to do in any case.
func (s *session) curator() (c *curate.Curator, every time.Duration) {
	every, stays := curateEvery, StaysFor
	if s.a.plan.Load().Spare {
		every, stays = spareEvery, spareEvery
	}
	of := tended{s.tap}
	return curate.New(curate.Config{
		Volume: s.place(), Epoch: s.self.Epoch, Writer: pack.Writer(s.a.cfg.Uplink.Rand()), Clock: s.a.cfg.Clock, Confirm: s.tap.Confirm,
		Policy: func() keep.Policy { return s.a.plan.Load().Keep }, Stays: stays, Every: every, Named: of.named, Looked: of.looked,
		Next: func(runs []pack.Merged, log []block.ByteCount) keep.Plan {
			return keep.Next(runs, log, s.a.plan.Load().Waits)
		},
	}), every
}

// tended is a volume whose backup is looked after.
type tended struct{ tap uplink.Volume }

// named are the moments that have to stay, whatever the plan says.
func (t tended) named(ctx context.Context, before time.Time) ([]pack.MomentNumber, error) {
	all, err := t.tap.Forget(ctx, before)
	numbers := make([]pack.MomentNumber, 0, len(all))
	for _, n := range all {
		numbers = append(numbers, n.Moment)
	}
	return numbers, err
}

// looked lets go of what no moment needs any more: data keys, and what the volume was made from.
func (t tended) looked(ctx context.Context, oldest pack.Moment, whole bool) error {
	if k := t.tap.Keys(); k != nil && len(k.Numbers) > 1 {
		if err := t.tap.Oldest(ctx, oldest.LSN.Epoch()); err != nil {
			return err
		}
	}
	if !whole || t.tap.Volume().Origin == nil || t.tap.Lacks() {
		return nil
	}
	return t.tap.ForgetOrigin(ctx)
}

func (s *session) steps(c *curate.Curator) error {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	for more := true; more; {
		var err error
		if more, err = c.Step(ctx); err != nil {
			return err
		}
	}
	return nil
}
