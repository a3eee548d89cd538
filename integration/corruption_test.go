//go:build system

package integration

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/logstore"
)

// damagedBytes is the amount of data in the volume whose log is damaged.
const damagedBytes = 32 * block.MiB

// TestCorruptionIsDetectedAndRepaired corrupts one byte in the log of one of six daemons. The client must still read
// what it wrote, and status and a metric must report the damage (B3, S2, T14).
func TestCorruptionIsDetectedAndRepaired(t *testing.T) {
	t.Parallel()
	for name, d := range map[string]struct {
		place   func(t *testing.T, dir, segment string) place
		running bool // corrupt the byte while the daemon is running
		// scrubbed means that only a scrub finds the damage. Reads miss it, and so does startup,
		// which reads the file's footer. A new disk's first scrub may already have passed it.
		scrubbed bool
	}{
		"payload":                  {payloadPlace, false, false},
		"payload of a live daemon": {payloadPlace, true, false},
		"descriptor":               {descriptorPlace, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := cluster.Start(t, cluster.Options{Extra: rollingLogs()})
			mustCreate(t, c, "v")
			image := randomFile(t, damagedBytes, 2)
			tool(t, "libnbd-bin", "nbdcopy", "--flush", image, c.URI(0, "v"))
			sextant, _ := operator(t, c)
			sextant("status", "--wait", "healthy", "--timeout", "2m") // the victim has all the data
			victim, segment := mustFirstCopy(t, c, "v")
			log := filepath.Join(c.DataDir(victim), "log")
			// The log can be inspected only while the daemon is stopped.
			if err := victim.Stop(); err != nil {
				t.Fatal(err)
			}
			at := d.place(t, log, segment)
			if !d.running {
				at.flip(t)
			}
			if err := victim.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			if d.running {
				mustReadBack(t, c.URI(0, "v"), image)
				at.flip(t)
			}
			look := func() { mustReadDamage(t, c, victim, image) }
			if d.scrubbed {
				look = func() { mustScrub(t, c, victim) }
			}
			mustBeDetected(t, c, victim, image, look)
		})
	}
}

// mustReadDamage reads the volume while the victim is the only daemon that runs, so that no other
// copy can answer. The read of the damaged block waits until the others are back.
func mustReadDamage(t *testing.T, c *cluster.Cluster, victim *cluster.Daemon, image string) {
	t.Helper()
	want, err := os.ReadFile(image)
	if err != nil {
		t.Fatal(err)
	}
	met := func() bool { return metric(t, victim.Addr("http"), "sextant_log_damages") > 0 }
	conn := dial(t, c.URI(0, "v"))
	if err := conn.Read(make([]byte, block.Size), 0); err != nil { // opens the group, which needs a quorum
		t.Fatal(err)
	}
	await(t, time.Minute, "healthy", func() bool { return met() || mustStatus(t, c).Healthy })
	others := slices.DeleteFunc(slices.Clone(c.Segments), func(d *cluster.Daemon) bool { return d == victim })
	for _, d := range others {
		d.Kill()
	}
	got, read := make([]byte, len(want)), make(chan error, 1)
	go func() {
		var err error
		for off := 0; off < len(got) && err == nil; off += int(block.MiB) {
			err = conn.Read(got[off:][:block.MiB], block.Offset(off))
		}
		read <- err
	}()
	await(t, time.Minute, "read from the damaged copy", met)
	for _, d := range others {
		if err := d.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if err := <-read; err != nil || !bytes.Equal(got, want) {
		t.Fatalf("the client did not read what it wrote: %v", err)
	}
}

// mustScrub requests a scrub. If a requested one is already running, it may be past the damage, in
// which case the next one finds it.
func mustScrub(t *testing.T, c *cluster.Cluster, d *cluster.Daemon) {
	t.Helper()
	mustAdmin(t, c, "node", "scrub", d.Addr("node"))
}

// mustBeDetected calls look until the victim has found its damage, then checks that the damage is
// reported and repaired.
func mustBeDetected(t *testing.T, c *cluster.Cluster, victim *cluster.Daemon, image string, look func()) {
	t.Helper()
	await(t, time.Minute, "found by the daemon", func() bool {
		look()
		return metric(t, victim.Addr("http"), "sextant_log_damages") > 0
	})
	var s status
	await(t, 10*time.Second, "reported by status", func() bool {
		s = mustStatus(t, c)
		for _, n := range s.Nodes {
			if n.ID == victim.Addr("node") && n.Damaged > 0 {
				return true
			}
		}
		return false
	})
	// The damage is a problem only until it is repaired, which may already have happened.
	for _, n := range s.Nodes {
		if n.ID == victim.Addr("node") && n.Unmended > 0 && (s.Healthy || s.problem("node "+n.ID, "damaged", "not repaired") == "") {
			t.Errorf("damage is no problem to status: %+v", s)
		}
	}
	// After the repair, the victim must be able to serve all data alone. Keep the volume attached:
	// a detached one would be closed, and could not be reopened with one copy.
	dial(t, c.URI(0, "v"))
	await(t, time.Minute, "repaired", func() bool {
		mustReadBack(t, c.URI(0, "v"), image)
		// Damage to a header that a checkpoint has superseded affects no block, so there may be
		// nothing to repair.
		whole := metric(t, victim.Addr("http"), "sextant_bad_blocks") == 0
		return whole && len(mustStatus(t, c).Unhealthy) == 0
	})
	for _, d := range c.Segments {
		if d != victim {
			d.Kill()
		}
	}
	mustReadBack(t, c.URI(0, "v"), image)
}

// place is a byte in a log file.
type place struct {
	file string
	off  int64
}

// flip changes one bit of the byte, on the disk and in the page cache.
func (p place) flip(t *testing.T) {
	t.Helper()
	f, err := os.OpenFile(p.file, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, p.off); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 0x10
	if _, err := f.WriteAt(b, p.off); err != nil {
		t.Fatal(err)
	}
	if err := f.Sync(); err != nil {
		t.Fatal(err)
	}
}

// errFound stops an inspection early.
var errFound = errors.New("found")

// payloadPlace returns a position in the middle of a client write's payload, a few batches into the
// log.
func payloadPlace(t *testing.T, dir, segment string) (p place) {
	t.Helper()
	number := -1
	inspect(t, dir, func(b logstore.BatchInfo, r logstore.RecordInfo) bool {
		if r.Type == "config" && r.SegmentID == segment {
			number = r.Segment
		}
		if r.Type != "write" || r.Count < 8 || b.Batch < 4 || r.Segment != number {
			return false
		}
		p = place{filepath.Join(dir, b.File), int64(r.Payload) + 3*block.Size + 1234}
		return true
	})
	return p
}

// descriptorPlace returns a position in a record descriptor, within a batch header.
func descriptorPlace(t *testing.T, dir, _ string) (p place) {
	t.Helper()
	inspect(t, dir, func(b logstore.BatchInfo, r logstore.RecordInfo) bool {
		if r.Type != "write" || b.Batch < 4 {
			return false
		}
		p = place{filepath.Join(dir, b.File), int64(b.Offset) + 64 + 9}
		return true
	})
	return p
}

// mustFirstCopy returns a daemon that has a copy of a volume's first group, and the ID of its
// segment.
func mustFirstCopy(t *testing.T, c *cluster.Cluster, volume string) (*cluster.Daemon, string) {
	t.Helper()
	out, err := c.Sextant(t.Context(), "pg", "show", volume, "0", "--output", "json")
	if err != nil {
		t.Fatal(err)
	}
	var group struct {
		Segments []struct{ ID, Node string }
	}
	if err := json.Unmarshal(out, &group); err != nil || len(group.Segments) != 6 {
		t.Fatalf("%v in %s", err, out)
	}
	for _, d := range c.Segments {
		if d.Addr("node") == group.Segments[0].Node {
			return d, group.Segments[0].ID
		}
	}
	t.Fatalf("no daemon is node %s", group.Segments[0].Node)
	return nil, ""
}

// inspect calls found for each record of a log until it returns true, and fails the test if it
// never does.
func inspect(t *testing.T, dir string, found func(logstore.BatchInfo, logstore.RecordInfo) bool) {
	t.Helper()
	var batch logstore.BatchInfo
	_, err := logstore.Inspect(vfs.OS(), dir, logstore.Inspector{
		Batch: func(b logstore.BatchInfo) error { batch = b; return nil },
		Record: func(r logstore.RecordInfo) error {
			if found(batch, r) {
				return errFound
			}
			return nil
		},
	})
	if !errors.Is(err, errFound) {
		t.Fatalf("no such record in %s (%v)", dir, err)
	}
}
