// Package metrics has the helpers with which all daemons export Prometheus metrics. It adds the
// prefix "sextant_" to every name.
package metrics

import "github.com/prometheus/client_golang/prometheus"

// Histogram buckets. Latencies range from 25 µs, for a write to fast disks, to 52 s, for a write
// that waited for a quorum.
var (
	LatencyBuckets = prometheus.ExponentialBuckets(25e-6, 2, 22)
	RecordBuckets  = prometheus.ExponentialBuckets(1, 2, 11)
	ByteBuckets    = prometheus.ExponentialBuckets(4096, 2, 13)
)

// Registry registers a component's metrics. Values that are not on the data path are computed at
// scrape time.
type Registry struct{ prometheus.Registerer }

// With returns m with an added label, to distinguish several instances of a component in one process.
func (m Registry) With(label, value string) Registry {
	return Registry{prometheus.WrapRegistererWith(prometheus.Labels{label: value}, m.Registerer)}
}

// Gauge registers a gauge that calls value at scrape time.
func (m Registry) Gauge(name, help string, value func() float64) {
	m.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "sextant_" + name, Help: help}, value))
}

// Counter registers a counter that calls value at scrape time.
func (m Registry) Counter(name, help string, value func() float64) {
	m.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "sextant_" + name, Help: help}, value))
}

// Histogram registers and returns a histogram, which the caller updates.
func (m Registry) Histogram(name, help string, buckets []float64) prometheus.Histogram {
	h := prometheus.NewHistogram(prometheus.HistogramOpts{Name: "sextant_" + name, Help: help, Buckets: buckets})
	m.MustRegister(h)
	return h
}

// Series is a metric whose label values are known only at scrape time.
type Series struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

// NewGauge describes a gauge with the given label names.
func NewGauge(name, help string, labels ...string) Series {
	return Series{prometheus.NewDesc("sextant_"+name, help, labels, nil), prometheus.GaugeValue}
}

// NewCounter describes a counter with the given label names.
func NewCounter(name, help string, labels ...string) Series {
	return Series{prometheus.NewDesc("sextant_"+name, help, labels, nil), prometheus.CounterValue}
}

// NewHistogram describes a histogram with the given label names. Its samples are sent with
// EmitHistogram.
func NewHistogram(name, help string, labels ...string) Series {
	return Series{prometheus.NewDesc("sextant_"+name, help, labels, nil), prometheus.UntypedValue}
}

// Emit sends one sample.
func (s Series) Emit(ch chan<- prometheus.Metric, value float64, labels ...string) {
	ch <- prometheus.MustNewConstMetric(s.desc, s.kind, value, labels...)
}

// Collector emits several series from a single callback.
type Collector struct {
	All  []Series
	Read func(ch chan<- prometheus.Metric)
}

// Describe implements prometheus.Collector.
func (c Collector) Describe(ch chan<- *prometheus.Desc) {
	for _, s := range c.All {
		ch <- s.desc
	}
}

// Collect implements prometheus.Collector.
func (c Collector) Collect(ch chan<- prometheus.Metric) { c.Read(ch) }

// Bool returns 1 for true and 0 for false.
func Bool(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// EmitHistogram sends one histogram. buckets maps upper bounds to cumulative counts.
func (s Series) EmitHistogram(ch chan<- prometheus.Metric, count uint64, sum float64, buckets map[float64]uint64, labels ...string) {
	ch <- prometheus.MustNewConstHistogram(s.desc, count, sum, buckets, labels...)
}
