//go:build system

package torture

import (
	"context"
	"crypto/sha256"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/netns"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
)

// testTimeout is the timeout for events that take only a moment on an idle machine.
const testTimeout = recoveryMax

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for end := time.Now().Add(testTimeout); !done(); {
		if time.Now().After(end) {
			t.Fatalf("after %v: still not %s", testTimeout, what)
		}
		if err := pause(t.Context(), 10*time.Millisecond); err != nil {
			t.Fatal(err)
		}
	}
}

// mustEnvironment returns a cluster with the given I/O timeout, which runs until the test ends.
func mustEnvironment(t *testing.T, timeout time.Duration) *Environment {
	t.Helper()
	return startEnvironment(t, Config{Seed: 1, Binary: cluster.Build(t), Dir: t.TempDir(), IOTimeout: timeout})
}

func startEnvironment(t *testing.T, cfg Config) *Environment {
	t.Helper()
	w, err := NewEnvironment(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := w.Close(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Log(w.Cluster.Logs())
		}
	})
	if err := w.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	return w
}

// working starts the tester's load. stop ends it, and waits for it.
func working(t *testing.T, tester *stamp.Tester) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- tester.Run(ctx) }()
	return func() {
		t.Helper()
		cancel()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
}

func moreWrites(t *testing.T, tester *stamp.Tester, n int) {
	t.Helper()
	n += tester.Counts().Writes
	await(t, "enough writes acknowledged", func() bool { return tester.Counts().Writes >= n })
}

// TestZoneAndOneMore cuts off a zone, and checks that writes continue. With one more node down, no
// write is acknowledged, but all acknowledged data can be read. When that node returns, writes
// resume. When all have returned, the six copies become identical, which the test checks by reading
// from each one alone (R7, B5, I4).
func TestZoneAndOneMore(t *testing.T) {
	t.Parallel()
	w := mustEnvironment(t, 20*time.Second) // reads must not time out, but the test waits for a write that does
	if _, err := w.Cluster.Sextant(t.Context(), "cluster", "set", "zone-reduce-after=off"); err != nil {
		t.Fatal(err)
	}
	tester, err := stamp.New(stamp.Config{URI: w.Cluster.URI(0, volumeName), Writer: 1, Seed: 1, Blocks: 3 * int(pgSize/block.Size)})
	if err != nil {
		t.Fatal(err)
	}
	stop := working(t, tester)
	moreWrites(t, tester, 1000)
	// This connection keeps the volume open between the tester's runs, since opening needs a write quorum.
	idle, err := stamp.Dial(t.Context(), w.Cluster.URI(0, volumeName))
	if err != nil {
		t.Fatal(err)
	}
	defer idle.Abandon()
	zone := w.Net.Impose(netns.Around("zone-2"), netns.Rule{Cut: true})
	moreWrites(t, tester, 1000)
	stop()

	node := w.hosts[daemon{"segment", 1}]
	if err := node.SetLink(false); err != nil {
		t.Fatal(err)
	}
	before := tester.Counts()
	if err := tester.Verify(t.Context()); err != nil { // read everything from three of six
		t.Fatal(err)
	}
	stop = working(t, tester)
	await(t, "refused", func() bool { return tester.Counts().Refused > before.Refused })
	if n := tester.Counts().Writes; n != before.Writes {
		t.Errorf("%d writes were acknowledged with three of six", n-before.Writes)
	}
	start := time.Now()
	if err := node.SetLink(true); err != nil {
		t.Fatal(err)
	}
	moreWrites(t, tester, 1)
	t.Logf("writes went on %v after a quorum was back", time.Since(start))
	moreWrites(t, tester, 1000)
	idle.Close()
	zone.Lift()
	moreWrites(t, tester, 1000)
	stop()
	if err := tester.Verify(t.Context()); err != nil {
		t.Fatal(err)
	}
	start = time.Now()
	if err := w.settle(t.Context(), recoveryMax); err != nil {
		t.Fatal(err)
	}
	t.Logf("all copies complete after %v; %+v", time.Since(start), tester.Counts())

	digests := map[[sha256.Size]byte][]int{}
	for i := range segments {
		d := aloneDigest(t, w, tester, i)
		digests[d] = append(digests[d], i)
	}
	if len(digests) != 1 {
		t.Errorf("the copies differ: %v", digests)
	}
}

// aloneDigest returns the digest of the volume's data when only one copy can be read.
func aloneDigest(t *testing.T, w *Environment, tester *stamp.Tester, alone int) [sha256.Size]byte {
	t.Helper()
	conn, err := stamp.Dial(t.Context(), w.Cluster.URI(0, volumeName))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	// This connection keeps the volume open while the other segment daemons are killed.
	buf := make([]byte, 3*pgSize)
	read := func() {
		for at := 0; at < len(buf); at += int(block.MiB) {
			if err := conn.Read(buf[at:at+int(block.MiB)], block.Offset(at)); err != nil {
				t.Fatalf("segment %d alone: %v", alone, err)
			}
		}
	}
	read()
	for i, d := range w.Cluster.Segments {
		if i != alone {
			d.Kill()
		}
	}
	read()
	if err := tester.Verify(t.Context()); err != nil {
		t.Fatalf("segment %d alone: %v", alone, err)
	}
	if err := w.Cluster.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := w.settle(t.Context(), recoveryMax); err != nil {
		t.Fatal(err)
	}
	return sha256.Sum256(buf)
}
