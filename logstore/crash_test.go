package logstore

import (
	"cmp"
	"flag"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/sextantdisk/sextant/internal/seeds"
)

var (
	crashSeed    = flag.Uint64("crash.seed", 0, "run only this seed of the crash tests")
	crashFirst   = flag.Uint64("crash.first", 1, "the first seed of the crash tests, unless SEXTANT_SEED is set")
	crashCount   = flag.Int64("crash.n", 0, "crashes of each crash test; 0: a small sample")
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
	crashScripts(t, plan)
}

// TestCrashRandom is like TestCrashEverySubset, with three cuts per change and many scripts.
func TestCrashRandom(t *testing.T) { crashScripts(t, fleeting) }

// TestCrashEncrypted is TestCrashRandom on a disk with both encrypted and unencrypted segments.
func TestCrashEncrypted(t *testing.T) {
	plan := fleeting
	plan.encrypted = true
	crashScripts(t, plan)
}

// TestCrashPaged is TestCrashRandom with an index that does not fit in memory.
func TestCrashPaged(t *testing.T) {
	plan := fleeting
	plan.paged = true
	crashScripts(t, plan)
}

// TestCrashFormat5 is TestCrashRandom in log format 5, with blocks whose CRC32C does not reveal that
// they were never written.
func TestCrashFormat5(t *testing.T) {
	plan := fleeting
	plan.upgradeAt = func(uint64) int { return 0 }
	plan.colliding, plan.rot = true, 0 // rot may zero a page, which reads would not notice either
	crashScripts(t, plan)
}

// TestCrashUpgrade changes to log format 5 in the middle of a script, from format 3 or 4.
func TestCrashUpgrade(t *testing.T) {
	plan := fleeting
	plan.encrypted = true
	plan.upgradeAt = func(seed uint64) int { return int(seed * 7 % (crashOps * 2 / 3)) }
	crashScripts(t, plan)
}

// crashScripts runs the scripts that once failed the test, and then consecutive ones until there have
// been -crash.n crashes. Scripts run one at a time, so that every run tries the same crashes.
func crashScripts(t *testing.T, plan crashPlan) {
	t.Parallel()
	failed, sample := seeds.Failed(t)[t.Name()], int64(1500)
	if raceEnabled { // twelve times slower
		failed, sample = nil, 100
	}
	var crashes atomic.Int64
	plan.total, plan.over = &crashes, func() bool { return false }
	run := func(seed uint64) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { (&crasher{t: t, seed: seed, plan: plan}).run(crashOps) })
	}
	if *crashSeed != 0 {
		run(*crashSeed)
		return
	}
	for _, seed := range failed {
		run(seed)
	}
	crashes.Store(0)
	plan.over = func() bool { return crashes.Load() >= cmp.Or(*crashCount, sample) }
	first := seeds.First(t, *crashFirst)
	for seed := first; !t.Failed() && !plan.over(); seed++ {
		run(seed)
	}
	t.Logf("%d crashes from seed %d on", crashes.Load(), first)
}
