package metadata

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sextantdisk/sextant/internal/release"
)

// maxVersion limits the program version that a daemon reports, in bytes.
const maxVersion = 64

// cleanVersion makes a version fit to send and display. A bad one is no reason to refuse a report.
func cleanVersion(version string) string {
	return release.Number(printable(truncated(version, maxVersion)))
}

// AllGateways returns st.Gateways, followed by the gateways that serve a client but are too old to
// send reports. Only the IDs of those are known.
func AllGateways(st *Status) []Gateway {
	all, listed := slices.Clone(st.Gateways), make(map[GatewayID]bool)
	for _, g := range all {
		listed[g.ID] = true
	}
	for i := range st.Volumes {
		if v := &st.Volumes[i].Volume; v.Connected.Any() && !listed[v.Gateway] {
			all, listed[v.Gateway] = append(all, Gateway{ID: v.Gateway, Silent: v.LeaseAge}), true
		}
	}
	return all
}

// VersionCount is the number of running daemons with one program version.
type VersionCount struct {
	Version string // empty for the releases that report none
	Daemons int
}

// Versions counts the members, nodes and gateways that are up, by version (H37).
func Versions(st *Status) []VersionCount {
	counts := make(map[string]int)
	for _, m := range st.Members {
		if !m.Condition.Away {
			counts[m.Condition.Version]++
		}
	}
	for i := range st.Nodes {
		if n := &st.Nodes[i]; n.Up {
			counts[n.Version]++
		}
	}
	for i, g := range AllGateways(st) {
		// A listed gateway without a version has yet to report to a new leader.
		if listed := i < len(st.Gateways); !listed || !g.Down && g.Version != "" {
			counts[g.Version]++
		}
	}
	var all []VersionCount
	for _, version := range slices.Backward(slices.Sorted(maps.Keys(counts))) {
		all = append(all, VersionCount{version, counts[version]})
	}
	return all
}

// UpgradeText describes an upgrade in progress, or returns "" if all daemons run the same version.
func UpgradeText(st *Status) string {
	versions := Versions(st)
	if len(versions) < 2 {
		return ""
	}
	var parts []string
	total := 0
	for _, v := range versions {
		verb := "run"
		if v.Daemons == 1 {
			verb = "runs"
		}
		if v.Version == "" {
			v.Version = "an older release"
		}
		parts, total = append(parts, fmt.Sprintf("%d %s %s", v.Daemons, verb, v.Version)), total+v.Daemons
	}
	return fmt.Sprintf("Upgrade in progress: of %d daemons, %s.", total, strings.Join(parts, ", "))
}
