//go:build system

package integration

import (
	"flag"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
)

var (
	hydrateAway  = flag.Duration("hydrate.away", 2*time.Second, "how long a daemon is down under load")
	hydrateSize  = flag.Int("hydrate.size", 64, "MiB of the volume")
	hydrateRatio = flag.Float64("hydrate.ratio", 0, "the least rate of a full hydration, as a part of what cp with fsync reaches")
)

// hydrateFixture is a cluster whose disks are small, so that logs are cleaned.
type hydrateFixture struct {
	*replaceFixture
	tester *stamp.Tester
	image  string
}

// overwrite writes the first half of the volume.
func (h *hydrateFixture) overwrite() {
	h.tb.Helper()
	tool(h.tb, "libnbd-bin", "nbdcopy", "--flush", h.image, h.c.URI(0, "v"))
}

// TestHydrationSpeed tests three ways to catch up. After a short outage a daemon fetches only the
// records that it missed. After one so long that the logs have been cleaned, it fetches leaves. A
// lost disk's copy is rebuilt from the others. In the end all six copies are equal (R20, R21, R22).
// The bench tool's hydrate subcommand runs the long version.
func TestHydrationSpeed(t *testing.T) {
	t.Parallel()
	size := block.ByteCount(*hydrateSize) * block.MiB
	capacity := min(6*size, max(3*size, 8*block.GiB))
	h := &hydrateFixture{
		replaceFixture: newReplaceFixture(t, size.String(), "--capacity", capacity.String(), "--log-file-size", max(8*block.MiB, size/16).String()),
		image:          randomFile(t, size/2, 1),
	}
	dial(t, h.c.URI(0, "v")) // keep the volume open on the gateway
	h.overwrite()
	var err error
	h.tester, err = stamp.New(stamp.Config{URI: h.c.URI(0, "v"), Writer: 1, Seed: 2, First: stamp.Number(size / 2 / block.Size), Blocks: 8192})
	if err != nil {
		t.Fatal(err)
	}
	h.byRecords(t)
	h.byLeaves(t)
	if err := h.tester.Verify(t.Context()); err != nil {
		t.Fatal(err)
	}
	h.fromEmptyDisk(t)
}

// byRecords kills a daemon under load, and checks that it catches up from records.
func (h *hydrateFixture) byRecords(t *testing.T) {
	away, stays := h.member(0), h.member(1)
	stop := load(t.Context(), h.tester)
	runFor(t, h.tester, 200)
	h.daemon(away).Kill()
	before, start := h.bytesOf(stays, "log_client_bytes_total"), time.Now()
	await(t, *hydrateAway+time.Minute, "down for long enough", func() bool { return time.Since(start) >= *hydrateAway })
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	missed := h.bytesOf(stays, "log_client_bytes_total") - before
	start = time.Now()
	if err := h.daemon(away).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	h.awaitComplete("back by records")
	moved, leaves := h.bytesOf(away, "log_client_bytes_total"), h.bytesOf(away, "hydrated_bytes_total")
	t.Logf("down for %v under load: %v missed, %v transferred (%v from peers, %v in leaves), complete after %v",
		*hydrateAway, missed, moved, h.bytesOf(away, "caught_up_bytes_total"), leaves, time.Since(start).Round(time.Millisecond))
	if leaves > 0 || moved < missed*8/10 || moved > missed*13/10+16*block.MiB {
		t.Errorf("%v were missed and %v moved, %v in leaves", missed, moved, leaves)
	}
}

// byLeaves keeps a daemon down until the others have cleaned their logs. Each cleans only when it
// needs space. If one still has all the records, the daemon fetches those and the test tries again.
func (h *hydrateFixture) byLeaves(t *testing.T) {
	for tries := 1; !h.longOutage(t, tries == 5); tries++ {
	}
}

// longOutage makes one attempt and reports whether the daemon caught up from leaves. If last is
// set, anything else fails the test.
func (h *hydrateFixture) longOutage(t *testing.T, last bool) bool {
	away, stays := h.member(0), h.member(1)
	h.daemon(away).Kill()
	before := h.bytesOf(stays, "log_client_bytes_total")
	for range 16 {
		h.overwrite()
	}
	missed := h.bytesOf(stays, "log_client_bytes_total") - before
	start := time.Now()
	if err := h.daemon(away).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	h.awaitComplete("back by leaves")
	records, leaves := h.bytesOf(away, "caught_up_bytes_total"), h.bytesOf(away, "hydrated_bytes_total")
	t.Logf("down for %v of writes: %v arrived in leaves, %v in records, complete after %v", missed, leaves, records, time.Since(start).Round(time.Millisecond))
	ok := leaves > 0 && leaves+records <= missed/2
	if !ok && last {
		t.Errorf("%v were missed; %v came in leaves, %v in records", missed, leaves, records)
	}
	return ok || last
}

// fromEmptyDisk loses a disk and rebuilds its copy on a new node.
func (h *hydrateFixture) fromEmptyDisk(t *testing.T) {
	lost, fresh := h.member(2), h.free(2)
	h.daemon(lost).Kill()
	if err := os.RemoveAll(h.c.DataDir(h.daemon(lost))); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	h.begin(lost, fresh)
	h.replaced(lost, fresh)
	took := time.Since(start)
	h.awaitComplete("rebuilt")
	moved := h.bytesOf(fresh, "hydrated_bytes_total")
	copied := copyTime(t, h.image)
	rate, peer := float64(moved)/1e6/took.Seconds(), float64(*hydrateSize)/2*float64(block.MiB)/1e6/copied.Seconds()
	ratio := rate / peer
	t.Logf("disk lost: %v in %v, from the order to the end of the change, %.0f MB/s; cp with fsync of %d MiB took %v, %.0f MB/s; ratio %.2f",
		moved, took.Round(time.Millisecond), rate, *hydrateSize/2, copied.Round(time.Millisecond), peer, ratio)
	if moved == 0 || ratio < *hydrateRatio {
		t.Errorf("%v came in leaves, at %.2f of what cp reaches; %.2f are wanted", moved, ratio, *hydrateRatio)
	}
}

// copyTime returns how long it takes to copy a file and fsync the copy.
func copyTime(t *testing.T, name string) time.Duration {
	t.Helper()
	from, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	to, err := os.Create(filepath.Join(t.TempDir(), "copy"))
	if err != nil {
		t.Fatal(err)
	}
	defer to.Close()
	start := time.Now()
	if _, err := io.Copy(struct{ io.Writer }{to}, struct{ io.Reader }{from}); err != nil {
		t.Fatal(err)
	}
	if err := to.Sync(); err != nil {
		t.Fatal(err)
	}
	return time.Since(start)
}
