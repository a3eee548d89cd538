package upload

import (
	"context"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

const (
	// holesEvery is how often it is looked whether all can be reached that was stored, idleEvery how often if
	// nothing was stored since. Each time the store is asked for some listings.
	holesEvery = 5 * time.Minute
	idleEvery  = time.Hour
	// againAfter is when a store is asked once more that seems to have lost something.
	againAfter = 3 * time.Second
)

// written is where the packs of a session end, whether they are stored or not.
type written struct {
	name   pack.Name
	moment pack.MomentNumber
	time   time.Time
}

// follow has a history go on behind packs of which some are lost: none of their names and numbers come twice.
func (w written) follow(end view.End) view.End {
	end.Name, end.Moment = w.name, max(end.Moment, w.moment)
	if w.time.After(end.Time) {
		end.Time = w.time
	}
	end.Lacks = true    // so a moment is due, though nobody writes
	end.Positions = nil // what lies before the hole may be damaged, too
	return end
}

// watch looks for holes as long as the volume is there: now and then, and when somebody asks for a moment.
func (s *session) watch() {
	whole := func() pack.Name {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.mu.whole
	}
	f := finder{s.place(), s.a.cfg.Clock, s.tap.Confirm, whole}
	var r rounds
	for wait := time.Duration(s.a.cfg.Uplink.Rand() % uint64(holesEvery)); ; wait = holesEvery { // a gateway's volumes do not all ask at once
		select {
		case <-s.ctx.Done():
			return
		case <-s.looks:
			r = rounds{}
		case <-s.a.cfg.Clock.After(wait):
		}
		if !r.due(s.a.cfg.Clock.Now(), whole()) {
			continue
		}
		hole := f.hole(s.ctx)
		s.mu.Lock()
		if hole {
			s.mu.lost, s.mu.emptied = true, true
			s.mu.Unlock()
			s.over()
			return
		}
		s.mu.taking.looked = true
		answered := s.mu.taking.landed(nil, s.mu.flying)
		s.mu.Unlock()
		if answered {
			_ = s.tap.Confirm()
		}
	}
}

// rounds are the looks at a store. Thousands of volumes that nobody writes to are not to cost as many requests
// as those in use.
type rounds struct {
	at   time.Time // of the last one
	last pack.Name // that the store had taken then
}

// due reports whether it is time for another one, and notes that.
func (r *rounds) due(now time.Time, last pack.Name) bool {
	if last == r.last && now.Sub(r.at) < idleEvery {
		return false
	}
	*r = rounds{now, last}
	return true
}

// finder looks whether a store has lost some of a volume's packs.
type finder struct {
	at      view.Volume
	clock   clock.Clock
	confirm func() error     // that the volume is ours
	last    func() pack.Name // that the store has taken, and all before it; the zero Name: none
}

// hole reports whether something is gone from the store, so that nobody reaches what was stored behind it.
func (f finder) hole(ctx context.Context) bool {
	for again := range 2 { // a listing may be late
		if again > 0 {
			select {
			case <-ctx.Done():
				return false
			case <-f.clock.After(againAfter):
			}
		}
		last := f.last()
		if last == (pack.Name{}) {
			return false
		}
		if reached, err := f.at.Reaches(ctx, last); reached || err != nil {
			return false
		}
	}
	return f.confirm() == nil // else another gateway has the volume, and goes on before that
}

// bridge has the history go on behind a hole, when the first pack behind it is stored.
func (s *session) bridge(stored pack.Name) error {
	s.mu.Lock()
	bridged := s.mu.bridged
	s.mu.Unlock()
	if bridged {
		return nil
	}
	to := s.behind.name
	if first := to.Number + 1; to.Epoch == stored.Epoch && stored.Number != first || to.Epoch != stored.Epoch && stored.Number != 1 {
		return nil
	}
	c, _ := s.curator()
	for {
		select {
		case s.a.curating <- struct{}{}:
		case <-s.a.ctx.Done():
			return s.a.ctx.Err()
		}
		err := c.Bridge(s.a.ctx, to)
		<-s.a.curating
		if err == nil {
			s.mu.Lock()
			s.mu.bridged = true
			s.mu.Unlock()
			s.note(nil)
			return nil
		}
		s.note(err)
		if s.news(err) {
			s.log.Error("the backup cannot go on behind what its store has lost", "err", err)
		}
		select {
		case <-s.ctx.Done(): // the next gateway does it
			return block.Wrap(block.KindOf(err), err, "going on behind what the store has lost")
		case <-s.a.cfg.Clock.After(refusedPause):
		}
	}
}
