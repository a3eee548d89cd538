package advice

import (
	"fmt"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/setting"
	"github.com/sextantdisk/sextant/metadata/state"
)

// What becomes of the copies on a node that is in trouble, or is to be emptied.

// repairOf is what the metadata service has found out about a node, or nil.
func repairOf(st metadata.Status, id block.NodeID) *metadata.Repair {
	i := slices.IndexFunc(st.Repairs, func(r metadata.Repair) bool { return r.Node == id })
	if i < 0 {
		return nil
	}
	return &st.Repairs[i]
}

// goes says how far copies are that leave a node.
func goes(r *metadata.Repair) string {
	return fmt.Sprintf("%s left, %d on their way", block.Counted(r.Copies, "copy"), r.Moving)
}

// givenUp tells of a node whose copies are made anew elsewhere.
func givenUp(st metadata.Status, n metadata.Node) metadata.Problem {
	p := metadata.Problem{Subject: "node " + string(n.ID), What: "is given up, and its copies are on other nodes", Do: "sextant node remove " + string(n.ID) + "; if it comes back, it is empty, and goes on"}
	if n.Copies() == 0 {
		return p
	}
	p.What, p.Do = "is given up: its copies are made anew on other nodes", "nothing; if it comes back, it takes part again; if it was a mistake: sextant node activate "+string(n.ID)
	if r := repairOf(st, n.ID); r != nil && !r.Kept { // else it was found out before a person gave the node up
		p.What += ", " + goes(r)
		if r.Why != "" {
			p.Do = r.Why
		}
	}
	return p
}

// lossAdvice is for a node that is down, and may be lost for good: what happens by itself, or why
// not, and what a person can do.
func lossAdvice(st metadata.Status, n metadata.Node) string {
	lost := "; if it is lost for good: " + replaceNodes(st, n.ID)
	if st.Needed[n.ID] {
		lost = ""
	}
	r, off := repairOf(st, n.ID), ""
	if st.Settings.Of(setting.RepairAfter) == 0 {
		off = "; nothing is copied without a person, for the setting repair-after is off"
	}
	switch why := keep(st, n); {
	case r != nil && r.Kept && r.Why != "" && off == "":
		return "; its copies are not made anew: " + r.Why + lost
	case r != nil && r.Kept && r.In > 0:
		return fmt.Sprintf("; else its copies are made anew on other nodes in %v%s", r.In.Round(time.Second), planned(st, n))
	case n.Silent < st.Settings.Time(setting.LostAfter):
		return off
	case why != "":
		return "; " + why
	case st.Level < state.RepairLevel:
		return fmt.Sprintf("; if it is lost for good, replace its copies (sextant pg replace VOLUME GROUP --segment %s), then: sextant node remove %s", n.ID, n.ID)
	}
	return off + lost
}

// itself says when the copies of a failed disk are made anew without a person, or that they are.
func itself(st metadata.Status, n metadata.Node) string {
	switch r := repairOf(st, n.ID); {
	case n.GivenUp:
		return ", which has begun"
	case r != nil && r.Kept && r.In > 0 && r.Why == "":
		return fmt.Sprintf(", which begins by itself in %v", r.In.Round(time.Second))
	}
	return ""
}

// paused tells of a pause, so that nobody forgets one. It is planned, and nobody suffers from it while all nodes are there.
func paused(st metadata.Status) (all []metadata.Problem) {
	for _, p := range []struct {
		what, effect string
		left         time.Duration
	}{{"repair", "no lost copies are made anew", st.RepairPaused}, {"moves", "no copies leave nodes that are up", st.MovesPaused}} {
		if p.left > 0 {
			all = append(all, metadata.Problem{
				Subject: "pause", What: fmt.Sprintf("%s for about %v more", p.effect, max(p.left.Round(time.Minute), time.Minute)),
				Do: "nothing, or end it: sextant cluster pause " + p.what + " --end", Planned: true, Aside: true,
			})
		}
	}
	return all
}

// emptied tells of nodes that are being emptied. That is planned, and nobody suffers from it.
func emptied(st metadata.Status) (all []metadata.Problem) {
	for _, n := range st.Nodes {
		r := repairOf(st, n.ID)
		if n.State != metadata.NodeDraining || !n.Up || r == nil || r.Copies == 0 {
			continue
		}
		p := metadata.Problem{Subject: "node " + string(n.ID), What: "is being emptied: " + goes(r), Do: "nothing: that goes on by itself", Planned: true, Aside: true}
		if r.Why != "" {
			p.Do = r.Why
		}
		all = append(all, p)
	}
	return all
}
