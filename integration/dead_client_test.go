//go:build system

package integration

import (
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/block"
)

// TestD12DeadClientsWritesAreDropped kills a client that has the maximum number of writes waiting for
// a quorum, and one more queued. The same machine reconnects and writes the queued write's block.
// When the quorum returns, the newer write must win.
func TestD12DeadClientsWritesAreDropped(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	mustCreate(t, c, "v")
	first := dial(t, c.URI(0, "v"))
	if err := first.Write(fill('1', block.Size), 0); err != nil {
		t.Fatal(err)
	}
	for round, end := range []func(*rawNBD){(*rawNBD).vanish, func(r *rawNBD) { r.Close() }} {
		for _, s := range c.Segments[:3] {
			if err := s.Pause(); err != nil {
				t.Fatal(err)
			}
		}
		const inFlight = 1024 // the per-connection limit
		dead := dialNBD(t, c.Gateways[0].Addr("listen"), "v")
		for i := range inFlight + 1 {
			off := block.Offset(inFlight-i) * 512 // the last write targets the first block
			dead.put(append(header(nbdWrite, i, off, 512), fill('d', 512)...))
		}
		await(t, time.Minute, "all that may be under way", func() bool {
			return metric(t, c.Gateways[0].Addr("http"), "sextant_nbd_in_flight_bytes") >= inFlight*block.Size
		})
		end(dead)
		newer, done := dial(t, c.URI(0, "v")), make(chan error, 1)
		go func() { done <- newer.Write(fill('n', 512), 0) }()
		for _, s := range c.Segments[:3] {
			if err := s.Resume(); err != nil {
				t.Fatal(err)
			}
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		p := make([]byte, 512)
		for until := time.Now().Add(time.Second); time.Now().Before(until); {
			if err := newer.Read(p, 0); err != nil || p[0] != 'n' {
				t.Fatalf("round %d: the newer write reads as %q (%v)", round, p[0], err)
			}
		}
	}
}
