// Package logstore manages one disk of a segment daemon: an append-only log that holds the data of
// all segments on the disk.
//
// The store makes records of many segments durable, with one flush for all that are waiting (rule
// R6). It indexes the versions of each block, and verifies their checksums when it reads them (rule
// B3). After a crash it determines what is complete and what is damaged (traps T14 to T18). It
// supplies the records that a peer lacks (rule R20), and repairs damaged blocks (rule S2).
//
// The store knows nothing about volumes, quorums or the network, and does not check epochs. The
// caller must refuse fenced records before it enqueues them, and orders promises among the writes
// by enqueueing them (trap T4). On a disk that is filling up, the store refuses new segments, but
// it refuses writes only as a last resort (trap T29). Other packages decide when a gateway should
// stop writing.
//
// # Terms
//
// See also docs/concepts/glossary.md and docs/internals/log-store.md.
//
//   - A batch, or frame, is the records that one write and one flush append. The leader is the
//     goroutine that writes the current batch.
//   - The hot log takes new records. The cold log takes the blocks that the cleaner moves. A log's
//     head is the file that it appends to.
//   - A sealed log file takes no more batches. A spare is a former log file that is kept for reuse.
//   - Cleaning is garbage collection: moving the live blocks out of a log file, so that the file
//     can be reused.
//   - A change is a WRITE, ZERO, TRIM or EPOCH_OPEN. The chain is a segment's changes, each of
//     which names its predecessor. The SCL is the highest LSN whose whole chain is on disk.
//   - The floor is a segment's minimum read point: no read asks for a lower LSN. A version of a
//     block at or below it is settled, and only the newest settled version is kept.
//   - An index leaf, or leaf, is the part of a segment's index that covers 512 adjacent blocks, or
//     2 MiB.
//   - A run of blocks is a range of adjacent blocks that are all data, all zeroes or all holes.
//   - Hydration is copying index leaves, with their blocks, from peers. A leaf's cut is the peer's
//     floor at the time of the copy.
//   - A tombstone is a record without payload that hides older records, such as a TRIM.
//   - A SYNCMARK is an empty record that proves that the batch before it was durable. A STATUS
//     records a segment's floor, highest LSN and promised epoch. A RELOC records moved blocks.
//   - Cipher metadata is the nonce and authentication tag of an encrypted block.
//
// # Design
//
// The path of a write:
//
//	Enqueue ── queue ── Wait: the first to wait leads ── build ── pwritev
//	   order of the log            others wait            header and payload
//	                                                           │
//	wake the waiters ── apply to the indexes ── fdatasync ─────┘
//
// Invariants:
//
//   - A batch is written only after the previous one is durable. So anything that follows a batch
//     proves that it was complete, and only the last batch can be torn.
//   - A ticket is done when its records have been made durable and then applied. No reader sees
//     data that is not durable (I9).
//   - What a read sees depends only on LSNs, never on the order of arrival or the order in the log
//     (rule R19).
//   - Nothing is appended after a torn batch. The next file's header records where the torn file
//     ended (trap T17).
//   - A log file is reused only after these steps, in order: a checkpoint past it is durable, no
//     index points to it, a FREE record is durable, and its last reader has finished.
//   - A move changes where a version is stored, never which versions exist. It is a compare-and-set
//     on the location that the RELOC names.
//   - Batches are written only to allocated pages within a file's durable length (trap T18), so an
//     append needs no new space. Zero-filling touches only pages after all those that were ever
//     given to a batch.
//   - A checkpoint's contents and position are one unit. It exists if its manifest and all files
//     that the manifest names are intact.
//   - Each segment in a checkpoint is at or after the checkpoint's position, and records exactly
//     where. A replay skips the records that the segment already has.
//   - Footers and checkpoints are never required. The batches hold the same information, even after
//     log files have been cleaned, as long as no batch is damaged.
//   - An index leaf is evicted only if the current checkpoint and its journal hold all its changes.
//     Leaves are read from the disk without a segment's lock, and appends never wait for them.
//   - No change at or below its segment's floor is logged.
//   - A segment that copies index leaves from peers (rule R21) cannot be read until all have
//     arrived. Its SCL then advances in one step.
//   - A failed write or flush ends the log (rule S3). A call other than a flush that runs out of
//     descriptors or memory is not a failure, and is retried (errors.go).
//   - Log files are opened when they are read, and Config.OpenFiles limits how many stay open. A
//     file keeps its name as long as a reference to it is held.
//   - A segment's SCL, floor and promise never decrease unless it is damaged. A segment is damaged
//     if the log has lost a part, and nothing after that part proves that it held no higher record
//     or promise.
//
// Each store runs seven goroutines from Open to Close. The syncMarker writes a SYNCMARK when the log
// goes idle. The zeroer zero-fills ahead of the head. The checkpointer writes checkpoints, and the
// footerWriter writes footers. The cleaner owns the cold log and reclaims space. The warmer loads
// new records into the page cache, for segments that are being read. The pager evicts and reloads
// index leaves.
//
// The cleaner uses up to three more goroutines for reads, which end with the file that it is
// emptying. Close starts one that waits for all the others. If the disk hangs for longer than
// DeadFlush, that goroutine outlives Close until the disk responds. Appends run on the goroutines
// that wait for them, and reads and scans on their callers' goroutines.
package logstore
