// Package logstore is one disk of a segment daemon: an append-only log that
// is the data, shared by all segments of the disk.
//
// Job: make records of many segments durable with one flush for all that wait
// (rule R6), keep an index of where each block's versions are, read them with
// their checksums verified (rule B3), tell after a crash what is complete and
// what is damaged (traps T14 to T18), give a peer the records that it lacks
// (rule R20), mend damaged blocks (rule S2).
//
// Non-job: it knows no volume, no quorum and no network; it does not judge
// epochs (its caller refuses what is fenced before it enqueues it, and orders
// promises among the writes by enqueueing them, trap T4). It refuses new
// segments on a disk that fills up, but writes only where nothing else is left
// (trap T29): when a gateway should stop is for others to say.
//
// A write:
//
//	Enqueue ── queue ── Wait: the first to wait leads ── build ── pwritev
//	   order of the log            others wait            header and payload
//	                                                           │
//	wake the waiters ── apply to the indexes ── fdatasync ─────┘
//
// What is where, by file:
//
//	store, config              the disk, and how it is run
//	segment, record, result    one segment; what goes in, and what comes out
//	ticket, append, commit     a write: the queue; the batch that its leader makes
//	pieces, marker               durable; records that find no room; what one call
//	                             writes; SYNCMARKs when the log falls idle
//	logfile, filetable         one log file; all of them
//	allocator, blank           files for the log: their space, new ones and spares;
//	zeroer, claims               zero-writing ahead; which pages belong to whom
//	read, fetch, pin, warm     reading; versions held for backups; what memory is to have
//	seals, headermap           the seals of encrypted blocks; where the headers are that
//	                             have them
//	scan, scanlog, scanchain   records for peers: from the log, and above the floor from
//	                             the chain
//	hydrate, leaves, digest    leaves: taken over from peers, given to them, compared
//	damage, rot, mend, scrub   what is damaged; its blocks; mending them; reading all
//	version                    which version of a block a place holds (rule L8)
//	lost, stall, judge         files that are gone; slow flushes; what an error means
//	ledger, spans, space       what of each file is live; which files speak of which
//	                             segment; how full the disk is
//	cleaner, reclaim/, brake   making room: the goroutine; which file, and how fast;
//	                             holding clients back while that goes on
//	survey, move, cold, free   what a file holds; moving it; the second head; letting the
//	salvage                      file go; where a batch has lost its header
//	capture, checkpoint        taking the indexes while the log goes on; writing them;
//	checkpointer                 when
//	footer, sealer             the headers of a sealed file at its end
//	open, opencold             opening: the whole of it; the cold log
//	framereader, walk, replay  decoding frames; finding where a log ends; taking it in
//	ckptopen, ckptload         which checkpoint counts; bringing it back
//	rebuild, outline, refill   the index from the log alone, where files were cleaned;
//	rebuildindex                 the same by hand
//	inspect, inspectckpt       looking at a log and at its checkpoints
//	bell                       waking a goroutine
//	chain/, hydration/         which records are complete; what taking leaves over means
//	index/, places/            what one segment has; where its blocks are
//	ckpt/, format/             the bytes of checkpoints and of the log
//
// Invariants:
//
//   - A batch is written only after the one before it is durable. So whatever
//     stands behind a batch proves it, and only the last one can be torn.
//   - A ticket is done when its records are durable and applied, in this
//     order; no reader sees what is not durable (I9).
//   - What a read sees depends on LSNs alone, never on the order of arrival
//     or of the log (rule R19).
//   - Nothing is appended behind a torn batch: the next file's header says
//     where the torn file ended (trap T17).
//   - A file of the log is used again only after a checkpoint behind it was
//     durable, no index pointed to it, then a FREE record was durable, then its
//     last reader left.
//   - Moving changes where a version lies, never which versions there are:
//     compare-and-set from the place that the RELOC names.
//   - Batches lie within pages whose space is taken and whose length is
//     durable (trap T18); so an append needs no new space. What is zero-written
//     ahead lies behind all that was ever given to a batch.
//   - A checkpoint's contents and position are one unit: it is there when a
//     manifest is whole, and all that this names is whole.
//   - Each segment of a checkpoint is at or behind its position, and says
//     where: what a replay brings again is passed over.
//   - Footers and checkpoints are never needed: the batches tell the same, also
//     where log files were cleaned, as long as none is damaged.
//   - No change at or below its segment's floor is logged.
//   - A segment that takes over leaves (rule R21) is not read before all are in;
//     its SCL moves at once, then.
//   - A write or flush that failed ends the log (rule S3). A call other than a flush
//     that lacked descriptors or memory has not failed: it is done again (judge).
//   - Log files are opened when they are read, and Config.OpenFiles bounds how many
//     stay open. A file has its name as long as somebody holds a reference.
//   - A segment's SCL, floor and promise never go back while it is not
//     damaged. Damaged means: the log lost a part, and nothing behind that
//     part proves that no higher record or promise was in it.
//
// Goroutines: six for each store, from Open to Close: marker writes a SYNCMARK
// when the log falls idle, zeroer zero-writes ahead, checkpointer writes
// checkpoints, sealer footers, cleaner owns the cold head and gives space back,
// warmer has memory take in what was appended where reads come.
// The cleaner has its reads done by up to three more, which end with the file
// that it empties. Close has one that joins all others, which is left behind if
// the disk hangs for longer than DeadFlush, until it answers. Appends run on the
// goroutines that wait for them, reads and scans on their callers'.
package logstore
