//go:build system

package integration

import (
	"bytes"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/block"
)

// wipe has a daemon that does not run begin on an empty disk.
func wipe(tb testing.TB, c *cluster.Cluster, d *cluster.Daemon) {
	tb.Helper()
	if err := os.RemoveAll(c.DataDir(d)); err != nil {
		tb.Fatal(err)
	}
}

// firstInGroup writes to a group of 1 MiB for the first time: the metadata service must
// decide where it is.
func firstInGroup(tb testing.TB, c *cluster.Cluster, group byte) {
	tb.Helper()
	conn := dial(tb, c.URI(0, "v"))
	if err := conn.Write(pattern('0'+group), block.Offset(group)*block.Offset(block.MiB)); err != nil {
		tb.Fatal(err)
	}
	conn.Close()
}

// TestD8AllMembersWipedInTurn: each metadata member loses its disk once, the one that made
// the cluster among them, is removed and joins with an empty folder. In the end no folder
// is left that was there at the beginning, and everything is known.
func TestD8AllMembersWipedInTurn(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Metadata: 3, Extra: rollingLogs()})
	mustCreateSized(t, c, "v", "8MiB", "1MiB")
	firstInGroup(t, c, 0)
	for i, m := range c.Metadata {
		m.Kill()
		wipe(t, c, m)
		if _, err := c.Sextant(t.Context(), "member", "remove", m.Name()); err != nil {
			t.Fatal(err)
		}
		mustStart(t, m)
		firstInGroup(t, c, byte(i+1))
	}
	for _, m := range c.Metadata { // each may be missing
		m.Kill()
		firstInGroup(t, c, 4)
		p, conn := make([]byte, block.Size), dial(t, c.URI(0, "v"))
		for g := range byte(5) {
			if err := conn.Read(p, block.Offset(g)*block.Offset(block.MiB)); err != nil || !bytes.Equal(p, pattern('0'+g)) {
				t.Errorf("without %s group %d reads as %q (%v)", m.Name(), g, p[0], err)
			}
		}
		conn.Close()
		mustStart(t, m)
	}
}

// TestPowerCutWithMetadataAwayBefore: the metadata service is away for a while, and so
// has noted nothing of what was written meanwhile, when all machines lose their power.
// All copies count at once, and the volume is whole.
func TestPowerCutWithMetadataAwayBefore(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Metadata: 3, Extra: rollingLogs()})
	mustCreateSized(t, c, "v", "8MiB", "1MiB")
	conn := dial(t, c.URI(0, "v"))
	mustWrite(t, conn, 1)
	for _, m := range c.Metadata {
		m.Kill()
	}
	away := time.Now()
	for b := byte(2); time.Since(away) < 2*noted; b = b%200 + 1 {
		mustWrite(t, conn, b)
	}
	mustWrite(t, conn, 201)
	c.KillAll()
	cut := time.Now()
	if err := c.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	b, err := firstByte(t, c.URI(0, "v"))
	if err != nil || b != 201 {
		t.Errorf("the volume reads as %d (%v), last written was 201", b, err)
	}
	t.Logf("read %v after the power was back", time.Since(cut).Round(10*time.Millisecond))
	await(t, time.Minute, "healthy", func() bool {
		s, err := askStatus(t.Context(), c)
		return err == nil && s.Healthy
	})
}

// TestOlderDisksAfterTwoChanges: three of a group's first six disks come back as they
// were before two of them were replaced. They are a read quorum of what was in force
// then, and agree with each other. Alone they serve nothing; with the others the volume
// has what was written last.
func TestOlderDisksAfterTwoChanges(t *testing.T) {
	t.Parallel()
	r := newReplacing(t, "16MiB")
	conn := dial(t, r.c.URI(0, "v"))
	mustWrite(t, conn, 1)
	var back []*cluster.Daemon
	saved := make(map[*cluster.Daemon]string)
	for zone := range 3 {
		d := r.daemon(r.member(zone))
		if err := d.Stop(); err != nil {
			t.Fatal(err)
		}
		back, saved[d] = append(back, d), save(t, r.c, d)
		mustStart(t, d)
	}
	for zone := 1; zone < 3; zone++ {
		await(t, time.Minute, "complete", func() bool { return len(mustStatus(t, r.c).Unhealthy) == 0 })
		if _, err := r.c.Sextant(t.Context(), "pg", "replace", "v", "0", "--segment", r.nodes[r.member(zone)], "--to", r.nodes[r.free(zone)], "--wait"); err != nil {
			t.Fatal(err)
		}
	}
	for b := byte(2); b < 8; b++ {
		mustWrite(t, conn, b)
	}
	written := time.Now()
	await(t, time.Minute, "older than what is noted of its length", func() bool { return time.Since(written) > noted })
	for _, d := range append(append([]*cluster.Daemon{}, r.c.Segments...), r.c.Gateways...) {
		d.Kill()
	}
	for _, d := range back {
		putBack(t, r.c, d, saved[d])
	}
	mustStart(t, back...)
	mustStart(t, r.c.Gateways...)
	found := make(chan string, 1)
	go func() {
		b, err := firstByte(t, r.c.URI(0, "v"))
		found <- fmt.Sprint(b, err)
	}()
	select {
	case got := <-found:
		t.Errorf("from older disks alone the volume reads as %s", got)
		return
	case <-time.After(3 * time.Second):
	}
	if err := r.c.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := <-found; got != fmt.Sprint(7, nil) {
		t.Errorf("with all disks there the volume reads as %s, last written was 7", got)
	}
}
