package sim

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/metadata"
)

// testChanges executes runs in which copies of a group of three are replaced constantly, during
// takeovers and crashes. It returns their totals.
func testChanges(t *testing.T, adjust func(*Faults)) (sum Stats) {
	t.Helper()
	for seed := range uint64(runsPerTest) {
		cl := newCluster(seed, false, func(f *Faults, rng *rand.Rand) {
			f.copies, f.Groups, f.Chaos = 3, 1, [faultKinds]faultRate{}
			f.Delay, f.Flush = min(f.Delay, 10*time.Millisecond), min(f.Flush, 10*time.Millisecond)
			f.Chaos[replaceCopy] = faultRate{between(rng, 300*time.Millisecond, time.Second), 0}
			f.Chaos[takeOver] = faultRate{between(rng, 500*time.Millisecond, 4*time.Second), 0}
			f.Chaos[crashNode] = faultRate{between(rng, time.Second, 4*time.Second), time.Second}
			adjust(f)
		})
		if err := cl.Run(); err != nil {
			t.Fatalf("seed %d: %v\n%v", seed, err, cl.faults)
		}
		sum.Add(cl.Count)
	}
	return sum
}

// TestR39HydratedCopyHasEverything kills old-set-after-sync-point and successor-ignores-hydrated.
func TestR39HydratedCopyHasEverything(t *testing.T) {
	sum := testChanges(t, func(f *Faults) { f.Chaos[stallConn] = faultRate{100 * time.Millisecond, 300 * time.Millisecond} })
	if sum.Hydrations < runsPerTest {
		t.Errorf("in %d runs, only %d copies were built", runsPerTest, sum.Hydrations)
	}
}

// TestD15MetadataLostAfterAChange kills recovered-change-opens-on-quorum.
func TestD15MetadataLostAfterAChange(t *testing.T) {
	if sum := testChanges(t, func(f *Faults) { f.losesMetadata = true }); sum.Past < runsPerTest/2 {
		t.Errorf("in %d runs, the metadata was lost only %d times", runsPerTest, sum.Past)
	}
}

// TestThreeCopyScenarios runs each of those scenarios twice.
func TestThreeCopyScenarios(t *testing.T) {
	for i := range uint64(2 * len(threeCopyScenarios)) {
		if cl, err := frozenRuns.runSeed(4*(i+1), 3); err != nil {
			t.Errorf("%v\n%v\nrepeat: %s", err, cl, frozenRuns.repeatCommand(cl))
		}
	}
}

// TestH41GroupsReachFullStrength forces recoveries and grows volumes at random. It kills
// trust-stays-reduced.
func TestH41GroupsReachFullStrength(t *testing.T) {
	r := &runner{kinds: []runKind{autoRepairRuns}, copies: 3, first: 1, runs: 30}
	if r.run(t); r.totals[0].GivenUp < r.runs/3 || r.totals[0].Restored < r.runs {
		t.Errorf("only %d recoveries were forced, and %d changes added copies", r.totals[0].GivenUp, r.totals[0].Restored)
	}
}

// TestH42TwoOriginalsFailDuringGrowth leaves groups with four of six copies, but without a sync
// point. They must keep their new copies, and recover when the nodes return.
func TestH42TwoOriginalsFailDuringGrowth(t *testing.T) {
	cl := frozenRuns.newCluster(12, 3, false)
	cl.frozen.scenario.run = func(f *frozenRun) {
		f.beginStalledGrowth()
		groups := cl.meta.groups()
		cfg := groups[slices.IndexFunc(groups, func(cfg metadata.PGConfig) bool { return cfg.Growing })]
		cut := f.isolate(cl.nodesOf(cfg, cfg.Sets[0][:2]))
		if f.writable(int(cfg.Index), f.reachable) {
			t.Error("the oracle expects writes from one of three original copies")
		}
		f.advance(grace + 2*progressWithin)
		if now, _ := cl.meta.config(int(cfg.Index)); now.Membership != cfg.Membership {
			t.Errorf("the change ended without the original copies: %+v", now)
		}
		f.leavesStall = false
		f.end(cut)
		f.expectService("the original copies returned")
	}
	if err := cl.Run(); err != nil {
		t.Errorf("%v\n%v", err, cl)
	}
}
