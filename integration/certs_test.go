//go:build system

package integration

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// TestC8EnableTLSWhileServing migrates a cluster to TLS and back as docs/operating/tls.md describes, one step
// and one daemon at a time, under load from a client that always has a gateway. No request may fail
// and no acknowledged write may be lost. The cluster starts on the released build. Only the soak tier
// migrates back.
func TestC8EnableTLSWhileServing(t *testing.T) {
	t.Parallel()
	program := filepath.Join(t.TempDir(), "sextant")
	install(t, buildReleased(t), program)
	c := cluster.Start(t, cluster.Options{Binary: program, Certs: true, Segments: 3, Gateways: 2, Extra: rollingLogs()})
	if _, err := c.Sextant(t.Context(), "volume", "create", "v", "--size", "64MiB", "--pg-size", "16MiB", "--copies", "3", "--write-quorum", "2", "--read-quorum", "2"); err != nil {
		t.Fatal(err)
	}
	tester, err := stamp.New(stamp.Config{URI: c.URI(0, "v"), Writer: 1, Seed: 1, Blocks: 8192, MaxBlocks: 32, Pace: restartRate})
	if err != nil {
		t.Fatal(err)
	}
	install(t, cluster.Build(t), program)
	steps := []string{"accept", "on", "require", "on", "accept", ""}
	for _, step := range testutil.Size(steps[:3], steps) {
		if err := c.SetTLS(step); err != nil {
			t.Fatal(err)
		}
		stop := load(t.Context(), tester)
		for _, d := range append(append([]*cluster.Daemon{}, c.Metadata...), c.Segments...) {
			if err := d.Stop(); err != nil {
				t.Fatal(err)
			}
			if err := d.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			await(t, time.Minute, "healthy after "+d.Name()+" takes the step to "+step, func() bool {
				s, err := askStatus(t.Context(), c)
				return err == nil && s.Healthy
			})
			runFor(t, tester, 20)
		}
		if err := stop(); err != nil {
			t.Fatal(err)
		}
		for i, d := range c.Gateways { // move the client to the other gateway before stopping this one
			tester.SetURI(c.URI(1-i, "v"))
			if err := d.Stop(); err != nil {
				t.Fatal(err)
			}
			stop := load(t.Context(), tester)
			runFor(t, tester, 20)
			if err := d.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			if err := stop(); err != nil {
				t.Fatal(err)
			}
		}
	}
	wantServed(t, tester)
}
