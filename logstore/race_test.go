//go:build race

package logstore

// raceEnabled reports that the race detector is on, which makes everything ten times slower.
const raceEnabled = true

// part returns how many of n randomized rounds to run. The race detector sees the same code in
// each, so a few are enough. make test runs them all without it.
func part(n int) int { return max(1, n/4) }
