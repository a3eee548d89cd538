package volume

import (
	"context"
	"errors"
	"sync"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/volume/pg"
)

// Groups change their segments while they are written to (R23 to R27, R29). The
// metadata service tells with each lease renewal which do, a group's tick when
// something new can be proved. For each of them the configuration is read anew,
// under this volume's epoch (R3); the machine goes on with it; and what the
// machine can prove is proposed: that those who join are hydrated, that the new
// set may stay alone (R26). All of it may be repeated, and goes on with the next
// gateway when this one dies.
//
// Not taken: reading all groups when the volume's version changes, for each restart of a node changes
// it.

// changes carries on those of a volume's groups.
type changes struct {
	*placement
	ready chan struct{} // has a token when mu.known was set
	mu    struct {
		sync.Mutex
		known map[block.PGIndex]block.MembershipEpoch // what run has to see to
	}
}

// underWay are the groups for which this writer counts with two sets.
func (c *changes) underWay() (out []metadata.PGMembership) {
	c.eachGroup(func(g *group) {
		if r := g.roster.Load(); r.quorum.Joint() && len(out) < metadata.MaxChanging {
			out = append(out, metadata.PGMembership{PG: g.index, Membership: r.cfg.Membership})
		}
	})
	return out
}

// note has run see to these groups.
func (c *changes) note(groups []metadata.PGMembership) {
	if len(groups) == 0 {
		return
	}
	c.mu.Lock()
	if c.mu.known == nil {
		c.mu.known = make(map[block.PGIndex]block.MembershipEpoch)
	}
	for _, m := range groups {
		c.mu.known[m.PG] = max(c.mu.known[m.PG], m.Membership)
	}
	c.mu.Unlock()
	select {
	case c.ready <- struct{}{}:
	default:
	}
}

// urgeLocked has a change carried on at once when something new can be proved,
// rather than when the next renewal tells of it.
func (g *group) urgeLocked() {
	if c := g.mu.machine.Change(); c.Caught || c.MayFinish {
		g.v.changes.note([]metadata.PGMembership{{PG: g.index, Membership: g.roster.Load().cfg.Membership}})
	}
}

// run carries changes on, one group after the other.
func (c *changes) run() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.ready:
		}
		c.mu.Lock()
		groups := c.mu.known
		c.mu.known = nil
		c.mu.Unlock()
		for index, membership := range groups {
			if err := c.carryOn(metadata.PGMembership{PG: index, Membership: membership}); err != nil && c.ctx.Err() == nil {
				c.log.Warn("a change of a group's segments does not go on, trying again", "pg", uint32(index), "err", err)
			}
		}
	}
}

// carryOn takes the next steps of one group's change.
func (c *changes) carryOn(known metadata.PGMembership) error {
	g := c.group(known.PG)
	if g == nil || c.ended() != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, placeTimeout)
	defer cancel()
	if known.Membership > g.roster.Load().cfg.Membership {
		cfg, err := c.cfg.Metadata.PG(ctx, c.info.ID.String(), c.epoch, g.index)
		if err := c.adopt(g, cfg, err); err != nil {
			return err
		}
	}
	if change := g.change(); change.Caught {
		cfg, err := c.cfg.Metadata.MarkHydrated(ctx, g.changeRef())
		if err := c.adopt(g, cfg, err); err != nil {
			return err
		}
		c.log.Info("who joins the group is hydrated", "pg", uint32(g.index), "from", change.Point)
	}
	if g.change().MayFinish {
		cfg, err := c.cfg.Metadata.FinishChange(ctx, g.changeRef())
		return c.adopt(g, cfg, err)
	}
	return nil
}

// adopt goes on with a configuration that the metadata service gave, or has
// the volume end if it is another's now (R3).
func (c *changes) adopt(g *group, cfg metadata.PGConfig, err error) error {
	switch {
	case errors.Is(err, block.Fenced):
		c.end(block.Wrap(block.Fenced, err, "volume %s", c.info.Name))
		return nil
	case errors.Is(err, block.Stale), errors.Is(err, block.NotFound):
		return nil // it was decided otherwise meanwhile; the next renewal tells
	case err != nil:
		return err
	}
	var b outbox
	defer b.run()
	return g.reconfigure(&b, cfg)
}

// reread reads the configuration anew, because a segment knows a newer one
// (R27).
func (c *changes) reread(g *group) {
	c.note([]metadata.PGMembership{{PG: g.index, Membership: g.roster.Load().cfg.Membership + 1}})
}

// change tells how far the group's change has come.
func (g *group) change() pg.Change {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.gone {
		return pg.Change{}
	}
	return g.mu.machine.Change()
}

func (g *group) changeRef() metadata.ChangeRef {
	return metadata.ChangeRef{Volume: g.v.info.ID, Epoch: g.v.epoch, PG: g.index, Membership: g.roster.Load().cfg.Membership}
}
