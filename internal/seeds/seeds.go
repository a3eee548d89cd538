// Package seeds provides the seeds of randomized tests.
//
// The seeds are fixed, so that a test's result depends only on the code. make soak explores others
// by setting SEXTANT_SEED. A seed that fails is added to failed.txt, and is then part of every run.
package seeds

import (
	"cmp"
	_ "embed"
	"encoding/binary"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"pgregory.net/rapid"
)

const variable = "SEXTANT_SEED"

//go:embed failed.txt
var failedText string

// First returns the value of SEXTANT_SEED, or fixed if that is not set.
func First(tb testing.TB, fixed uint64) uint64 {
	tb.Helper()
	text := os.Getenv(variable)
	if text == "" {
		return fixed
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil || seed == 0 {
		tb.Fatalf("%s must be a positive number, not %q", variable, text)
	}
	return seed
}

// For returns the seeds that a test runs: those that once failed it, and then n consecutive ones
// from First.
func For(tb testing.TB, fixed uint64, n int) []uint64 {
	tb.Helper()
	all, first := Failed(tb)[tb.Name()], First(tb, fixed)
	for i := range uint64(n) {
		all = append(all, first+i)
	}
	return all
}

// Failed returns the seeds in failed.txt, by the name of the test that they failed.
func Failed(tb testing.TB) map[string][]uint64 {
	tb.Helper()
	byTest := map[string][]uint64{}
	for line := range strings.Lines(failedText) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		var test, cause string
		var seed uint64
		if _, err := fmt.Sscanf(line, "%s %d %s", &test, &seed, &cause); err != nil || seed == 0 {
			tb.Fatalf("internal/seeds/failed.txt: want a test, a positive seed and a cause, not %q", line)
		}
		byTest[test] = append(byTest[test], seed)
	}
	return byTest
}

// checking serializes property tests, because rapid takes its seed from a global flag.
var checking sync.Mutex

// Check runs a property test from each seed of For. The flag -rapid.seed replaces the fixed one.
func Check(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	checking.Lock()
	defer checking.Unlock()
	value := flag.Lookup("rapid.seed").Value.(flag.Getter)
	set := func(seed uint64) { _ = value.Set(strconv.FormatUint(seed, 10)) } // the flag takes any uint64
	given := value.Get().(uint64)
	defer set(given)
	for _, seed := range For(t, cmp.Or(given, 1), 1) {
		set(seed)
		rapid.Check(t, property)
	}
}

var fills atomic.Uint64

// Fill fills p with incompressible bytes, which depend only on the number of earlier calls.
func Fill(p []byte) {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], fills.Add(1))
	_, _ = rand.NewChaCha8(seed).Read(p) // never fails
}
