package benchmark

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/sextantdisk/sextant/attach/greet"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// Config describes a run. All fields are required.
type Config struct {
	Gateways []greet.Address // the first that answers is used
	Geometry block.Geometry  // from NewGeometry
	Quorum   metadata.Quorum // must be valid
	Jobs     []Job
	Limit    Limit // of each job
	// Notify receives messages for the operator, and Warn those that affect the results.
	Notify, Warn func(string)
	// Progress is called before the fill and before each job. total is 0 if it is unknown.
	Progress func(step string, total block.ByteCount) (add func(block.ByteCount), end func())
}

// Report is the result of a run.
type Report struct {
	Gateway greet.Address
	Results []*Result
}

// NewGeometry returns the geometry of a scratch volume. If pgSize is 0, the volume has four groups,
// as in the published figures, or more if they would exceed the default size. Error kind: Invalid.
func NewGeometry(size, pgSize block.ByteCount) (block.Geometry, error) {
	quarter := min(max((size/4).RoundUp(block.MiB), block.MinPGSize), block.DefaultPGSize)
	g := block.Geometry{Size: size, PGSize: cmp.Or(pgSize, quarter)}
	if size%block.MiB != 0 {
		return g, block.Errorf(block.Invalid, "volume size %v is not a multiple of 1MiB", size)
	}
	return g, g.Check()
}

// Run creates a scratch volume, fills it, runs the jobs, and deletes it. Even with an error, it
// returns a report if any job has finished. Error kinds: NoSpace, Unavailable, Mismatch; any from
// CreateVolume.
func Run(ctx context.Context, m *metadata.Client, cfg Config) (report *Report, err error) {
	at, err := firstReachable(ctx, cfg.Gateways)
	if err != nil {
		return nil, err
	}
	if err := deleteLeftovers(ctx, m, stepTimeout, cfg.Notify, cfg.Warn); err != nil {
		return nil, err
	}
	if err := checkSpace(ctx, m, cfg.Quorum, cfg.Geometry.Size); err != nil {
		return nil, err
	}
	id := metadata.NewVolumeID()
	v, err := createScratch(ctx, m, id, &cfg)
	if err == nil {
		report, err = measure(ctx, at, &v, &cfg)
	}
	left := deleteScratch(ctx, m, id) // a creation that failed may have taken effect
	if err != nil && left != nil && !v.ID.IsZero() {
		return report, fmt.Errorf("%w; %w", err, left)
	}
	return report, cmp.Or(err, left)
}

// pingTimeout is how long a gateway may take to greet before the next one is tried.
const pingTimeout = 10 * time.Second

func firstReachable(ctx context.Context, gateways []greet.Address) (greet.Address, error) {
	var failures []string
	for _, at := range gateways {
		limited, cancel := context.WithTimeout(ctx, pingTimeout)
		err := greet.Ping(limited, at)
		cancel()
		if err == nil || ctx.Err() != nil {
			return at, ctx.Err()
		}
		failures = append(failures, err.Error())
	}
	return "", block.Errorf(block.Unavailable, "%s. Check that a gateway is running, or name another with --gateway", strings.Join(failures, "; "))
}

// measure keeps one connection throughout, which stops other runs from deleting the volume (L23).
func measure(ctx context.Context, at greet.Address, v *metadata.Volume, cfg *Config) (*Report, error) {
	conn, err := openScratch(ctx, at, v)
	if err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}
	defer conn.Close()
	release := context.AfterFunc(ctx, func() { conn.Close() })
	defer release()
	size := v.Geometry.Size
	cfg.Notify(fmt.Sprintf("measuring through gateway %s on scratch volume %s (%v, %s)", at, v.Name, size, block.Counted(v.Quorum.Copies, "copy")))

	l := newLoad(conn, size)
	step := func(title string, j Job, limit Limit) (*Result, error) {
		add, end := cfg.Progress(title, block.ByteCount(limit.Requests)*j.BlockSize)
		defer end()
		r, err := l.run(j, limit, add)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", title, cmp.Or(ctx.Err(), err))
		}
		return r, nil
	}
	// Reads of blocks that were never written would not touch a disk.
	if _, err := step("filling the volume", longWrites, Limit{Requests: uint64(size / longWrites.BlockSize)}); err != nil {
		return nil, err
	}
	var report *Report
	for i, j := range cfg.Jobs {
		r, err := step(fmt.Sprintf("job %d of %d, %s", i+1, len(cfg.Jobs), j.Name), j, cfg.Limit)
		if err != nil {
			return report, err
		}
		if report == nil {
			report = &Report{Gateway: at}
		}
		report.Results = append(report.Results, r)
	}
	l.disconnect()
	return report, nil
}
