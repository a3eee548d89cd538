// Package placement chooses the nodes of a new protection group.
//
// Non-job: it knows no Raft and places nothing: the choice goes into a
// command, and metadata/state checks it again. Moving what is placed is not
// its job either.
//
// Invariants: a choice has as many nodes as copies, all distinct, active and
// less full than UpTo says, spread over zones as state.Spread says. No more than
// MaxSilent of them are silent, and among all such choices this one has the
// fewest silent nodes, then the fewest that the gateway has missed, then the fewest that share a
// machine in their zone (H10), then the least load (protocol §2.1). Untried nodes count as missed
// if the others would be no write quorum (L6). The same nodes
// give the same choice, in whatever order they come.
//
// Goroutines: none; Choose is a pure function.
package placement
