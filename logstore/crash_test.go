package logstore

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/invariant"
)

var (
	crashSeed    = flag.Uint64("crash.seed", 0, "run only this seed of the crash tests")
	crashFirst   = flag.Uint64("crash.first", 0, "TestCrashRandom, TestCrashEncrypted and TestCrashPaged run from this seed on; 0: from a random one in a long run")
	crashCount   = flag.Int64("crash.n", 0, "crashes of TestCrashRandom; 0: as many as -crash.time allows")
	crashTime    = flag.Duration("crash.time", 2*time.Second, "how long each of the crash tests goes on")
	crashSubsets = flag.Int("crash.subsets", 1000, "cuts tried at each change of the disk by TestCrashEverySubset")
)

const crashOps = 30 // the length of a script

var (
	// thorough is the plan for running a few scripts, and fleeting for running many.
	thorough = crashPlan{again: 16, rot: 16, bare: 4}
	fleeting = crashPlan{subsets: 3, again: 2, rot: 4, bare: 3}
)

// TestCrashEverySubset cuts the power at each change to the disk, with every subset of the unsynced
// changes, or 1,000 subsets if there are more. Everything acknowledged must be present, and nothing
// else may appear. A torn tail must not be mistaken for damage, nor damage for a torn tail. The
// store then continues, and is cut again.
func TestCrashEverySubset(t *testing.T) {
	plan := thorough
	plan.subsets = *crashSubsets
	crashScripts(t, 1, 0, plan)
}

// TestCrashRandom is like TestCrashEverySubset, with three cuts per change and many scripts. A
// short run starts at seed 1, and a long run at a random seed.
func TestCrashRandom(t *testing.T) { crashScripts(t, firstSeed(), *crashCount, fleeting) }

// firstSeed returns the seed at which the crash tests start.
func firstSeed() uint64 {
	if *crashFirst == 0 && (*crashCount > 0 || *crashTime >= 30*time.Second) {
		return rand.Uint64N(1 << 32)
	}
	return max(1, *crashFirst)
}

// TestCrashEncrypted is TestCrashRandom on a disk with both encrypted and unencrypted segments.
func TestCrashEncrypted(t *testing.T) {
	plan := fleeting
	plan.encrypted = true
	crashScripts(t, firstSeed(), *crashCount, plan)
}

// TestCrashPaged is TestCrashRandom with an index that does not fit in memory.
func TestCrashPaged(t *testing.T) {
	plan := fleeting
	plan.paged = true
	crashScripts(t, firstSeed(), *crashCount, plan)
}

// TestCrashSeedsThatFailed reruns scripts that once exposed a bug. They reproduce it only as long
// as the script generator is unchanged. The tests named here reproduce each bug directly.
func TestCrashSeedsThatFailed(t *testing.T) {
	t.Parallel()
	for name, seed := range map[string]uint64{
		"annulled branch counted as complete, TestT14AnnulledBranchIsNoProof": 25,
		"dropped segment came back, TestT13LostDropDoesNotBringASegmentBack":  35,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			plan := fleeting
			plan.total, plan.over = new(atomic.Int64), func() bool { return false }
			(&crasher{t: t, seed: seed, plan: plan}).run(crashOps)
		})
	}
}

// crashScripts runs scripts starting at seed from, two at a time, until there have been n crashes.
// If n is 0, it runs for -crash.time.
func crashScripts(t *testing.T, from uint64, n int64, plan crashPlan) {
	var crashes, scripts atomic.Int64
	start, limit := time.Now(), *crashTime
	if invariant.Enabled {
		limit /= 2 // the race detector makes it twelve times slower
	}
	plan.total = &crashes
	plan.over = func() bool {
		if n > 0 {
			return crashes.Load() >= n
		}
		return time.Since(start) >= limit
	}
	if *crashSeed != 0 {
		plan.over = func() bool { return false }
		(&crasher{t: t, seed: *crashSeed, plan: plan}).run(crashOps)
		t.Logf("seed %d: %d crashes", *crashSeed, crashes.Load())
		return
	}
	var wg sync.WaitGroup
	for range min(2, runtime.GOMAXPROCS(0)) {
		wg.Go(func() {
			for !t.Failed() && !plan.over() {
				seed := from + uint64(scripts.Add(1)) - 1
				t.Run(fmt.Sprint(seed), func(t *testing.T) {
					(&crasher{t: t, seed: seed, plan: plan}).run(crashOps)
				})
			}
		})
	}
	wg.Wait()
	t.Logf("%d crashes in %d scripts from seed %d on, %v", crashes.Load(), scripts.Load(), from, time.Since(start).Round(time.Millisecond))
}
