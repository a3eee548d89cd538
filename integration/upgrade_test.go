//go:build system

package integration

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/release"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// releasedCommit is v0.1.0, the oldest release whose daemons this build must interoperate with.
const releasedCommit = "e4c845d"

func buildReleased(t *testing.T) string {
	t.Helper()
	return buildCommit(t, releasedCommit)
}

var buildCommit, install = cluster.BuildCommit, cluster.Install

// TestRollingUpgrade upgrades from v0.1.0, whose segment daemons take at least 3 s each because they
// do not announce a clean shutdown. By the end, the first daemon and the metadata leader have
// therefore run all their ten-second tasks. The test then tries v0.1.0 again, which must refuse the
// data directories without harming them.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	finishUpgrade(t, buildReleased(t), "an older release", "log format 5 is newer than the 3")
}

func TestRollingUpgradeFromLastRelease(t *testing.T) {
	t.Parallel()
	finishUpgrade(t, buildCommit(t, release.Last().Commit), release.Last().Version, "log format 5 is newer than format 4")
}

// finishUpgrade raises the cluster version halfway through an upgrade from the binary old. Afterwards
// that binary must refuse the data directories with the given message, and leave them intact.
func finishUpgrade(t *testing.T, old, shown, refusal string) {
	c, tester := upgradeAndCrash(t, filepath.Join(t.TempDir(), "sextant"), old, shown, true)
	for i := range 4 { // more than the volume can afford to lose
		ctx, cancel := context.WithTimeout(t.Context(), testutil.Patience())
		out, err := exec.CommandContext(ctx, old, "segment", "--data", c.DataDir(c.Segments[i]), "--zone", c.Zone(i),
			"--listen", "127.0.0.1:0", "--metadata", c.MetadataAddrs()).CombinedOutput()
		if cancel(); err == nil || !strings.Contains(string(out), refusal) {
			t.Fatalf("the released binary on an upgraded directory: %v\n%s", err, out)
		}
	}
	if err := c.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantServed(t, tester)
}

// TestRollbackToLastRelease downgrades all daemons before the cluster version has risen.
func TestRollbackToLastRelease(t *testing.T) {
	t.Parallel()
	program, old := filepath.Join(t.TempDir(), "sextant"), buildCommit(t, release.Last().Commit)
	c, tester := upgradeAndCrash(t, program, old, release.Last().Version, false)
	for _, daemons := range []string{cluster.Build(t), old} {
		install(t, daemons, program)
		if err := c.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantServed(t, tester)
		install(t, old, program) // the released commands must work with either
		if _, err := c.Sextant(t.Context(), "status", "--wait", "healthy", "--timeout", "1m"); err != nil {
			t.Fatal(err)
		}
		c.KillAll()
		tester.ServerDied()
	}
}

// upgradeAndCrash installs the binary old as program, and starts a cluster. It upgrades that to this
// build, a daemon at a time as docs/operating/upgrade.md describes, under load from a client that
// always has a gateway. It then kills the whole cluster. No acknowledged write may be lost, and no
// request may wait for longer than one daemon's restart.
//
// Once the first segment daemon is upgraded, status must show the old daemons' version as shown. If
// finish is set, the cluster version is raised at that time.
func upgradeAndCrash(t *testing.T, program, old, shown string, finish bool) (*cluster.Cluster, *stamp.Tester) {
	install(t, old, program)
	c := cluster.Start(t, cluster.Options{Binary: program, Metadata: 3, Gateways: 2, Extra: rollingLogs()})
	mustCreateSized(t, c, "v", "64MiB", "16MiB")
	tester, err := stamp.New(stamp.Config{URI: c.URI(0, "v"), Writer: 1, Seed: 1, Blocks: 8192, MaxBlocks: 32, Pace: restartRate})
	if err != nil {
		t.Fatal(err)
	}
	stop := load(t.Context(), tester)
	runFor(t, tester, 300)
	install(t, cluster.Build(t), program)
	for _, d := range append(append([]*cluster.Daemon{}, c.Metadata...), c.Segments...) {
		began := time.Now()
		if err := d.Stop(); err != nil {
			t.Fatal(err)
		}
		if err := d.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		back := time.Since(began)
		await(t, time.Minute, "healthy after "+d.Name(), func() bool {
			s, err := askStatus(t.Context(), c)
			return err == nil && s.Healthy
		})
		t.Logf("%s: back after %v, healthy after %v", d.Name(), back.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
		if d == c.Segments[0] {
			await(t, time.Minute, "shown as an upgrade", func() bool {
				out, _ := c.Sextant(t.Context(), "status")
				return strings.Contains(string(out), " daemons, 4 run ") && strings.Contains(string(out), " run "+shown+".")
			})
		}
		if d == c.Segments[0] && finish {
			mustAdmin(t, c, "cluster", "upgrade")
		}
		runFor(t, tester, 100)
	}
	if stall := tester.Counts().LongestStall; stall > testutil.Limit(5*time.Second) {
		t.Errorf("the client had no answer for %v", stall)
	}
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	for i, d := range c.Gateways { // move the client to the other gateway before stopping this one
		tester.SetURI(c.URI(1-i, "v"))
		if err := d.Stop(); err != nil {
			t.Fatal(err)
		}
		stop = load(t.Context(), tester)
		runFor(t, tester, 300)
		if err := d.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := stop(); err != nil {
			t.Fatal(err)
		}
	}
	stop = load(t.Context(), tester)
	runFor(t, tester, 300)
	c.KillAll()
	if err := stop(); err != nil && !errors.Is(err, block.Closed) {
		t.Fatal(err)
	}
	tester.ServerDied()
	return c, tester
}
