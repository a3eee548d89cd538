// Package memfs is an in-memory disk that can simulate power cuts. It tracks whether each 512-byte
// sector, each file length and each name is durable. CrashClone returns the disk that a machine
// would find after a power cut at that instant.
//
// It is stricter than a good disk, so that code cannot rely on more than vfs guarantees:
//   - Any subset of the unsynced sectors may survive, regardless of write order, so batches can be
//     torn.
//   - Sync makes nothing durable beyond the file's durable length, which only SyncMeta updates
//     (see File.Sync in package vfs).
//   - Creations, renames and removals since the last SyncDir may be lost, newest first.
//   - A Direct file rejects unaligned memory, offsets and lengths.
//
// Pages are copy-on-write, so a clone costs one pointer per page, and a test can examine thousands
// of power cuts.
//
// The package does not model permissions, links, time, or the loss of directories: MkdirAll is
// durable at once.
//
// Invariants: synced data is in every clone, and data that was never written is in none. A clone
// and its source do not affect each other.
//
// All methods are safe for concurrent use. Each disk has a single lock.
package memfs
