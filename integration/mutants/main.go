// Command mutants runs the tests once with each mutant enabled (see package mutant), and fails if a
// mutant survives. For each mutant it prints the test that killed it, the seed and the number of
// the crash or simulator run, and the time taken.
//
//	go run ./integration/mutants [-sample] [mutant ...]
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sextantdisk/sextant/internal/mutant"
)

// roundTimeout is the timeout of one round. A round that exceeds it is inconclusive.
const roundTimeout = 10 * time.Minute

var sampleOnly = flag.Bool("sample", false, "run only the fixed sample, and no baselines; make test must have passed")

func main() {
	flag.Parse()
	if err := run(flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

func run(only []string) error {
	dir, err := os.MkdirTemp("", "mutants-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	all := slices.DeleteFunc(trials(), func(t trial) bool {
		return len(only) > 0 && !slices.Contains(only, string(t.mutant)) ||
			*sampleOnly && !slices.Contains(sample, t.mutant)
	})
	if len(all) == 0 {
		return fmt.Errorf("no mutant matches %q", only)
	}
	built, err := build(dir, packages(all))
	if err != nil {
		return err
	}
	var survivors atomic.Int32
	// Daemon tests mostly wait, while the others are CPU-bound, so run the two groups in parallel.
	var busy, waiting []func() error
	add := func(pkg string, task func() error) {
		if slices.Contains(daemons, pkg) {
			waiting = append(waiting, task)
		} else {
			busy = append(busy, task)
		}
	}
	for pkg := range built {
		if !*sampleOnly {
			add(pkg, func() error { return checkBaseline(built[pkg], pkg) })
		}
	}
	for _, t := range all {
		add(t.rounds[0].pkg(), func() error {
			died, err := t.run(built)
			if !died {
				survivors.Add(1)
			}
			return err
		})
	}
	var both errgroup.Group
	both.Go(func() error { return runParallel(busy, runtime.GOMAXPROCS(0)) })
	both.Go(func() error { return runParallel(waiting, waitingAtOnce) })
	if err := both.Wait(); err != nil {
		return err
	}
	if n := survivors.Load(); n > 0 {
		return fmt.Errorf("%d mutants survived: no test fails when their rules are broken", n)
	}
	return nil
}

// waitingAtOnce is the number of daemon tests that run in parallel.
const waitingAtOnce = 6

// runParallel runs the tasks, at most atOnce at a time.
func runParallel(tasks []func() error, atOnce int) error {
	var g errgroup.Group
	g.SetLimit(atOnce)
	for _, t := range tasks {
		g.Go(t)
	}
	return g.Wait()
}

// checkBaseline checks that the package's tests pass with no mutant enabled.
func checkBaseline(binary, pkg string) error {
	baseline := round("./" + pkg)
	if i := slices.IndexFunc(baselines, func(r round) bool { return r.pkg() == pkg }); i >= 0 {
		baseline = baselines[i]
	}
	out, died, err := baseline.run(binary, "")
	if err != nil || died {
		return errors.Join(fmt.Errorf("the tests of %s fail without a mutant\n%s", pkg, out), err)
	}
	return nil
}

func packages(all []trial) (pkgs []string) {
	for _, t := range all {
		for _, r := range t.rounds {
			pkgs = append(pkgs, r.pkg())
		}
	}
	slices.Sort(pkgs)
	return slices.Compact(pkgs)
}

// build compiles the packages' tests with mutants built in, and returns the path of each package's
// binary.
func build(dir string, pkgs []string) (map[string]string, error) {
	args := []string{"test", "-c", "-vet=off", "-tags", "mutants,system", "-ldflags=-s -w", "-o", dir + "/"}
	built := map[string]string{}
	for _, pkg := range pkgs {
		args = append(args, "./"+pkg)
		built[pkg] = filepath.Join(dir, path.Base(pkg)+".test")
	}
	if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("building the tests: %w\n%s", err, out)
	}
	return built, nil
}

// run runs the mutant's rounds and prints the outcome.
func (t *trial) run(built map[string]string) (died bool, err error) {
	start := time.Now()
	for _, r := range t.rounds {
		out, died, err := r.run(built[r.pkg()], t.mutant)
		if err != nil {
			return false, fmt.Errorf("mutant %s: %w\n%s", t.mutant, err, out)
		}
		if died {
			fmt.Printf("%-30s died      %-5.1fs  %s\n", t.mutant, time.Since(start).Seconds(), killer(out))
			return true, nil
		}
	}
	fmt.Printf("%-30s SURVIVES  %-5.1fs\n", t.mutant, time.Since(start).Seconds())
	return false, nil
}

// run runs a test binary with mutant m enabled. An error means that the result is inconclusive.
func (r round) run(binary string, m mutant.Mutant) (out []byte, died bool, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), roundTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, append([]string{"-test.failfast"}, r.args()...)...)
	cmd.Dir = r.pkg()
	cmd.Env = append(os.Environ(), "SEXTANT_MUTANT="+string(m))
	out, err = cmd.CombinedOutput()
	var exit *exec.ExitError
	switch {
	case err == nil:
		return out, false, nil
	case ctx.Err() != nil:
		return out, false, fmt.Errorf("the tests took longer than %v", roundTimeout)
	case errors.As(err, &exit) && killed.Match(out):
		return out, true, nil
	}
	return out, false, err
}

var (
	// killed distinguishes a failed test from a binary that could not run.
	killed  = regexp.MustCompile(`(?m)^\s*--- FAIL: |invariant violated|^panic: |^fatal error: all goroutines are asleep`)
	failure = regexp.MustCompile(`(?m)^\s*--- FAIL: (\S+)`)
	where   = regexp.MustCompile(`seed \d+, (crash \d+|run \d+: at .*)`)
)

// killer summarizes which test detected the mutant, and where.
func killer(out []byte) string {
	test := "a panic"
	if all := failure.FindAllSubmatch(out, -1); len(all) > 0 {
		test = string(all[len(all)-1][1])
	}
	if at := where.Find(out); at != nil {
		test += ", " + string(at)
	}
	return test
}
