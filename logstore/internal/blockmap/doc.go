// Package blockmap is the block map of one segment: it maps each block to the location of its
// newest settled version, and to its versions above the floor. The floor is the segment's minimum
// read point, and the versions at or below it are settled.
//
// Settled holds the settled versions, in index leaves of 512 adjacent blocks (2 MiB). The leaf is
// the unit of checkpoints and of hydration. In memory, a leaf starts as a sorted list of the blocks
// that were written, at 12 bytes each. Blocks that are not in the list have the leaf's default
// state: never written, or zeroes. Once half of a leaf is written, it becomes dense, with an entry
// for every block, and a lookup needs no search.
//
//	pages ──────── leaves ──────── blocks
//	128 MiB each   2 MiB each      4 KiB each
//	40 bytes       48 bytes        12 bytes
//
// Each level stores only its non-empty elements, so memory use follows the amount written, wherever
// it is. A single block in each 2 MiB costs about 66 bytes, and a segment's only block about 120. A
// page that was wiped as a whole has one leaf that stands for all of its leaves.
//
// A leaf that a checkpoint has saved can be evicted, which leaves only its 48 bytes in memory. The
// caller must reload it before reading it, but not before changing it: changes to an evicted leaf
// go to a journal, which is applied when the leaf is reloaded or saved again.
//
// Recent holds the versions above the floor: a list per block, newest first, and long zeroed ranges
// as ranges. A hash table leads to the lists, so that an isolated random write costs about 100
// bytes until it settles.
//
// logstore/chain decides which records are complete or settled. This package reads neither the log
// nor the disk. It treats a Location as an opaque number, except for the block's kind.
//
// Invariants: the blocks of a leaf are in ascending order, and a list has no block in the leaf's
// default state. A leaf that a checkpoint is writing is never modified; a copy is modified instead.
// Memory returns the size of everything that is allocated and in use. Files never counts fewer
// blocks in a log file than the index points to.
//
// The caller must serialize access.
package blockmap
