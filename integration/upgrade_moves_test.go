//go:build system

package integration

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/release"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// TestR39UpgradeWhileCopiesMove upgrades from the last release under verified load. Each daemon is
// restarted just after every group of a volume with three copies has begun to move one. The last
// moves begin under the released gateway, and finish under this build's.
func TestR39UpgradeWhileCopiesMove(t *testing.T) {
	t.Parallel()
	program := filepath.Join(t.TempDir(), "sextant")
	install(t, buildCommit(t, release.Last().Commit), program)
	c := cluster.Start(t, cluster.Options{Binary: program, Metadata: 1, Gateways: 2})
	mustAdmin(t, c, "volume", "create", "v", "--size", "32MiB", "--pg-size", "16MiB", "--copies", "3")
	tester, err := stamp.New(stamp.Config{URI: c.URI(0, "v"), Writer: 1, Seed: 1, Blocks: 8192, MaxBlocks: 2, Pace: restartRate})
	testutil.Must(t, err)
	stop := load(t.Context(), tester)
	runFor(t, tester, 300)
	install(t, cluster.Build(t), program)
	for round, d := range slices.Concat(c.Metadata, c.Segments, c.Gateways) {
		sources := map[int]string{}
		for index, nodes := range nodesByGroup(t, c) {
			sources[index] = nodes[(round+index)%len(nodes)]
			mustAdmin(t, c, "pg", "replace", "v", strconv.Itoa(index), "--segment", sources[index])
		}
		gateway := slices.Index(c.Gateways, d)
		if gateway >= 0 {
			testutil.Must(t, stop())
		}
		testutil.Must(t, d.Stop())
		if gateway >= 0 {
			tester.SetURI(c.URI(1-gateway, "v"))
			stop = load(t.Context(), tester)
		}
		testutil.Must(t, d.Start(t.Context()))
		await(t, time.Minute, "moved and healthy after "+d.Name(), func() bool {
			if s, err := askStatus(t.Context(), c); err != nil || !s.Healthy {
				return false
			}
			for index, nodes := range nodesByGroup(t, c) {
				if slices.Contains(nodes, sources[index]) {
					return false
				}
			}
			return true
		})
		runFor(t, tester, 100)
	}
	testutil.Must(t, stop())
	wantServed(t, tester)
}

// nodesByGroup returns the nodes that have a copy of each group of volume v.
func nodesByGroup(t *testing.T, c *cluster.Cluster) map[int][]string {
	t.Helper()
	var groups []struct {
		Index    int
		Segments []struct{ Node string }
	}
	if err := json.Unmarshal(mustAdmin(t, c, "pg", "list", "v", "--output", "json"), &groups); err != nil || len(groups) == 0 {
		t.Fatalf("%d groups are listed: %v", len(groups), err)
	}
	nodes := map[int][]string{}
	for _, g := range groups {
		for _, s := range g.Segments {
			nodes[g.Index] = append(nodes[g.Index], s.Node)
		}
	}
	return nodes
}
