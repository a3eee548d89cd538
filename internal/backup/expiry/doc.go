// Package expiry decides which restore points a compaction drops, and when a run is worth rewriting
// to free their data (K36). It is pure. It also defines what a compactor needs from the cluster (K37).
// Package curate carries the decisions out.
package expiry
