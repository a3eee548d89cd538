package sim

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/seeds"
)

var (
	seedFlag  = flag.Uint64("sim.seed", 0, "run only this seed, and print the end of its trace")
	linesFlag = flag.Int("sim.lines", 150, "number of trace lines that -sim.seed prints")
	timeFlag  = flag.Duration("sim.time", 0, "run seeds for this long, instead of -sim.n")
	runsFlag  = flag.Int("sim.n", 100, "number of seeds to run")
	firstFlag = flag.Uint64("sim.first", 0, "first seed; 0 means SEXTANT_SEED, or else 1")
	cpusFlag  = flag.Int("sim.cpus", 1, "number of runs to execute in parallel")

	copiesFlag = flag.Int("sim.copies", 0, "copies of the volume: 3 or 6; 0 lets each seed draw")
	repairFlag = flag.String("sim.repair", manualRuns.name,
		"kind of run: hand (an operator replaces lost copies), steward (automatic repair does), "+
			"both (one of each per seed), zones (steward, with five zones), frozen (faults do not end), chained (frozen, with chained writes), or all")
)

// allRunKinds ends with the frozen kinds, which TestProtocol runs separately.
var allRunKinds = []runKind{manualRuns, autoRepairRuns, spareZoneRuns, frozenRuns, chainedRuns}

// TestProtocol runs consecutive seeds and prints the command that repeats a failure.
func TestProtocol(t *testing.T) {
	kinds, ok := map[string][]runKind{
		manualRuns.name: {manualRuns}, autoRepairRuns.name: {autoRepairRuns}, frozenRuns.name: {frozenRuns}, chainedRuns.name: {chainedRuns},
		"both": {manualRuns, autoRepairRuns}, spareZoneRuns.name: {spareZoneRuns},
		"all": allRunKinds,
	}[*repairFlag]
	runs := *runsFlag
	if *timeFlag > 0 {
		runs = 0
	}
	switch {
	case !ok:
		t.Fatalf("-sim.repair must be hand, steward, both, zones, frozen, chained or all, not %q", *repairFlag)
	case *copiesFlag != 0 && *copiesFlag != 3 && *copiesFlag != 6:
		t.Fatalf("-sim.copies must be 0, 3 or 6, not %d", *copiesFlag)
	case *seedFlag != 0:
		for _, f := range kinds {
			printTrace(t, f, *seedFlag)
		}
	case *repairFlag == "all": // frozen runs get half of the time
		(&runner{kinds: kinds[:3], runs: runs, deadline: time.Now().Add(*timeFlag / 2)}).run(t)
		(&runner{kinds: kinds[3:], runs: (runs + frozenCost - 1) / frozenCost, deadline: time.Now().Add(*timeFlag / 2)}).run(t)
	default:
		(&runner{kinds: kinds, runs: runs, deadline: time.Now().Add(*timeFlag)}).run(t)
	}
}

// printTrace reruns a seed, and prints the end of its trace.
func printTrace(t *testing.T, f runKind, seed uint64) {
	cl := f.newCluster(seed, *copiesFlag, true)
	err := cl.Run()
	fmt.Println(cl)
	for _, line := range cl.Trace(*linesFlag) {
		fmt.Println(line)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("no violation: %s", cl.Count)
}

// TestSeedsThatFailed reruns the seeds that once failed TestProtocol.
func TestSeedsThatFailed(t *testing.T) {
	for _, f := range allRunKinds {
		for name, copies := range map[string]int{f.name: 6, f.name + "3": 3} {
			for _, seed := range seeds.Failed(t)["TestProtocol/"+name] {
				t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
					if cl, err := f.runSeed(seed, copies); err != nil {
						t.Errorf("%v\nrepeat: %s", err, f.repeatCommand(cl))
					}
				})
			}
		}
	}
}

// TestRunIsDeterministic checks that a run depends only on its seed.
func TestRunIsDeterministic(t *testing.T) {
	for seed := uint64(1); seed < 4; seed++ {
		a, b := New(seed, false), New(seed, true)
		if errA, errB := a.Run(), b.Run(); a.Count != b.Count || a.now != b.now || (errA == nil) != (errB == nil) {
			t.Errorf("two runs of seed %d differ:\n%s\n%s", seed, a.Count, b.Count)
		}
	}
}

// TestAutoRepairRuns makes nodes fail permanently, or go down and return, singly and together. Only
// automatic repair replaces copies. At the end, no group may have a copy on a lost disk.
func TestAutoRepairRuns(t *testing.T) {
	r := &runner{kinds: []runKind{autoRepairRuns}, runs: 100}
	r.run(t)
}

func TestH60SpareZoneRuns(t *testing.T) {
	(&runner{kinds: []runKind{spareZoneRuns}, runs: 20}).run(t)
}
