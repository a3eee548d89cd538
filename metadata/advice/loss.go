package advice

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/state"
)

// loss counts the groups of a volume with such quorums by what their losses
// mean.
type loss struct {
	of                                      metadata.Quorum
	readsFail, writesWait, noRoom, degraded int
}

// losses are those of a volume's open groups with all copies in force, then of those
// that go on without a zone (R29).
func losses(vs metadata.VolumeStatus) []loss {
	whole := vs.Volume.Quorum
	quorum := make(map[block.PGIndex]metadata.Quorum)
	for _, r := range vs.Reduced {
		quorum[r.PG] = whole.Of(r.Copies)
	}
	lost, behind, full := groupsByLoss(vs)
	all := []loss{{of: whole}}
	for pg, gone := range lost {
		if slices.Contains(vs.Unopened, pg) {
			continue // that is worse than what is lost
		}
		q, reduced := quorum[pg]
		if !reduced {
			q = whole
		}
		k := slices.IndexFunc(all, func(l loss) bool { return l.of == q })
		if k < 0 {
			k = len(all)
			all = append(all, loss{of: q})
		}
		all[k].count(gone, behind[pg], full[pg])
	}
	slices.SortFunc(all, func(a, b loss) int { return b.of.Copies - a.of.Copies })
	return all
}

// count takes in a group that has so many copies that are gone, behind and on
// full disks.
func (l *loss) count(gone, behind, full int) {
	spare := l.of.Copies - l.of.Write
	switch {
	case gone >= l.of.Copies:
		l.readsFail++
	case gone+behind > spare:
		l.writesWait++
	case gone+behind+full > spare:
		l.noRoom++
	default:
		l.degraded++
	}
}

// startThem is what to do about copies that cannot be reached. The nodes may be up, and not be reached all the same.
const startThem = "start the nodes that are down; if none is, the log of the volume's gateway says why it does not reach them"

func (l *loss) problems(st metadata.Status, vs metadata.VolumeStatus) []metadata.Problem {
	var all []metadata.Problem
	add := func(severe bool, what, do string) {
		all = append(all, metadata.Problem{Subject: "volume " + vs.Volume.Name, What: what, Do: do, Severe: severe})
	}
	if l.readsFail > 0 {
		add(true, fmt.Sprintf("no copy of %s can be reached: reads and writes wait", block.Counted(l.readsFail, "group")), startThem)
	}
	if l.writesWait > 0 {
		add(true, fmt.Sprintf("fewer than %d of %d copies of %s keep up: writes wait", l.of.Write, l.of.Copies, block.Counted(l.writesWait, "group")), unblock(st, vs))
	}
	if l.noRoom > 0 {
		add(true, fmt.Sprintf("fewer than %d of %d copies of %s have room on their disks: writes of data fail with ENOSPC, reads and trims work", l.of.Write, l.of.Copies, block.Counted(l.noRoom, "group")),
			"trim or delete data, or give the full nodes more --capacity; writes work again then")
	}
	if l.degraded > 0 {
		do := "nothing, if nodes are coming back: the copies catch up by themselves; for a node that is lost for good, see the advice for that node"
		if command := reduce(vs); command != "" {
			do += ". So that one more failure does not stop writes while the zone is away: " + command
		}
		add(false, fmt.Sprintf("%s with fewer than %d complete copies; reads and writes work", block.Counted(l.degraded, "group"), l.of.Copies), do)
	}
	return all
}

// reducedProblems tells of the groups that go on without a zone (R29), by zone, and what brings it back:
// the metadata service, if it has left the zone out by itself (H28), else nobody but a person.
func reducedProblems(st metadata.Status, vs metadata.VolumeStatus) []metadata.Problem {
	v := vs.Volume
	type kind struct {
		zone   block.Zone
		copies int
		own    bool
	}
	count := make(map[kind]int)
	for _, r := range vs.Reduced {
		count[kind{r.Zone, r.Copies, r.Own}]++
	}
	var all []metadata.Problem
	for k, n := range count {
		if v.Deleting {
			break
		}
		q := v.Quorum.Of(k.copies)
		without := "zone " + string(k.zone)
		if k.zone == "" { // copies of several zones were given up (R30), or are made anew elsewhere
			without = "copies that are lost for good"
		}
		if !k.own {
			without += ", until an operator restores all copies"
		}
		all = append(all, metadata.Problem{
			Subject: "volume " + v.Name,
			What:    fmt.Sprintf("%s without %s: %d of %d copies take each write", goOn(n), without, q.Write, q.Copies),
			Do:      restoreAdvice(st, vs, k.zone, k.own),
		})
	}
	slices.SortFunc(all, func(a, b metadata.Problem) int { return strings.Compare(a.What, b.What) })
	return all
}

// restoreAdvice is the next step towards using all copies again, for groups that go on without a zone. If own, the
// metadata service takes the last step itself (L10).
func restoreAdvice(st metadata.Status, vs metadata.VolumeStatus, zone block.Zone, own bool) string {
	r, restore := &vs.Remedies, "sextant pg restore "+vs.Volume.Name+" --all"
	then := "; this line then shows how to restore the groups"
	if own {
		then = "; they are taken back as soon as they are usable"
	}
	pending := slices.DeleteFunc(nodesOf(st, r.LeftOut), func(n metadata.Node) bool { return n.GivenUp })
	var ids []block.NodeID
	for _, n := range pending {
		ids = append(ids, n.ID)
	}
	zoneLost := zone != "" && !slices.ContainsFunc(st.Nodes, func(n metadata.Node) bool { return n.Zone == zone && n.Usable() })
	switch {
	case len(ids) > 0 && zoneLost:
		return "bring the zone back with its copies" + then + "; " + replaceZone(st, zone, ids)
	case len(ids) > 0:
		return fmt.Sprintf("bring back the copies on %s%s; if they are lost for good: %s", join(ids, ", "), then, replaceNodes(st, ids...))
	case len(r.LeftOut) > 0:
		return "wait until the copies of " + join(r.LeftOut, ", ") + " are on other nodes" + then
	case !r.Restore && r.Blocked+len(vs.Unopened) > 0:
		return "the copies are there again, but too few of the others are left to take them back: start the nodes that are down"
	case !r.Restore:
		return "wait some seconds: the volume is being opened, or the metadata service has a new leader"
	case !own:
		return restore + "; the copies are on usable nodes, and catch up then"
	case st.RepairPaused > 0:
		return "repair is paused; to take the copies back now: " + restore
	}
	return "nothing: copies are there again, and are taken back when they have room and have caught up"
}

// waitingChanges tells of changes that nobody carries out yet, for none has the volume open. They
// begin with the next client, or when a segment daemon opens it. Below state.RepairLevel none does, and nobody who
// upgrades the cluster waits for it.
func waitingChanges(vs metadata.VolumeStatus, level uint32) []metadata.Problem {
	v := vs.Volume
	if v.State != metadata.Closed || v.Deleting || vs.ChangesTotal == 0 {
		return nil
	}
	what, cancel := block.Counted(vs.ChangesTotal, "group")+" will get another copy", "sextant pg replace "+v.Name+" GROUP --cancel"
	if c := vs.Changes[0]; c.Zone != "" && c.Back {
		what, cancel = block.Counted(vs.ChangesTotal, "group")+" will take zone "+string(c.Zone)+" back", "sextant pg restore "+v.Name+" --all --cancel"
	} else if c.Zone != "" {
		what, cancel = block.Counted(vs.ChangesTotal, "group")+" will go on without zone "+string(c.Zone), "sextant pg restore "+v.Name+" --all"
	}
	if level < state.RepairLevel {
		return []metadata.Problem{{
			Subject: "volume " + v.Name, What: what + " as soon as a client connects, or when the upgrade of the cluster is over", Aside: true,
			Do: "go on with the upgrade, or withdraw it: " + cancel,
		}}
	}
	return []metadata.Problem{{
		Subject: "volume " + v.Name, What: what + " as soon as a client connects, or in half a minute",
		Do: "nothing, or withdraw it: " + cancel,
	}}
}

func goOn(n int) string {
	if n == 1 {
		return "1 group goes on"
	}
	return fmt.Sprintf("%d groups go on", n)
}

// groupsByLoss counts for each group the segments that cannot be reached,
// those that can but are behind and do not count for writes now, and those
// that are on full disks. Of a segment that is being replaced and its successor
// only the worse one counts: they are in one quorum set each.
func groupsByLoss(vs metadata.VolumeStatus) (lost, behind, full map[block.PGIndex]int) {
	lost, behind, full = make(map[block.PGIndex]int), make(map[block.PGIndex]int), make(map[block.PGIndex]int)
	joining := make(map[block.SegmentID]bool)
	for _, c := range vs.Changes {
		joining[c.Joining] = c.Zone == ""
	}
	for _, h := range withoutTwins(vs) {
		switch h.State {
		case metadata.Unreachable:
			lost[h.PG]++
		case metadata.Lagging, metadata.CatchingUp:
			behind[h.PG]++
			if !joining[h.Segment] { // else a copy that is well moves: nothing is missing meanwhile
				lost[h.PG] += 0 // the group is counted, at least as degraded
			}
		case metadata.Full:
			lost[h.PG] += 0
			full[h.PG]++
		}
	}
	return lost, behind, full
}

// withoutTwins is what is told of segments, without the better one of each that
// is being replaced and its successor.
func withoutTwins(vs metadata.VolumeStatus) []metadata.SegmentHealth {
	twin := make(map[block.SegmentID]block.SegmentID)
	for _, c := range vs.Changes {
		if c.Zone != "" {
			continue // a zone's copies have no successors
		}
		twin[c.Leaving], twin[c.Joining] = c.Joining, c.Leaving
	}
	told := make(map[block.SegmentID]metadata.SegmentState)
	for _, h := range vs.Unhealthy {
		told[h.Segment] = h.State
	}
	return slices.DeleteFunc(slices.Clone(vs.Unhealthy), func(h metadata.SegmentHealth) bool {
		other, replaced := twin[h.Segment]
		state, unwell := told[other]
		if !replaced || !unwell {
			return false
		}
		a, b := badness[h.State], badness[state]
		return a < b || a == b && bytes.Compare(h.Segment[:], other[:]) < 0
	})
}

// badness orders states by how much is missing.
var badness = map[metadata.SegmentState]int{metadata.Full: 1, metadata.Lagging: 2, metadata.CatchingUp: 2, metadata.Unreachable: 3}
