package raftnode

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/metadata/metadatatest"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
)

// Short names for the shared test helpers.
var (
	virtual    = metadatatest.Virtual
	networkOf  = metadatatest.Network
	within     = metadatatest.Context
	logger     = metadatatest.Logger
	client     = metadatatest.Client
	newDaemon  = metadatatest.NewDaemon
	sixDaemons = metadatatest.SixDaemons
	spec       = metadatatest.Spec
	create     = metadatatest.Create
	open       = metadatatest.Open
	certified  = metadatatest.ClientWithCerts
)

type daemon = metadatatest.Daemon

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func loopback(id, dir string) Config {
	return Config{ID: metadata.MemberID(id), Dir: dir, Listen: "127.0.0.1:0", Logger: logger(), Clock: metadatatest.Clock()}
}

func start(t testing.TB, cfg Config) *Node {
	t.Helper()
	n, err := startOn(within(t), networkOf(t), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return n
}

// startSingle starts a one-member cluster and waits until it serves.
func startSingle(t testing.TB, change func(*Config)) (*Node, *metadata.Client) {
	t.Helper()
	cfg := loopback("m1", t.TempDir())
	cfg.Bootstrap = true
	if change != nil {
		change(&cfg)
	}
	n := start(t, cfg)
	ready(t, n)
	return n, client(t, n.Addr())
}

func ready(t testing.TB, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		if err := n.AwaitReady(within(t)); err != nil {
			t.Fatal(err)
		}
	}
}

var eventually = testutil.Eventually

// fastElections shortens the election timeout, so that a test simulates less time.
func fastElections(c *Config) { c.Timing.Election = 400 * time.Millisecond }

func addresses(nodes []*Node) []string {
	var all []string
	for _, n := range nodes {
		all = append(all, n.Addr())
	}
	return all
}

// startCluster starts a cluster of count members, one at a time.
func startCluster(t testing.TB, count int, change func(*Config)) ([]*Node, []Config) {
	t.Helper()
	var nodes []*Node
	var configs []Config
	for i := range count {
		cfg := loopback(fmt.Sprint("m", i+1), t.TempDir())
		fastElections(&cfg)
		if change != nil {
			change(&cfg)
		}
		if cfg.Bootstrap = i == 0; i > 0 {
			cfg.Join = []string{nodes[0].Addr()}
		}
		nodes, configs = append(nodes, start(t, cfg)), append(configs, cfg)
		ready(t, nodes[i])
		eventually(t, fmt.Sprintf("%d members vote", i+1), func() bool {
			return !slices.ContainsFunc(nodes, func(n *Node) bool { return n.Stats().Voters != i+1 })
		})
	}
	for i := range configs {
		configs[i].Bootstrap, configs[i].Join = false, nil
	}
	return nodes, configs
}

func leaderOf(t testing.TB, nodes []*Node) int {
	t.Helper()
	at := -1
	eventually(t, "a leader", func() bool {
		for i, n := range nodes {
			if n != nil && n.raft.Serving() != 0 {
				at = i
				return true
			}
		}
		return false
	})
	return at
}

// startOnFakeClock starts a one-member cluster on a fake clock, and advances the clock until the member has
// led for longer than a lease.
func startOnFakeClock(t testing.TB) (*clock.Fake, *Node, *metadata.Client) {
	t.Helper()
	clk := clock.NewFake(time.Time{})
	n, c := startSingle(t, func(cfg *Config) { cfg.Clock = clk })
	clk.Advance(time.Minute)
	return clk, n, c
}
