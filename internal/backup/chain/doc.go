// Package chain describes which of a volume's stored packs a session may follow (K31).
//
// A store can hold more than the volume's history: packs that deposed gateways stored late, and
// packs of a copy of the cluster. It can also hold less, or list less than it holds. A [Rule]
// carries what the cluster has committed. Package view applies it to a store and returns a
// [Survey], and package curate continues a history across a [Gap].
package chain
