//go:build system

package torture

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/seeds"
)

var (
	frozenTime = flag.Duration("frozen.time", 0, "TestFrozenPhases runs all scenarios, and again with new seeds for this long; 0 runs a fixed sample")
	frozenBusy = flag.Bool("frozen.busy", false, "with -frozen.time: allow the times of a machine that runs other work, as the sample does")
)

// sample has a scenario for each oracle and for each kind of silent fault, and a burst. The first
// takes longest, because it waits for a one-minute timer. The others run concurrently with it.
var sample = []string{"gateway-without-metadata", "silent-minority", "new-addresses", "new-nodes-firewalled", "burst"}

// TestFrozenPhases checks clusters with the three oracles while faults persist (L1, L2, L4, L5, L6,
// L9, L10, L13, L14).
func TestFrozenPhases(t *testing.T) {
	binary := cluster.Build(t)
	if *frozenTime == 0 {
		const seed = 4 // no certificates and no encryption
		all := slices.DeleteFunc(scenarios(seed, 128*block.MiB), func(s scenario) bool { return !slices.Contains(sample, s.name) })
		if len(all) != len(sample) {
			t.Fatalf("found %d of the scenarios %v", len(all), sample)
		}
		runScenarios(t, binary, seed, busy, all)
		for _, named := range scenarios(seed, 0) {
			for _, failed := range seeds.Failed(t)[t.Name()+"/"+named.name] {
				runScenarios(t, binary, failed, busy, slices.DeleteFunc(scenarios(failed, 128*block.MiB), func(s scenario) bool { return s.name != named.name }))
			}
		}
		return
	}
	l, s := promised, cmp.Or(*seed, seeds.First(t, 1))
	if *frozenBusy {
		l = busy
	}
	for start, round := time.Now(), time.Duration(0); !t.Failed() && (round == 0 || time.Since(start)+round/2 < *frozenTime); s++ {
		began := time.Now()
		all := scenarios(s, block.GiB)
		// The burst is last, and runs alone: it needs the processors and the disk.
		runScenarios(t, binary, s, l, all[:len(all)-1])
		runScenarios(t, binary, s, l, all[len(all)-1:])
		round = time.Since(began)
	}
}

// runScenarios runs each scenario as a subtest. It runs four at a time, because they mostly wait.
func runScenarios(t *testing.T, binary string, seed uint64, l limits, all []scenario) {
	var running sync.WaitGroup
	slots := make(chan struct{}, 4)
	for _, s := range all {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(s.name, func(t *testing.T) {
				withConfig(t, binary, seed, func(cfg Config) error {
					if err := runScenario(t.Context(), cfg, l, s); err != nil {
						return fmt.Errorf("%w\nto repeat: go test -tags system ./integration/torture -v -timeout 0 -run 'TestFrozenPhases/%s' -frozen.time 1s -torture.seed %d", err, s.name, seed)
					}
					return nil
				})
			})
		})
	}
	running.Wait()
}

// withConfig calls run with a configuration whose directory is kept if run fails.
func withConfig(t *testing.T, binary string, seed uint64, run func(Config) error) {
	t.Helper()
	dir, err := os.MkdirTemp("", "sextant-frozen-") //nolint:usetesting // it is kept when the test fails
	if err != nil {
		t.Fatal(err)
	}
	say := func(format string, args ...any) {
		t.Log(time.Now().UTC().Format("15:04:05.000"), fmt.Sprintf(format, args...))
	}
	if err := run(Config{Seed: seed, Binary: binary, Dir: dir, TLS: seed&1 != 0, Encrypted: seed&2 != 0, Chained: seed&8 != 0, Say: say}); err != nil {
		t.Fatalf("%v\nlogs and data are in %s", err, dir)
	}
	if err := os.RemoveAll(dir); err != nil {
		t.Error(err)
	}
}
