package logstore

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// counters holds the values for Stats. They are in bytes unless noted otherwise.
type counters struct {
	batches, records, bytes, damages atomic.Uint64 // the first three are for the hot log only
	payload                          atomic.Uint64 // from clients
	cold, checkpoint, zeroed         atomic.Uint64
	cleaned                          atomic.Uint64 // full lengths of files
	recycled                         atomic.Uint64 // files
	stalls                           atomic.Uint64 // flushes
	failedCheckpoints                atomic.Uint64 // attempts
	leafReads                        atomic.Uint64 // leaves
}

// logged returns the bytes appended to both logs. A replay reads both, and on a disk that is 80 % full,
// the cleaner writes two to three times as much as the clients.
func (c *counters) logged() uint64 { return c.bytes.Load() + c.cold.Load() }

// Stats are counters since Open.
type Stats struct {
	Batches, Records int
	Bytes            block.ByteCount // appended, headers included
	Files            int             // log files
	Spares           int             // cleaned files waiting to be reused
	Size             block.ByteCount // bytes of log files and spares, at their full lengths
	Damages          int
	Checkpoints      int // generation of the current checkpoint, or 0
	// Queued counts the append requests that are waiting to be written. QueuedBytes is their payload,
	// plus that of the requests being written.
	Queued      int
	QueuedBytes block.ByteCount
	// ClientBytes is the payload of the appended changes. The write amplification is the sum of
	// Bytes, ColdBytes, CheckpointBytes and ZeroedBytes, divided by ClientBytes.
	ClientBytes     block.ByteCount
	ColdBytes       block.ByteCount // written by cleaning, headers included
	CheckpointBytes block.ByteCount
	ZeroedBytes     block.ByteCount // zero-filled in advance
	// CleanedBytes and Recycled are the total length and the number of the emptied log files.
	CleanedBytes block.ByteCount
	Recycled     int
	// Stalls counts the flushes that took StallAfter or longer, and LongestFlush is the longest
	// flush. Flush is the mean flush duration over the last minute, weighted by duration, as an
	// arriving write experiences it. It is 0 if there was no flush.
	Stalls       int
	LongestFlush time.Duration
	Flush        time.Duration
	// IndexCache is the memory that index leaves may take now, or 0 if there is no limit. LeafReads counts
	// the leaves that were needed but not in memory.
	IndexCache block.ByteCount
	LeafReads  int
	// FailedCheckpoints counts the attempts to write a checkpoint that failed.
	FailedCheckpoints int
}

// StallAfter is the duration from which a flush counts as a stall.
const StallAfter = 100 * time.Millisecond

// Stats returns the counters since Open.
func (s *Store) Stats() Stats {
	s.allocator.mu.Lock()
	size, spares := s.allocator.mu.planned, len(s.allocator.mu.spares)
	s.allocator.mu.Unlock()
	s.mu.Lock()
	queued, queuedBytes := len(s.mu.queue), s.mu.queued
	s.mu.Unlock()
	c := &s.stats
	var cache block.ByteCount
	if s.pager.limited() {
		cache = block.ByteCount(s.pager.budget.Load())
	}
	return Stats{
		IndexCache: cache, LeafReads: int(c.leafReads.Load()),
		ClientBytes: loaded(&c.payload), ColdBytes: loaded(&c.cold), CheckpointBytes: loaded(&c.checkpoint),
		ZeroedBytes: loaded(&c.zeroed), CleanedBytes: loaded(&c.cleaned), Recycled: int(c.recycled.Load()),
		Stalls: int(c.stalls.Load()), LongestFlush: time.Duration(s.flushTimes.longest.Load()), Flush: s.flushTimes.recentMean(s.cfg.Clock.Now()),
		Queued: queued, QueuedBytes: queuedBytes,
		Batches: int(s.stats.batches.Load()), Records: int(s.stats.records.Load()),
		Bytes: block.ByteCount(s.stats.bytes.Load()), Damages: int(s.stats.damages.Load()),
		Checkpoints: int(s.ckpt.durable()), FailedCheckpoints: int(c.failedCheckpoints.Load()),
		Files: len(s.files.Load().all), Spares: spares, Size: size,
	}
}

// IndexMemory returns the number of data blocks that the indexes point to, and the memory that the
// indexes use. The memory covers all block versions, and each log file's LSN ranges and bitmap of
// header pages. The counts are kept up to date, so the call is cheap.
func (s *Store) IndexMemory() (blocks int, memory block.ByteCount) {
	return int(s.liveCounts.total.Load()), block.ByteCount(s.liveCounts.memory.Load()) + s.spans.memory() + s.files.Load().headerMaps
}

func loaded(n *atomic.Uint64) block.ByteCount { return block.ByteCount(n.Load()) }

// DeadFlush is how long to wait for a flush before treating the disk as failed.
const DeadFlush = 20 * time.Second

type flushTimes struct {
	base    time.Time    // when the store was opened; all times are relative to it
	since   atomic.Int64 // start of the flush in progress, in ns and above 0; 0 if there is none
	longest atomic.Int64
	// last is when the last flush ended. The field typical is the mean flush time, weighted by
	// duration, because an arriving write is more likely to meet a long flush than a short one.
	last, typical atomic.Int64
	sum, squares  float64 // decaying sums over about a minute, in seconds; leader only
}

// typicalFor is the period over which the mean flush time is taken.
const typicalFor = time.Minute

func (s *flushTimes) begin(now time.Time) { s.since.Store(int64(now.Sub(s.base)) + 1) }

func (s *flushTimes) end(now time.Time, d time.Duration) {
	s.since.Store(0)
	at, took := now.Sub(s.base), d.Seconds()
	fades := math.Exp(-float64(int64(at)-s.last.Load()) / float64(typicalFor))
	s.sum, s.squares = s.sum*fades+took, s.squares*fades+took*took
	if s.sum > 0 {
		s.typical.Store(int64(s.squares / s.sum * float64(time.Second)))
	}
	s.last.Store(int64(at))
	if int64(d) > s.longest.Load() {
		s.longest.Store(int64(d)) // only the leader writes it
	}
}

// recentMean returns the typical flush time, or 0 if there was no flush in the last minute.
func (s *flushTimes) recentMean(now time.Time) time.Duration {
	if now.Sub(s.base)-time.Duration(s.last.Load()) > typicalFor {
		return 0
	}
	return time.Duration(s.typical.Load())
}

// Flushing returns how long the flush in progress has been running, or 0 if there is none.
func (s *Store) Flushing() time.Duration {
	since := s.flushTimes.since.Load()
	if since == 0 {
		return 0
	}
	return s.cfg.Clock.Now().Sub(s.flushTimes.base) + 1 - time.Duration(since)
}
