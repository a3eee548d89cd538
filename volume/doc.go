// Package volume is a virtual disk: reads, writes, trims and zeroes as quorum
// operations on protection groups, over connections to segment daemons.
//
//	Handle (one for each client connection)
//	  └─ Volume: tenure (epoch, lease, LSNs, the end), placement (groups), opening,
//	     changes (of segments), guests (clients), and what is pending
//	       └─ group: one protection group; its pg.Machine under one lock
//	            └─ link (shared by all volumes of a Pool): one segment daemon
//
// The decisions are those of pg.Machine and packages quorum and rmw; this package
// carries them out. A write goes from the caller's goroutine into six
// connections without a hand-off: Write gives it an LSN, Kick sends what was
// collected. Acks are taken off all links by one goroutine (one for each four
// processors), and completed there.
//
// Non-job: it knows neither NBD nor log files, and keeps nothing on disk.
//
// Invariants: a Waiter is told exactly once. Bytes go back to a caller only
// after their checksums were verified (B3) and while the read lease holds
// (R14). What is pending is bounded (R10): who writes more, waits. When a
// higher epoch is seen the volume ends: nothing is acknowledged, nothing
// fails, all waiters are told Fenced (R3, trap T32). A change that had to wait takes
// no LSN when its client has gone (D12). Names are for people: an open volume is found
// by its id (D13).
//
// Locks, in the order of acquisition: that of a Backup, Manager.mu, group.mu, readOp.mu, then
// one of link.mu (and under it deadline.mu), waitList.mu, readSide.mu, ticker.mu, Pool.mu, ackTaker.mu, or that of a part of a Volume.
// The lock of the roll comes before that of guests, and is held while clients and the metadata service
// are asked (roll.go). No other is held across I/O, and none while a Waiter is told.
//
// Goroutines: for a Pool, one to keep up each of a link's two connections, which
// reads the one for reads, one for each record connection that serves its wait list
// (L1), one for each four processors that takes acks (ackTaker), one for hedging, one
// for deadlines (L4), and short ones for probes and address lookups; for a Volume, one for time, one for the
// lease, one that opens groups, one for changes of segments, one for jobs, one for each group
// that is being placed, one that fills the volume from its origin, and for encrypted ones one that unwraps new keys and one
// that writes old data anew. Close joins them.
package volume
