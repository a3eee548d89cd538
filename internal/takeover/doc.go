// Package takeover decides whether a client may displace a live client of the same name (L15).
//
// A gateway applies it to its own connections (A6), and the metadata leader to
// clients of different gateways (A7).
//
// Non-job: it does not decide who may use a volume, or whether a connection is alive.
//
// Invariants: it never reads the clock.
//
// Goroutines: none. The caller guards a History.
package takeover
