package benchmark

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/attach/greet"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clustertest"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/nbd"
	"github.com/sextantdisk/sextant/nbd/nbdtest"
)

// start returns a cluster, and the smallest run on it.
func start(t *testing.T) (*metadata.Client, Config) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Options{NoBackup: true})
	g, err := NewGeometry(block.MiB, 0)
	testutil.Must(t, err)
	testutil.Eventually(t, "the nodes report their space", func() bool { return checkSpace(t.Context(), c.Client, metadata.DefaultQuorum, g.Size) == nil })
	cfg := Config{
		Gateways: []greet.Address{greet.Address("unix:" + c.Socket)}, Geometry: g, Quorum: metadata.DefaultQuorum,
		Jobs: Jobs[:1], Limit: Limit{Requests: 2}, Notify: func(message string) { t.Log(message) },
	}
	cfg.Warn = cfg.Notify
	return c.Client, afterFill(cfg, func() {})
}

// afterFill makes a run call f before its first job.
func afterFill(cfg Config, f func()) Config { return afterJobs(cfg, 0, f) }

// afterJobs makes a run call f before the job that follows the first n.
func afterJobs(cfg Config, n int, f func()) Config {
	steps := 0
	cfg.Progress = func(string, block.ByteCount) (func(block.ByteCount), func()) {
		if steps++; steps == n+2 {
			f()
		}
		return func(block.ByteCount) {}, func() {}
	}
	return cfg
}

// remaining returns the volumes, including those in the trash, and checks their number.
func remaining(t *testing.T, m *metadata.Client, want int) []metadata.Volume {
	t.Helper()
	all, err := m.Volumes(t.Context())
	testutil.Must(t, err)
	if all = slices.DeleteFunc(all, func(v metadata.Volume) bool { return v.Gone() }); len(all) != want {
		t.Fatalf("want %d volumes, got %+v", want, all)
	}
	return all
}

func TestL23ConcurrentRunsKeepTheirVolumes(t *testing.T) {
	m, cfg := start(t)
	_, err := Run(t.Context(), m, afterFill(cfg, func() {
		warned := false
		cfg.Warn = func(string) { warned = true }
		_, err := Run(t.Context(), m, cfg)
		testutil.Must(t, err)
		if !warned {
			t.Error("the second run does not warn about the first")
		}
		if v := remaining(t, m, 1)[0]; !v.Unsaved || v.PGs == 0 {
			t.Errorf("the scratch volume is backed up, or empty: %+v", v)
		}
	}))
	testutil.Must(t, err)
	remaining(t, m, 0)
}

func TestL23OnlyLeftoversAreDeleted(t *testing.T) {
	m, cfg := start(t)
	lookalike, err := m.CreateVolume(t.Context(), metadata.VolumeSpec{Name: scratchName(block.VolumeID{1}), Geometry: cfg.Geometry, Quorum: cfg.Quorum})
	testutil.Must(t, err)

	// A volume without data is spared until its run has had time to connect.
	_, err = createScratch(t.Context(), m, metadata.NewVolumeID(), &cfg)
	testutil.Must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if err := deleteLeftovers(ctx, m, time.Hour, func(string) { cancel() }, cfg.Warn); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	remaining(t, m, 2)
	testutil.Must(t, deleteLeftovers(t.Context(), m, 0, cfg.Notify, cfg.Warn))
	remaining(t, m, 1)

	killed, err := createScratch(t.Context(), m, metadata.NewVolumeID(), &cfg)
	testutil.Must(t, err)
	_, err = measure(t.Context(), cfg.Gateways[0], &killed, &cfg)
	testutil.Must(t, err)
	testutil.Eventually(t, "the gateway closes the volume", func() bool {
		v, err := m.Volume(t.Context(), killed.Name)
		return err == nil && v.State == metadata.Closed
	})
	_, err = Run(t.Context(), m, cfg)
	testutil.Must(t, err)
	if v := remaining(t, m, 1)[0]; v.ID != lookalike.ID || v.Epoch != 0 {
		t.Errorf("the user's volume was deleted or opened: %+v", v)
	}
}

func TestFailedRunReportsFinishedJobs(t *testing.T) {
	m, cfg := start(t)
	v, err := createScratch(t.Context(), m, metadata.NewVolumeID(), &cfg)
	testutil.Must(t, err)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	cfg.Jobs = Jobs[:3]
	cfg = afterJobs(cfg, 1, func() {
		cfg.Limit = Limit{} // the second job may still finish, but the third cannot
		interrupt()
	})
	report, err := measure(ctx, cfg.Gateways[0], &v, &cfg)
	if !errors.Is(err, context.Canceled) || report == nil || report.Results[0].Name != Jobs[0].Name {
		t.Errorf("got %v, %v; want the first job's result, and the interrupt", report, err)
	}
}

// anyName serves one disk under every name, as a proxy for a volume does.
type anyName struct{ *nbdtest.Backend }

func (b anyName) Open(ctx context.Context, c nbd.Caller, _ string) (nbd.Device, nbd.Export, error) {
	return b.Backend.Open(ctx, c, "db")
}

func TestL23FailedRunLeavesNothing(t *testing.T) {
	m, cfg := start(t)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	fails := func(cfg Config, want error) {
		t.Helper()
		if report, err := Run(ctx, m, cfg); report != nil || !errors.Is(err, want) {
			t.Errorf("got %v, %v; want %v", report, err, want)
		}
		remaining(t, m, 0)
	}

	large := cfg
	large.Geometry = block.Geometry{Size: 600 * block.MiB, PGSize: block.GiB} // fits once, but not twice
	fails(large, block.NoSpace)

	other := nbdtest.NewBackend(nbd.Export{Name: "db", Description: greet.DescriptionPrefix, Size: block.MiB, MinBlock: 1, PreferredBlock: block.Size})
	other.Hook = func(*nbd.Request) bool { t.Error("another disk got a request"); return false }
	proxied := cfg
	proxied.Gateways = []greet.Address{greet.Address(nbdtest.Serve(t, nbd.Config{Backend: anyName{other}}).Addr)}
	fails(proxied, block.Mismatch)

	cfg.Limit = Limit{}
	fails(afterFill(cfg, interrupt), context.Canceled)
}
