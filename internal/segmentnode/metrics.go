package segmentnode

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/metrics"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/segmentd"
)

// logMetrics implements logstore.Observer. A flush costs three histogram updates.
type logMetrics struct {
	took, records, bytes prometheus.Histogram
}

// NewLogMetrics returns an observer that records the flushes of a log in m.
func NewLogMetrics(m metrics.Registry) logstore.Observer {
	return &logMetrics{
		took:    m.Histogram("log_flush_seconds", "Time from writing a batch of log records to the end of its fdatasync.", metrics.LatencyBuckets),
		records: m.Histogram("log_batch_records", "Records in a batch.", metrics.RecordBuckets),
		bytes:   m.Histogram("log_batch_bytes", "Size of a batch of log records in bytes, headers included.", metrics.ByteBuckets),
	}
}

// Flushed implements logstore.Observer.
func (l *logMetrics) Flushed(records int, n block.ByteCount, d time.Duration) {
	l.took.Observe(d.Seconds())
	l.records.Observe(float64(records))
	l.bytes.Observe(float64(n))
}

// Corrupt implements logstore.Observer. Like Failed it does nothing, because these events are
// counted at their source; see RegisterMetrics.
func (*logMetrics) Corrupt(logstore.Damage) {}

// Failed implements logstore.Observer.
func (*logMetrics) Failed(error) {}

// RegisterMetrics registers the metrics of a segment daemon and its log store. All log figures come
// from one snapshot of its statistics, and the daemon's from one report.
func RegisterMetrics(m metrics.Registry, s *segmentd.Server) {
	m.MustRegister(snapshotCollector(s.LogStats, logStatsMetrics, nil), reportCollector(s))
	m.Gauge("log_failed", "1 if the disk has failed, so that the log accepts no more writes.", func() float64 { return metrics.Bool(s.Failed() != nil) })
	m.Gauge("segment_connections", "Gateways and peers that are connected.", func() float64 { return float64(s.Conns()) })
	n := s.Counters()
	m.Counter("reads_total", "Read requests that were served, or that the log store refused.", func() float64 { return float64(n.Reads.Load()) })
	m.Counter("refused_total", "Requests that were refused.", func() float64 { return float64(n.Refused.Load()) })
	m.Counter("mended_blocks_total", "Damaged blocks that were repaired.", func() float64 { return float64(n.Mended.Load()) })
	m.Counter("caught_up_bytes_total", "Bytes of log records fetched from peers to catch up.", func() float64 { return float64(n.CaughtUpBytes.Load()) })
	m.Counter("hydrated_bytes_total", "Bytes of blocks copied from peers to rebuild segments (hydration).",
		func() float64 { return float64(n.HydratedBytes.Load()) })
	m.Counter("given_bytes_total", "Bytes sent to peers that catch up or rebuild.", func() float64 { return float64(n.GivenBytes.Load()) })
	m.Gauge("chain_memory_bytes", "Memory in use or reserved for chained writes.", func() float64 { return float64(s.ChainedBytes()) })
	m.Counter("corrupt_on_arrival_total", "Write requests that failed their checksum on arrival.", func() float64 { return float64(n.CorruptOnArrival.Load()) })
}

// snapshotMetric is a metric, and the function that reads its value from a struct of statistics.
type snapshotMetric[T any] struct {
	metrics.Series
	value func(*T) float64
}

// snapshotCollector returns a collector that calls snapshot once per scrape, and emits all metrics
// from the result. If more is not nil, it is called to emit the series that have labels.
func snapshotCollector[T any](snapshot func() T, all []snapshotMetric[T], more func(ch chan<- prometheus.Metric, now *T)) metrics.Collector {
	c := metrics.Collector{Read: func(ch chan<- prometheus.Metric) {
		now := snapshot()
		for _, f := range all {
			f.Emit(ch, f.value(&now))
		}
		if more != nil {
			more(ch, &now)
		}
	}}
	for _, f := range all {
		c.All = append(c.All, f.Series)
	}
	return c
}

func counter[T any](name, help string, of func(*T) float64) snapshotMetric[T] {
	return snapshotMetric[T]{metrics.NewCounter(name, help), of}
}

func gauge[T any](name, help string, of func(*T) float64) snapshotMetric[T] {
	return snapshotMetric[T]{metrics.NewGauge(name, help), of}
}

var logStatsMetrics = []snapshotMetric[logstore.Stats]{
	gauge("index_cache_limit_bytes", "Memory that the index cache may use; 0 if unlimited.", func(s *logstore.Stats) float64 { return float64(s.IndexCache) }),
	counter("index_cache_misses_total", "Parts of the index that were read from the disk, including those read after a start.",
		func(s *logstore.Stats) float64 { return float64(s.LeafReads) }),
	counter("log_batches_total", "Group commits: one flush each.", func(st *logstore.Stats) float64 { return float64(st.Batches) }),
	counter("log_records_total", "Records appended.", func(st *logstore.Stats) float64 { return float64(st.Records) }),
	counter("log_appended_bytes_total", "Bytes appended, headers included.", func(st *logstore.Stats) float64 { return float64(st.Bytes) }),
	counter("log_client_bytes_total", "Bytes of payload in the appended records.", func(st *logstore.Stats) float64 { return float64(st.ClientBytes) }),
	counter("log_cold_bytes_total", "Bytes that log cleaning (garbage collection) rewrote, headers included.",
		func(st *logstore.Stats) float64 { return float64(st.ColdBytes) }),
	counter("log_checkpoint_bytes_total", "Bytes written to checkpoints.", func(st *logstore.Stats) float64 { return float64(st.CheckpointBytes) }),
	counter("log_checkpoint_failures_total", "Attempts to write a checkpoint that failed.",
		func(st *logstore.Stats) float64 { return float64(st.FailedCheckpoints) }),
	counter("log_zeroed_bytes_total", "Bytes of zeros written to preallocate log files.", func(st *logstore.Stats) float64 { return float64(st.ZeroedBytes) }),
	counter("log_cleaned_bytes_total", "Total size of the log files that garbage collection has emptied.",
		func(st *logstore.Stats) float64 { return float64(st.CleanedBytes) }),
	counter("log_recycled_files_total", "Log files that were emptied, and then reused or removed.",
		func(st *logstore.Stats) float64 { return float64(st.Recycled) }),
	counter("log_stalls_total", "Flushes that took 100 ms or longer.", func(st *logstore.Stats) float64 { return float64(st.Stalls) }),
	gauge("log_longest_flush_seconds", "The longest flush since the daemon started.", func(st *logstore.Stats) float64 { return st.LongestFlush.Seconds() }),
	gauge("log_bytes", "Disk space of all log files, including preallocated and unused space.", func(st *logstore.Stats) float64 { return float64(st.Size) }),
	gauge("log_files", "Log files.", func(st *logstore.Stats) float64 { return float64(st.Files) }),
	gauge("log_spare_files", "Emptied log files that are waiting to be reused.", func(st *logstore.Stats) float64 { return float64(st.Spares) }),
	gauge("log_damages", "Damaged locations found in the log since the daemon started, whether repaired or not.",
		func(st *logstore.Stats) float64 { return float64(st.Damages) }),
	gauge("log_queue_tickets", "Appends that are queued for the next group commit.", func(st *logstore.Stats) float64 { return float64(st.Queued) }),
	gauge("log_queue_bytes", "Bytes of payload in appends that are queued or being written.",
		func(st *logstore.Stats) float64 { return float64(st.QueuedBytes) }),
}

var reportMetrics = []snapshotMetric[segmentd.Report]{
	gauge("capacity_bytes", "Disk space that this daemon may use.", func(r *segmentd.Report) float64 { return float64(r.Capacity) }),
	gauge("live_bytes", "Bytes of live blocks, which can still be read.", func(r *segmentd.Report) float64 { return float64(r.Space.Live) }),
	gauge("dead_bytes", "Bytes of obsolete data and headers, which garbage collection can reclaim.",
		func(r *segmentd.Report) float64 { return float64(r.Space.Dead) }),
	gauge("reserved_bytes", "Space reserved for garbage collection and for records without data, such as trims.",
		func(r *segmentd.Report) float64 { return float64(r.Space.Reserved) }),
	gauge("free_bytes", "Space that can be written without garbage collection.", func(r *segmentd.Report) float64 { return float64(r.Space.Free) }),
	gauge("space_level", "How full the disk is: 0 normal, 1 accepts no new segments, 2 nearly full, 3 full and refusing writes.",
		func(r *segmentd.Report) float64 { return float64(r.Space.Level) }),
	gauge("space_needed_bytes", "Space that the file system lacks for checkpoints and garbage collection; 0 while they work.",
		func(r *segmentd.Report) float64 { return float64(r.Space.Needed) }),
	gauge("index_blocks", "Data blocks in the index.", func(r *segmentd.Report) float64 { return float64(r.IndexBlocks) }),
	gauge("index_bytes", "Memory used by the index: 12 bytes per cached block, plus its tables.",
		func(r *segmentd.Report) float64 { return float64(r.IndexBytes) }),
	gauge("segments", "Segments on this disk.", func(r *segmentd.Report) float64 { return float64(r.Hosted) }),
	gauge("bad_blocks", "Blocks known to be damaged and not yet repaired.", badBlocks),
	gauge("unmended_damages", "Damage not yet repaired: blocks, batch headers, and segments that have lost part of their log.",
		func(r *segmentd.Report) float64 { return float64(r.Unmended) }),
	gauge("hydration_left_bytes", "Estimated bytes still to be copied from peers to rebuild segments.",
		func(r *segmentd.Report) float64 { p, _ := r.Pulls(); return float64(p.Left) }),
	gauge("pull_bytes_per_second", "Rate at which segments are fetching data from their peers.",
		func(r *segmentd.Report) float64 { p, _ := r.Pulls(); return float64(p.Rate) }),
	gauge("scrub_running", "1 while a scrub is running.", func(r *segmentd.Report) float64 { return metrics.Bool(r.Scrub.Running) }),
	gauge("scrub_done_bytes", "Bytes read by the current scrub, or by the last one.", func(r *segmentd.Report) float64 { return float64(r.Scrub.Done) }),
	gauge("scrub_left_bytes", "Bytes that the current scrub has yet to read.", func(r *segmentd.Report) float64 { return float64(r.Scrub.Left) }),
	gauge("scrub_began_timestamp_seconds", "Unix time at which the current or last scrub began, or 0.",
		func(r *segmentd.Report) float64 { return unixSeconds(r.Scrub.Began) }),
	gauge("scrub_interval_seconds", "Interval between scrubs; 0 if they run only on request.",
		func(r *segmentd.Report) float64 { return r.Scrub.Every.Seconds() }),
	gauge("scrub_ended_timestamp_seconds", "Unix time at which the last scrub finished, or 0.",
		func(r *segmentd.Report) float64 { return unixSeconds(r.Scrub.Ended) }),
	counter("scrub_found_total", "Damaged locations found by scrubs, over the lifetime of the data directory.",
		func(r *segmentd.Report) float64 { return float64(r.Scrub.Found) }),
	counter("scrub_passes_total", "Completed scrubs, over the lifetime of the data directory.",
		func(r *segmentd.Report) float64 { return float64(r.Scrub.Passes) }),
}

// unixSeconds returns t as Unix time in seconds, or 0 for the zero time.
func unixSeconds(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return float64(t.UnixMilli()) / 1e3
}

func badBlocks(r *segmentd.Report) float64 {
	n := 0
	for i := range r.Segments {
		n += r.Segments[i].BadBlocks
	}
	return float64(n)
}

var (
	unhealthySegments = metrics.NewGauge("segments_unwell", "Unhealthy segments by state: damaged, hydrating, catching-up, bad-blocks, disk-failed.", "state")
	nodeInfo          = metrics.NewGauge("node_info", "Always 1. The labels identify the node, for queries that join by instance.", "node", "zone")
	unhealthyStates   = []string{"damaged", "hydrating", "catching-up", "bad-blocks", "disk-failed"}
)

// reportCollector exports the contents of the daemon's heartbeat report.
func reportCollector(s *segmentd.Server) metrics.Collector {
	c := snapshotCollector(s.Report, reportMetrics, func(ch chan<- prometheus.Metric, r *segmentd.Report) {
		nodeInfo.Emit(ch, 1, string(r.Identity.Node), string(r.Identity.Zone))
		states := map[string]int{}
		for i := range r.Segments {
			states[r.Segments[i].State]++
		}
		for _, state := range unhealthyStates {
			unhealthySegments.Emit(ch, float64(states[state]), state)
		}
	})
	c.All = append(c.All, unhealthySegments, nodeInfo)
	return c
}
