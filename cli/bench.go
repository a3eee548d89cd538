package cli

import (
	"cmp"
	"context"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/attach/greet"
	"github.com/sextantdisk/sextant/internal/benchmark"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/metadata"
)

type benchJSON struct {
	Gateway string         `json:"gateway"`
	Size    uint64         `json:"size"`
	PGSize  uint64         `json:"pg_size"`
	Copies  int            `json:"copies"`
	Jobs    []benchJobJSON `json:"jobs"`
}

type benchJobJSON struct {
	Name      string         `json:"name"`
	Title     string         `json:"title"`
	BlockSize uint64         `json:"block_size"`
	Depth     int            `json:"queue_depth"`
	Seconds   float64        `json:"seconds"`
	IOPS      float64        `json:"requests_per_second"`
	Bytes     float64        `json:"bytes_per_second"`
	Reads     *latenciesJSON `json:"reads"`  // null if there were none
	Writes    *latenciesJSON `json:"writes"` // likewise
}

type latenciesJSON struct {
	Requests uint64  `json:"requests"`
	P50      float64 `json:"p50_seconds"`
	P99      float64 `json:"p99_seconds"`
}

func benchCommand() *cli.Command {
	return &cli.Command{
		Name: "bench", Usage: "measure IOPS, throughput and latency on a scratch volume",
		Description: describe(`
			Creates a scratch volume, fills it, runs each job on it through a gateway, and deletes it. Existing
			volumes are never written, but their clients compete with the benchmark for disks and network.

			The cluster must have room for twice --size. If a run is killed, the next one deletes its volume.`,
			"sextant bench",
			"sextant bench --gateway 192.0.2.1 --size 100GiB --duration 1m",
			"sextant bench --jobs randwrite-qd1,randread-qd32 --copies 3 --output json"),
		Flags: adminFlags(append(gatewayAddressFlags(),
			&cli.StringFlag{Name: "jobs", Usage: "comma-separated jobs to run: " + benchmark.JobNames(), DefaultText: "all"},
			&cli.GenericFlag{Name: "duration", Value: new(durationValue(10 * time.Second)), Usage: "how long each job runs"},
			&cli.IntFlag{Name: "requests", Usage: "run each job for this many requests, instead of --duration", DefaultText: "none"},
			&cli.StringFlag{Name: "size", Value: "1GiB", Usage: "size of the scratch volume"},
			&cli.StringFlag{Name: "pg-size", Usage: "size of each protection group", DefaultText: "a quarter of --size, up to " + block.DefaultPGSize.String()},
			copiesFlag("the setting default-copies, normally 6"),
		)...),
		Action: longAdminAction(nil, runBench),
	}
}

func benchLimit(c *cli.Context) (l benchmark.Limit, err error) {
	switch {
	case c.Duration("duration") <= 0:
		return l, usagef(c, "--duration must be positive")
	case !c.IsSet("requests"):
		return benchmark.Limit{Duration: c.Duration("duration")}, nil
	case c.IsSet("duration"):
		return l, usagef(c, "--requests cannot be combined with --duration")
	case c.Int("requests") <= 0:
		return l, usagef(c, "--requests must be positive")
	}
	return benchmark.Limit{Requests: uint64(c.Int("requests"))}, nil
}

func benchConfig(c *cli.Context) (cfg benchmark.Config, err error) {
	size, sizeErr := sizeValue(c, "size")
	pgSize, pgSizeErr := sizeValue(c, "pg-size")
	if err := cmp.Or(sizeErr, pgSizeErr); err != nil {
		return cfg, err
	}
	if cfg.Geometry, err = benchmark.NewGeometry(size, pgSize); err != nil {
		return cfg, usageError{commandPath(c), err}
	}
	if cfg.Jobs, err = benchmark.SelectJobs(listValue(c, "jobs")); err != nil {
		return cfg, usageError{commandPath(c), err}
	}
	if cfg.Limit, err = benchLimit(c); err != nil {
		return cfg, err
	}
	if err := quorumFromFlags(c, metadata.DefaultQuorum).Check(); err != nil {
		return cfg, usageError{commandPath(c), err}
	}
	cfg.Notify, cfg.Warn = notifier(c), warner(c)
	cfg.Progress = func(step string, total block.ByteCount) (func(block.ByteCount), func()) {
		p := startProgress(c, step, total)
		return p.add, p.end
	}
	if cfg.Gateways, err = parseGateways(c, listValue(c, "gateway")); err != nil {
		return cfg, err
	}
	return cfg, checkClientCertificates(cfg.Gateways)
}

// checkClientCertificates loads the files that the TLS addresses name. In a handshake, a missing file
// has the same error kind as a missing volume.
func checkClientCertificates(gateways []greet.Address) error {
	for _, at := range gateways {
		_, dir, name, isTLS, err := greet.ParseTLS(string(at))
		if isTLS && err == nil {
			_, err = certs.ClientConfig(dir, name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func runBench(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	cfg, err := benchConfig(c)
	if err != nil {
		return err
	}
	var spec metadata.VolumeSpec
	if err := chooseQuorum(ctx, c, m, &spec); err != nil {
		return err
	}
	cfg.Quorum = spec.Quorum
	running, stop := untilHangup(ctx)
	defer stop()
	report, err := benchmark.Run(running, m, cfg)
	if running.Err() != nil && ctx.Err() == nil {
		c.App.Metadata[hangupKey] = true
	}
	if report == nil {
		return suggestThreeCopies(running, m, cfg.Quorum, err)
	}
	out := benchJSON{report.Gateway.String(), uint64(cfg.Geometry.Size), uint64(cfg.Geometry.PGSize), cfg.Quorum.Copies, jsonList(report.Results, toBenchJobJSON)}
	return cmp.Or(printResult(c, out, out.table), err)
}

func toBenchJobJSON(r *benchmark.Result) benchJobJSON {
	return benchJobJSON{
		Name: r.Name, Title: r.Title, BlockSize: uint64(r.BlockSize), Depth: r.Depth, Seconds: r.Elapsed.Seconds(),
		IOPS: r.IOPS(), Bytes: r.Throughput(), Reads: toLatenciesJSON(&r.Reads), Writes: toLatenciesJSON(&r.Writes),
	}
}

func toLatenciesJSON(h *benchmark.Histogram) *latenciesJSON {
	if h.Count() == 0 {
		return nil
	}
	return &latenciesJSON{h.Count(), h.Quantile(0.5).Seconds(), h.Quantile(0.99).Seconds()}
}

// table prints a row for each job. A mixed job has the latency of its reads, and then of its writes.
func (b benchJSON) table(w *tabwriter.Writer) {
	printRow(w, "JOB", "WORKLOAD", "IOPS", "THROUGHPUT", "P50", "P99")
	for _, j := range b.Jobs {
		var p50, p99 []string
		for _, l := range []*latenciesJSON{j.Reads, j.Writes} {
			if l != nil {
				p50, p99 = append(p50, benchLatency(l.P50)), append(p99, benchLatency(l.P99))
			}
		}
		printRow(w, j.Name, j.Title, threeDigits(j.IOPS), humanRate(block.ByteCount(j.Bytes)), strings.Join(p50, "/"), strings.Join(p99, "/"))
	}
}

// benchLatency keeps three digits below a millisecond too.
func benchLatency(seconds float64) string {
	if seconds < 0.001 {
		return threeDigits(seconds*1e6) + "µs"
	}
	return humanLatency(seconds)
}
