// Package expiry decides which restore points a compaction drops, and when a run is worth rewriting
// to free their data (K36). It also defines what a compactor needs from the cluster (K37).
//
// It reads no clock and makes no request; package curate carries the decisions out.
//
// Invariant: where the end of a state is not known exactly, a later time is used. Expiry may be late,
// but never early.
package expiry
