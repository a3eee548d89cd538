//go:build system

package integration

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
)

func TestMain(m *testing.M) {
	// Idle keep-alive connections are not leaks.
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		http.DefaultClient.CloseIdleConnections()
		os.Exit(code)
	}))
}

// rollingLogs makes logs roll over often.
func rollingLogs() map[string][]string {
	return map[string][]string{"segment": {"--log-file-size", "8MiB"}}
}

// mustCreate creates a volume with four small groups.
func mustCreate(tb testing.TB, c *cluster.Cluster, name string) {
	tb.Helper()
	mustCreateSized(tb, c, name, "64MiB", "16MiB")
}

func mustCreateSized(tb testing.TB, c *cluster.Cluster, name, size, pgSize string) {
	tb.Helper()
	mustAdmin(tb, c, "volume", "create", name, "--size", size, "--pg-size", pgSize)
}

// daemonDown matches the refusals of commands that need a daemon which counts as down.
var daemonDown = regexp.MustCompile(`is down: |start or add nodes|does not answer at `)

// mustAdmin runs a command that must succeed, and returns its output. On a busy machine, a running
// daemon can briefly count as down, so a command that is refused for that reason is repeated.
func mustAdmin(tb testing.TB, c *cluster.Cluster, args ...string) (out []byte) {
	tb.Helper()
	await(tb, time.Minute, "accepted: sextant "+strings.Join(args, " "), func() bool {
		var err error
		if out, err = c.Sextant(tb.Context(), args...); err == nil {
			return true
		}
		if !daemonDown.MatchString(err.Error()) {
			tb.Fatalf("%v\n%s", err, out)
		}
		tb.Log(err)
		return false
	})
	return out
}

// await polls until done returns true. It backs off so that a slow done, such as one that runs a
// command, uses at most a quarter of the time and leaves the CPUs to the daemons.
func await(tb testing.TB, within time.Duration, what string, done func() bool) {
	tb.Helper()
	within = testutil.Limit(within)
	for end := time.Now().Add(within); ; {
		asked := time.Now()
		if done() {
			return
		}
		if time.Now().After(end) {
			tb.Fatalf("after %v: still not %s", within, what)
		}
		select {
		case <-tb.Context().Done():
			tb.Fatal(tb.Context().Err())
		case <-time.After(min(max(10*time.Millisecond, 3*time.Since(asked)), 300*time.Millisecond)):
		}
	}
}

// tool runs a program from the Debian package pkg and returns its combined output.
func tool(tb testing.TB, pkg, name string, args ...string) string {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), 3*time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		tb.Fatalf("%s (of Debian's %s; scripts/deps installs it) %q: %v\n%s", name, pkg, args, err, out)
	}
	return string(out)
}

// client returns a metadata client that is closed when the test ends.
func client(tb testing.TB, c *cluster.Cluster) *metadata.Client {
	tb.Helper()
	m, err := metadata.Dial(strings.Split(c.MetadataAddrs(), ","), metadata.Options{})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = m.Close() })
	return m
}

// operator returns a function that runs a sextant command and fails the test on error, and a
// metadata client.
func operator(t *testing.T, c *cluster.Cluster) (sextant func(args ...string) string, m *metadata.Client) {
	t.Helper()
	return func(args ...string) string {
		t.Helper()
		return string(mustAdmin(t, c, args...))
	}, client(t, c)
}

// status is the part of `sextant status --output json` that the tests use.
type status struct {
	Healthy bool
	Nodes   []struct {
		ID       string
		Up       bool
		Damaged  uint64
		Unmended uint64
		Folder   string
		Failed   string
		Fullness string
		Live     uint64
	}
	Unhealthy []struct {
		Node, State string
	} `json:"unhealthy_segments"`
	Damage []struct {
		Node, State string
		BadBlocks   uint64 `json:"bad_blocks"`
	}
	Problems []struct {
		Subject, What, Do string
	}
}

// problem returns the problem about subject whose description or remedy contains all the words, or
// "" if there is none.
func (s *status) problem(subject string, words ...string) string {
	for _, p := range s.Problems {
		line := p.Subject + ": " + p.What + " -> " + p.Do
		has := p.Subject == subject
		for _, w := range words {
			has = has && strings.Contains(line, w)
		}
		if has {
			return line
		}
	}
	return ""
}

func askStatus(ctx context.Context, c *cluster.Cluster) (s status, err error) {
	out, err := c.Sextant(ctx, "status", "--output", "json")
	if err != nil {
		return s, err
	}
	return s, json.Unmarshal(out, &s)
}

func mustStatus(tb testing.TB, c *cluster.Cluster) status {
	tb.Helper()
	s, err := askStatus(tb.Context(), c)
	if err != nil {
		tb.Fatal(err)
	}
	return s
}

// metric reads one value from a daemon's /metrics.
func metric(tb testing.TB, addr, name string) float64 {
	tb.Helper()
	return metricBy(tb, http.DefaultClient, addr, name)
}

// awaitMetric waits until one of a daemon's metrics has the given value.
func awaitMetric(tb testing.TB, addr, name string, want float64) {
	tb.Helper()
	await(tb, time.Minute, fmt.Sprintf("%s = %v", name, want), func() bool { return metric(tb, addr, name) == want })
}

// metricBy is like metric but uses the given HTTP client, for a daemon on another network.
func metricBy(tb testing.TB, client *http.Client, addr, name string) float64 {
	tb.Helper()
	resp, err := client.Get("http://" + addr + "/metrics")
	if err != nil {
		tb.Fatal(err)
	}
	defer resp.Body.Close()
	for s := bufio.NewScanner(resp.Body); s.Scan(); {
		value, ok := strings.CutPrefix(s.Text(), name+" ")
		if !ok {
			continue
		}
		f, err := strconv.ParseFloat(value, 64)
		if err != nil {
			tb.Fatal(err)
		}
		return f
	}
	tb.Fatalf("%s has no metric %s", addr, name)
	return 0
}

// randomFile creates a file of pseudorandom bytes determined by seed.
func randomFile(tb testing.TB, size block.ByteCount, seed byte) string {
	tb.Helper()
	name := filepath.Join(tb.TempDir(), "image")
	f, err := os.Create(name)
	if err != nil {
		tb.Fatal(err)
	}
	defer f.Close()
	if _, err := io.CopyN(f, rand.NewChaCha8([32]byte{seed}), int64(size)); err != nil {
		tb.Fatal(err)
	}
	return name
}

// dial connects to an export until the test ends.
func dial(tb testing.TB, uri string) *stamp.Conn {
	tb.Helper()
	c, err := stamp.Dial(tb.Context(), uri)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(c.Close)
	return c
}
