// Package index tracks where the blocks of one segment are stored: the chain of its records above
// the floor, the block versions that those records wrote, and the settled blocks. The floor is the
// segment's minimum read point. A block's settled version is its newest one at or below the floor.
// Settled versions are stored in index leaves, each of which covers 512 adjacent blocks.
//
// The package does no I/O, and knows log files only by number. logstore/chain decides which records
// are complete, logstore/hydration decides which copied index leaves are, and
// logstore/internal/blockmap stores the block locations.
//
// Invariants: what a read sees depends only on LSNs, never on the order of arrival or the order in
// the log (rule R19). An index's Accounts count exactly the blocks that it points to, and
// also the blocks that were replaced in a leaf since it was evicted, until the leaf is reloaded.
//
// The owner of an Index must guard it with a lock.
package index
