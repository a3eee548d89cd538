package admin

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/metadata"
)

// TestD3TrustOnlyTheBestCopyInNeed checks that no copy is declared complete if a possibly complete
// copy is only down, if the group can be opened anyway, or if another copy has more data.
func TestD3TrustOnlyTheBestCopyInNeed(t *testing.T) {
	copyOf := func(node string, here, damaged bool, scl block.LSN) wireclient.Copy {
		return wireclient.Copy{Peer: wireclient.Peer{Node: block.NodeID(node)}, Here: here, Damaged: damaged, SCL: scl}
	}
	a, b := copyOf("a", true, true, 5), copyOf("b", true, true, 4)
	best := copyOf("a", true, false, 5)
	down, whole := copyOf("c", false, false, 0), copyOf("c", true, false, 3)
	gone := wireclient.Copy{Peer: wireclient.Peer{Node: "d"}}
	for _, c := range []struct {
		why    string
		copies []wireclient.Copy
		name   string
		lost   []string
		want   block.Kind

		reached block.LSN
		givenUp int
	}{
		{"the best", []wireclient.Copy{a, b, whole}, "a", nil, block.Unknown, 0, 0},
		{"another has more", []wireclient.Copy{a, b, whole}, "b", nil, block.Held, 0, 0},
		{"one is only down", []wireclient.Copy{a, b, down}, "a", []string{""}, block.Unavailable, 0, 0},
		{"one is lost", []wireclient.Copy{a, b, down}, "a", []string{"c"}, block.Unknown, 0, 1},
		{"two are complete", []wireclient.Copy{a, whole, whole}, "a", nil, block.Held, 0, 0},
		{"too few are left", []wireclient.Copy{a, down, gone}, "a", []string{"c", "d"}, block.Unknown, 0, 2},
		{"too few are left, one of them only down", []wireclient.Copy{a, down, gone}, "a", []string{"c"}, block.Unavailable, 0, 0},
		{"none is left", []wireclient.Copy{down, gone}, "c", []string{"c", "d"}, block.Unavailable, 0, 0},
		{"no such copy", []wireclient.Copy{a, b, whole}, "d", nil, block.NotFound, 0, 0},
		{"all are complete, and stand where the group was", []wireclient.Copy{best, whole, down}, "a", []string{"c"}, block.Held, 5, 0},
		{"all are complete, and the group was further", []wireclient.Copy{best, whole, down}, "a", []string{"c"}, block.Unknown, 6, 1},
		{"all are complete, and the rest is only down", []wireclient.Copy{best, whole, down}, "a", nil, block.Unavailable, 6, 0},
	} {
		p := groupOf(c.copies)
		p.Reached = c.reached
		tr := ForcedRecovery{Lost: c.lost, Cluster: metadata.ClusterInfo{Level: metadata.Level},
			Volume: metadata.Volume{Quorum: metadata.Quorum{Copies: 3, Write: 2, Read: 2}}}
		d, err := tr.Plan(p, c.copies, c.name)
		if block.KindOf(err) != c.want || err == nil && (c.copies[d.Best].Node != "a" || len(d.Lost) != c.givenUp) {
			t.Errorf("%s: %v, %v", c.why, d, err)
		}
	}
}

// groupOf returns a group made of copies, which all are in the quorum set.
func groupOf(copies []wireclient.Copy) *metadata.PGConfig {
	p := &metadata.PGConfig{Sets: [][]int{nil}}
	for i, c := range copies {
		p.Segments = append(p.Segments, metadata.Segment{Node: c.Node})
		p.Sets[0] = append(p.Sets[0], i)
	}
	return p
}

func TestTrustWaitsOneLeaseIfItClosedVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, c := range map[string]struct {
			plan metadata.TrustPlan
			want time.Duration
		}{
			"stale copies": {},
			"lost copies":  {metadata.TrustPlan{Lost: []int{0}}, metadata.LeaseFor},
			"new voters":   {metadata.TrustPlan{Voters: []int{0}}, metadata.LeaseFor},
		} {
			var sum TrustSummary
			sum.Add(&metadata.PGConfig{}, c.plan)
			sum.Add(&metadata.PGConfig{}, metadata.TrustPlan{})
			start := time.Now()
			AwaitClosed(t.Context(), TrustSummary{}, sum, sum)
			if got := time.Since(start); got != c.want {
				t.Errorf("%s: waited for %v, want %v", name, got, c.want)
			}
		}
	})
}
