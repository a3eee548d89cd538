// Package testutil provides helpers that the tests of several packages share.
//
// A helper that only one package needs belongs with that package's tests.
package testutil

import (
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/mutant"
)

const (
	// pauseFirst and pauseMost are the initial and maximum polling intervals. Polling takes CPU
	// time away from the work being waited for.
	pauseFirst = time.Millisecond
	pauseMost  = 8 * time.Millisecond
)

// Patience returns how long a test waits for an expected event. It is generous because busy
// machines are slow: under the race detector and alongside other tests, a 32 MiB request has taken
// half a minute. It is shorter in builds with mutants, where the event may never happen.
func Patience() time.Duration {
	if mutant.Enabled {
		return 30 * time.Second
	}
	return 2 * time.Minute
}

// Limit returns the time to allow for something that takes at most d on an idle machine. Only the
// soak tier has an idle machine. Elsewhere the limit detects a hang, and tests assert causes.
func Limit(d time.Duration) time.Duration {
	if Soak {
		return d
	}
	return max(d, Patience())
}

// Size returns long in the soak tier, and otherwise short.
func Size[T any](short, long T) T {
	if Soak {
		return long
	}
	return short
}

// Must fails the test immediately if err is not nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Eventually polls until ok returns true, and fails the test if that takes longer than Patience.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	if !Soon(Patience(), ok) {
		t.Fatalf("timed out after %v waiting for: %s", Patience(), what)
	}
}

// Soon polls until ok returns true, and reports whether that happened within limit.
func Soon(limit time.Duration, ok func() bool) bool {
	end := time.Now().Add(limit)
	for pause := pauseFirst; !ok(); pause = min(2*pause, pauseMost) {
		if time.Now().After(end) {
			return false
		}
		<-clock.Real().After(pause)
	}
	return true
}
