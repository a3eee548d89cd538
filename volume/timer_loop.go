package volume

import (
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume/pg"
)

const (
	// tickFast is the tick interval while groups are opening. tickSlow applies otherwise.
	tickFast = 20 * time.Millisecond
	tickSlow = 100 * time.Millisecond
)

// ticker tracks the groups that have timeouts or retries to check.
type ticker struct {
	idleWait
	mu struct {
		sync.Mutex
		groups []*group
	}
}

func (t *ticker) add(g *group) {
	t.mu.Lock()
	t.mu.groups = append(t.mu.groups, g)
	t.mu.Unlock()
	t.wake()
}

func (t *ticker) empty() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.mu.groups) == 0
}

func (t *ticker) takeAll() []*group {
	t.mu.Lock()
	defer t.mu.Unlock()
	groups := t.mu.groups
	t.mu.groups = nil
	return groups
}

// tickLoop ticks the registered groups. It sleeps while there is no time-driven work.
func (v *Volume) tickLoop() {
	timer := v.cfg.Pool.cfg.Clock.NewTimer(tickFast)
	defer timer.Stop()
	defer v.setRingBytes(0)
	var b outbox
	shared, quiet := v.now(), time.Duration(0)
	for {
		select {
		case <-v.ctx.Done():
			return
		case <-timer.C():
		}
		if now := v.now(); now-shared >= ringLimitInterval {
			shared = now
			v.limitRings(&b)
		}
		pace := tickSlow
		for _, g := range v.ticker.takeAll() {
			if g.tick(&b) != pg.Open {
				pace = tickFast
			}
		}
		b.run()
		if v.needsTicks() {
			quiet = 0
		} else if quiet += pace; quiet >= idleAfter {
			v.ticker.sleep(v.ctx.Done(), v.needsTicks)
			pace, quiet = tickFast, 0
		}
		timer.Reset(pace)
	}
}

// needsTicks reports whether tickLoop has work: groups to tick, or records that are kept for
// members that lag.
func (v *Volume) needsTicks() bool { return !v.ticker.empty() || v.activeRings.Load() > 0 }

// tick steps the group with a Tick. It then fails the queued reads that have exceeded the I/O
// timeout (B5) and retries the others.
func (g *group) tick(b *outbox) pg.Phase {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.ticking = false
	if g.mu.gone {
		return pg.Open
	}
	g.stepLocked(b, pg.Input{Kind: pg.Tick, Awake: g.v.pauses.runningSince(g.v.now()), Hold: g.v.ioTimeout()})
	g.enqueueChangeLocked()
	g.failTimedOutEditsLocked(b)
	keep := g.mu.reads[:0]
	for _, o := range g.mu.reads {
		if !g.v.hasTimedOut(o.began) {
			keep = append(keep, o)
			continue
		}
		err := o.lastErr
		if err == nil {
			err = block.Errorf(block.Unavailable, "volume %s, group %v: I/O timeout: no complete copy could be read within %v",
				g.v.info.Name, g.index, g.v.ioTimeout())
		}
		o.owner.pieceDone(b, err)
	}
	clear(g.mu.reads[len(keep):])
	g.mu.reads = keep
	g.retryReadsLocked(b)
	g.wantTickLocked()
	return g.mu.machine.Phase()
}
