package page

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// heatMap is a heat map of a volume's groups, which the page's script draws.
type heatMap struct {
	Runs  string // runs of a state digit and a group count in hex, such as "5400,3,"
	Label string // text alternative for screen readers
}

// groupLabels and groupSeverities describe each metadata.GroupState. A state that needs no attention
// has no severity.
var (
	groupLabels     = [...]string{"unknown", "empty", "writes wait", "no failure tolerated", "degraded", "complete"}
	groupSeverities = [...]severity{unknown, "", critical, warning, working, ""}
)

// heatMapOf returns the heat map of a volume. It is empty if the groups' states are unknown.
func (k *view) heatMapOf(v *metadata.Volume) heatMap {
	m := k.Maps[v.ID]
	if len(m) == 0 || v.PGs == 0 {
		return heatMap{}
	}
	var runs strings.Builder
	for _, r := range m {
		s := r.State
		if k.stale() && s == metadata.GroupWhole {
			s = metadata.GroupUnknown
		}
		if runs.WriteByte('0' + byte(s)); r.Groups > 1 {
			fmt.Fprintf(&runs, "%x", r.Groups)
		}
		runs.WriteByte(',')
	}
	var label []string
	for s := metadata.GroupWhole; ; s-- {
		if n := m.Count(s); n > 0 {
			label = append(label, number(n)+" "+groupLabels[s])
		}
		if s == metadata.GroupUnknown {
			break
		}
	}
	return heatMap{Runs: runs.String(), Label: v.Name + ", groups: " + strings.Join(label, ", ")}
}

// groupRange is a range of adjacent groups that do not have all their copies.
type groupRange struct {
	First, Last int
	Severity    severity
	Label       string
}

// degradedRanges returns the ranges of a map that are degraded or unknown.
func degradedRanges(m metadata.VolumeMap) (all []groupRange) {
	at := 0
	for _, r := range m {
		if s := groupSeverities[r.State]; s != "" {
			all = append(all, groupRange{First: at, Last: at + r.Groups - 1, Severity: s, Label: groupLabels[r.State]})
		}
		at += r.Groups
	}
	return all
}

type groupsInState struct {
	Severity severity
	Label    string
	Groups   string // such as "7, 12 to 19"
}

// groupByState groups ranges by state, worst first.
func groupByState(all []groupRange) (parts []groupsInState) {
	for _, s := range all {
		at := slices.IndexFunc(parts, func(w groupsInState) bool { return w.Label == s.Label })
		if at < 0 {
			at = len(parts)
			parts = append(parts, groupsInState{Severity: s.Severity, Label: s.Label})
		} else {
			parts[at].Groups += ", "
		}
		parts[at].Groups += number(s.First)
		if s.Last > s.First {
			parts[at].Groups += " to " + number(s.Last)
		}
	}
	slices.SortStableFunc(parts, func(a, b groupsInState) int { return severityRank[b.Severity] - severityRank[a.Severity] })
	return parts
}

// Mapped returns the volumes whose heat maps appear on the page at path.
func Mapped(known *Known, path string) (all []block.VolumeID) {
	k := newView(known)
	if name, found := strings.CutPrefix(path, "/volumes/"); found {
		if i, exists := k.volumes[name]; exists && k.Status.Volumes[i].Volume.PGs > 0 {
			all = append(all, k.Status.Volumes[i].Volume.ID)
		}
	}
	if path != "/" {
		return all
	}
	for i, v := range k.ranked() {
		if i < overviewVolumes && v.PGs > 0 {
			all = append(all, v.ID)
		}
	}
	return all
}
