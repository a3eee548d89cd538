//go:build race

package logstore

// raceEnabled: all takes ten times as long.
const raceEnabled = true

// part is how many of n rounds that differ in what they draw run: the race detector sees the same code in
// each. Without it make test-system runs them all, in TestAllOnExt4 and in test-crash.
func part(n int) int { return max(1, n/4) }
