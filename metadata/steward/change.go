package steward

import (
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/metadata"
)

// judgeChanges counts the changes under way by the nodes that work for them, and takes those back
// that lead nowhere.
func (r *round) judgeChanges() {
	for i := range r.volumes {
		r.w.pause()
		v := &r.volumes[i]
		changing := r.agreed.Of(v.ID).ChangingGroups()
		r.changing[v.ID] = len(changing)
		if own := slices.ContainsFunc(changing, func(pg metadata.PGConfig) bool { return pg.Own }); v.Idle && own {
			r.wantKeeper(v)
		} else if v.Idle && len(changing) > 0 {
			r.plan.Waiting = append(r.plan.Waiting, v.ID)
		}
		for k := range changing {
			pg := &changing[k]
			joining, replaces := pg.Joining()
			if r.plan.Orders() < ordersMost && (replaces && r.vain(v, pg, joining.Node) || r.goneAgain(v, pg) || r.backAgain(v, pg)) {
				r.plan.Cancel = append(r.plan.Cancel, Cancel{v.Volume, *pg})
				continue
			}
			if pg.Restoring() {
				r.returns(pg)
			}
			if replaces {
				if pg.Moves {
					r.moving++
				}
				leaving, _ := pg.Leaving()
				r.works(pg, leaving.Node, joining.Node)
			}
		}
	}
}

// wantKeeper notes that somebody has to open a volume.
func (r *round) wantKeeper(v *Volume) {
	if !r.wanted[v.ID] {
		r.wanted[v.ID] = true
		r.plan.Idle = append(r.plan.Idle, v.ID)
	}
}

// vain reports whether a change that the service has begun by itself is to be taken back. A person's
// never is.
func (r *round) vain(v *Volume, pg *metadata.PGConfig, to block.NodeID) bool {
	leaving, _ := pg.Leaving() // there is one, for there is one that joins
	from, target := r.byID[leaving.Node], r.byID[to]
	if !pg.Own || from == nil || target == nil {
		return false
	}
	if m := r.w.of(to); m.trouble && (target.GivenUp || r.now-m.since >= r.w.times().Patience) {
		return true // another one takes it (H13)
	}
	if pg.Moves || r.lost(from) || r.moves(from) || r.w.of(from.ID).trouble {
		return false
	}
	// It is back (H9): of the copy and its successor the one that is complete first stays.
	at := slices.IndexFunc(pg.Segments, func(s metadata.Segment) bool { return s.ID == leaving.ID })
	lacking, known := v.lacks(pg)
	joining, _ := pg.Joining()
	return known && lacking&(1<<at) == 0 && !joining.Hydrated && !mutant.On(mutant.ReturnUnnoticed)
}
