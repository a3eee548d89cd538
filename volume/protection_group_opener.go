package volume

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/volume/pg"
)

// openReportInterval is how long the gateway waits for all of a volume's groups to open before it
// reports the stuck groups. Until it reports, the metadata service allows no membership change
// (R23).
const openReportInterval = 10 * time.Second

// Groups that no request has needed yet are opened in batches of openBatch, with openPause in between.
const (
	openBatch = 10
	openPause = 10 * time.Millisecond
)

// groupOpener opens the groups that existed when the volume was opened, and reports the result to
// the metadata service.
type groupOpener struct {
	*writerSession
	groups       *groupTable
	reconfigurer *reconfigurer
	allOpen      chan struct{} // closed when all existing groups are open

	mu struct {
		sync.Mutex
		left int  // groups that are not open yet
		over bool // allOpen is closed
	}
}

// run opens the groups that no request has opened yet, at a limited rate (protocol §2.5), and then
// reports to the metadata service.
func (o *groupOpener) run() {
	var b outbox
	n := 0
	o.groups.each(func(g *group) {
		if o.ctx.Err() != nil {
			return
		}
		g.mu.Lock()
		idle := g.mu.machine.Phase() == pg.Idle && !g.mu.gone
		if idle {
			g.stepLocked(&b, pg.Input{Kind: pg.Start})
		}
		g.mu.Unlock()
		b.run()
		if n++; idle && n%openBatch == 0 {
			o.sleep(openPause)
		}
	})
	o.count(0)
	o.report()
}

// opened counts g as open, if it existed when the volume was opened. It may be called with the
// group's lock held.
func (o *groupOpener) opened(g *group) {
	if g.placedIn != o.epoch {
		o.count(1)
	}
}

func (o *groupOpener) count(n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.left -= n
	if o.mu.left <= 0 && !o.mu.over {
		o.mu.over = true
		close(o.allOpen)
	}
}

// report tells the metadata service as soon as all groups are open (protocol §2.5 step 6). While
// some groups cannot be opened, it reports which, so that the other groups may change their
// membership.
func (o *groupOpener) report() {
	var reported []block.PGIndex
	for first := true; ; {
		o.await()
		left := o.unopened()
		if o.ctx.Err() != nil || o.ended() != nil {
			return // left may omit groups that were abandoned before they opened (U3)
		}
		o.refetchRecoveryConditions(left)
		if len(left) > metadata.MaxUnopened || !first && slices.Equal(left, reported) {
			continue
		}
		ctx, cancel := context.WithTimeout(o.ctx, placeTimeout)
		err := o.cfg.Metadata.OpenDone(ctx, o.info.ID, o.epoch, left)
		cancel()
		switch {
		case errors.Is(err, block.Unavailable):
			o.sleep(placeRetry)
		case err != nil || len(left) == 0:
			return // the next lease renewal would be refused too
		default:
			first, reported = false, left
			o.log.Warn("some groups have too few copies available to open; the other groups are not affected", "groups", len(left), "first", uint32(left[0]))
		}
	}
}

// await waits until all groups are open, openReportInterval has passed, or the volume shuts down.
func (o *groupOpener) await() {
	select {
	case <-o.allOpen:
		return
	default:
	}
	clock.SleepOrWake(o.ctx, o.cfg.Pool.cfg.Clock, openReportInterval, o.allOpen)
}

// unopened returns the groups that existed when the volume was opened and are not open yet.
func (o *groupOpener) unopened() (left []block.PGIndex) {
	o.groups.each(func(g *group) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.placedIn != o.epoch && !g.mu.gone && g.mu.machine.Phase() < pg.Open {
			left = append(left, g.index)
		}
	})
	return left
}

// refetchRecoveryConditions refetches the configuration of those groups in left that cannot open
// until recovery finds a required LSN or fences every copy. The operator may have waived that
// condition in the meantime (D14).
func (o *groupOpener) refetchRecoveryConditions(left []block.PGIndex) {
	for _, i := range left {
		if g := o.groups.get(i); g != nil && (g.membership.Load().cfg.Reached > 0 || g.membership.Load().cfg.GivenUp > 0) {
			o.reconfigurer.refetch(g)
		}
	}
}
