package volume

import (
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/volume/quorum"
)

// pingCopies pings the copies of one open group if the volume has clients. It is called when the
// lease cannot be renewed: the daemons then report that this gateway still serves (L13).
// Groups take turns, so that no particular daemons have to be reachable.
func (v *Volume) pingCopies(turn int) {
	if len(v.here()) == 0 {
		return
	}
	var open []*group
	v.eachGroup(func(g *group) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.mu.machine.Phase() == pg.Open {
			open = append(open, g)
		}
	})
	if len(open) == 0 {
		return
	}
	g := open[turn%len(open)]
	var b outbox
	for m, l := range g.roster.Load().links {
		if l != nil {
			g.hear(&b, l, pg.Input{Kind: pg.Ping, Member: quorum.Member(m)})
		}
	}
	b.run()
}
