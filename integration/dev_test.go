//go:build system

package integration

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
)

const (
	// readyEmpty and readyUsed limit the startup time of `sextant dev`, on an empty directory and
	// after a kill.
	readyEmpty = 5 * time.Second
	readyUsed  = 2 * time.Second
	// readyFull is the limit for a directory with 1 GiB in six copies. Opening it reads the headers
	// of the whole log.
	readyFull = 10 * time.Second
	// usedBytes is how much data the directory holds for readyUsed.
	usedBytes = 64 * block.MiB
)

// startDev prepares `sextant dev` as scripts/run starts it, on free ports.
func startDev(tb testing.TB, dir string) (d *cluster.Daemon, uri func() string) {
	tb.Helper()
	d = cluster.NewDaemon(cluster.Spec{
		Name: "dev", Binary: cluster.Build(tb), LogPath: filepath.Join(dir, "log"),
		Args: func(at func(string) string) []string {
			return []string{"dev", "--data", filepath.Join(dir, "data"), "--nbd", at("nbd"), "--http", at("http"), "--metadata", at("metadata")}
		},
	})
	tb.Cleanup(func() {
		d.Kill()
		if tb.Failed() {
			tb.Log(cluster.Tail(filepath.Join(dir, "log"), 100))
		}
	})
	return d, func() string { return "nbd://" + d.Addr("nbd") + "/default" }
}

// mustBeReady restarts a daemon, which takes at most the given time on an idle machine. logstore's
// TestOpenOfAnEmptyDirectoryDoesNotWait checks the cause.
func mustBeReady(tb testing.TB, d *cluster.Daemon, within time.Duration) {
	tb.Helper()
	start := time.Now()
	testutil.Must(tb, d.Restart(tb.Context()))
	if took := time.Since(start); took > testutil.Limit(within) {
		tb.Errorf("ready after %v, want at most %v", took, within)
	}
}

// TestDevServes tests the single process of `make run`. It must start in time on an empty
// directory, advertise the documented features to third-party tools, store and return a 256 MiB
// image, and keep it across a kill.
func TestDevServes(t *testing.T) {
	t.Parallel()
	d, uri := startDev(t, t.TempDir())
	mustBeReady(t, d, readyEmpty)
	describes(t, uri())
	few := randomFile(t, usedBytes, 4)
	tool(t, "libnbd-bin", "nbdcopy", "--flush", few, uri())
	d.Kill()
	mustBeReady(t, d, readyUsed)
	mustReadBack(t, uri(), few)

	image, back := randomFile(t, imageBytes, 3), filepath.Join(t.TempDir(), "back")
	start := time.Now()
	tool(t, "libnbd-bin", "nbdcopy", "--flush", image, uri())
	in := time.Since(start)
	// Copy out the whole 1 TiB volume. Unwritten ranges become holes.
	tool(t, "libnbd-bin", "nbdcopy", uri(), back)
	t.Logf("256 MiB in %v in, out in %v", in, time.Since(start)-in)
	tool(t, "qemu-utils", "qemu-img", "compare", "-f", "raw", "-F", "raw", image, back)
	tool(t, "qemu-utils", "qemu-img", "compare", "-f", "raw", "-F", "raw", image, uri())
	if err := os.Remove(back); err != nil {
		t.Fatal(err)
	}

	d.Kill()
	mustBeReady(t, d, readyFull)
	mustReadBack(t, uri(), image)
	if err := d.Stop(); err != nil {
		t.Fatal(err)
	}
	mustBeReady(t, d, readyFull)
}

// TestV12StoppedNodesCatchUp proves that a restarted zone has the writes that it missed: it takes the
// place of another zone in the quorum. The directory's path is too long for a socket address.
func TestV12StoppedNodesCatchUp(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), strings.Repeat("long ", 25))
	testutil.Must(t, os.Mkdir(dir, 0o755))
	d, uri := startDev(t, dir)
	testutil.Must(t, d.Start(t.Context()))
	sextant := func(args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), cluster.Build(t), args...)
		cmd.Env = []string{"SEXTANT_DATA=" + filepath.Join(dir, "data"), "SEXTANT_METADATA=" + d.Addr("metadata")}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", args, err, out)
		}
	}
	for seed, zone := range []string{"zone-c", "zone-a"} { // the first write also has to create its group
		image := randomFile(t, block.MiB, byte(seed))
		sextant("dev", "stop", zone)
		tool(t, "libnbd-bin", "nbdcopy", "--flush", image, uri())
		mustReadBack(t, uri(), image)
		sextant("dev", "start", zone)
		sextant("status", "--wait", "healthy")
	}
	sextant("dev", "stop", "zone-a", "zone-b")
	testutil.Must(t, d.Stop()) // without a quorum
}

// describes checks what nbdinfo and qemu-img report for the default volume.
func describes(t *testing.T, uri string) {
	t.Helper()
	var info struct {
		Exports []struct {
			Contexts  []string
			Flush     bool   `json:"can_flush"`
			FUA       bool   `json:"can_fua"`
			Trim      bool   `json:"can_trim"`
			Zero      bool   `json:"can_zero"`
			MultiConn bool   `json:"can_multi_conn"`
			ReadOnly  bool   `json:"is_read_only"`
			Size      uint64 `json:"export-size"`
		}
	}
	text := tool(t, "libnbd-bin", "nbdinfo", "--json", uri)
	if err := json.Unmarshal([]byte(text), &info); err != nil || len(info.Exports) != 1 {
		t.Fatalf("%v: %s", err, text)
	}
	e := info.Exports[0]
	if !e.Flush || !e.FUA || !e.Trim || !e.Zero || !e.MultiConn || e.ReadOnly ||
		block.ByteCount(e.Size) != block.TiB || !slices.Contains(e.Contexts, "base:allocation") {
		t.Errorf("nbdinfo says %s", text)
	}
	var disk struct {
		Size   uint64 `json:"virtual-size"`
		Format string
	}
	text = tool(t, "qemu-utils", "qemu-img", "info", "--output=json", uri)
	if err := json.Unmarshal([]byte(text), &disk); err != nil || block.ByteCount(disk.Size) != block.TiB || disk.Format != "raw" {
		t.Errorf("%v; qemu-img says %s", err, text)
	}
}
