//go:build !race

package consensus

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/seeds"
	"github.com/sextantdisk/sextant/metadata"
)

var (
	membersFirst = flag.Uint64("members.first", 1, "the first seed of TestD8MembersReturnWithStaleState")
	membersN     = flag.Int("members.n", 3, "how many seeds it runs")
)

// fault is what happens to a member's directory while the member is down.
type fault int

const (
	noFault fault = iota
	older         // restored from a copy
	lostLog       // raft.db is deleted
	moved         // restored from a copy, and started at new addresses
	faultCount
)

func (h fault) String() string {
	return [...]string{"unharmed", "older", "lost log", "older and moved"}[h]
}

// model is a cluster of three members and five segment daemons, with a record of what it has
// acknowledged.
type model struct {
	t       testing.TB
	rand    *rand.Rand
	plan    []string // the steps so far, printed on failure
	configs []Config
	nodes   []*Node // nil while down
	callers []*modelClient
	client  *metadata.Client
	created []string // the volumes that were acknowledged
}

// modelClient is a segment daemon that sends heartbeats while it is awake.
type modelClient struct {
	*daemon
	awake atomic.Bool
}

func (c *modelClient) run(ctx context.Context) {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if c.awake.Load() {
			short, cancel := context.WithTimeout(ctx, time.Second)
			_, _ = c.Client.Heartbeat(short, metadata.Heartbeat{Node: c.Reg.Node, Disk: c.Reg.Disk, Boot: c.Reg.Boot, Capacity: c.Reg.Capacity})
			cancel()
		}
	}
}

// D8, D9: members stop at random. One at a time comes back with an older directory, without its
// log, or at a new address, while others come back that were merely down. Nothing that was
// acknowledged may be lost. With an unharmed majority and half of the segment daemons, there must
// be a leader.
//
// The race detector would report the same race as in TestD8ClonedMemberWaits.
func TestD8MembersReturnWithStaleState(t *testing.T) {
	t.Parallel()
	for _, seed := range seeds.For(t, *membersFirst, *membersN) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			virtual(t, func(t *testing.T) { runModel(t, seed) })
		})
	}
}

// runModel runs one round for each fault. The seed fixes the plan, but not Raft's random timeouts or
// the order of goroutines.
func runModel(t *testing.T, seed uint64) {
	m := &model{t: t, rand: rand.New(rand.NewPCG(seed, 0))}
	defer func() {
		if t.Failed() {
			t.Logf("repeat: go test ./internal/metadata/consensus -run TestD8MembersReturn -members.first=%d -members.n=1 -count=20\n%s",
				seed, strings.Join(m.plan, "\n"))
		}
	}()
	m.begin()
	var calling sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	defer calling.Wait()
	defer cancel()
	for _, c := range m.callers {
		calling.Go(func() { c.run(ctx) })
	}
	for _, h := range m.rand.Perm(int(faultCount)) {
		if m.round(fault(h)); t.Failed() {
			return
		}
	}
}

func (m *model) begin() {
	// Snapshots are frequent, so that a member that was down sometimes needs one.
	m.nodes, m.configs = startCluster(m.t, 3, func(c *Config) {
		c.Listen, c.Timing.Election = freeAddress(m.t), 300*time.Millisecond
		c.Timing.SnapshotAfter, c.Timing.SnapshotCheck = 4, 50*time.Millisecond
	})
	addrs := addresses(m.nodes)
	m.client = client(m.t, addrs...)
	for _, id := range []string{"a1", "a2", "b1", "b2", "c1"} {
		m.callers = append(m.callers, &modelClient{daemon: newDaemon(m.t, client(m.t, addrs...), id)})
	}
	m.wake(len(m.callers))
}

func (m *model) record(format string, args ...any) {
	m.plan = append(m.plan, time.Now().Format("05.000 ")+fmt.Sprintf(format, args...))
}

// recordMembers records the state of each running member.
func (m *model) recordMembers() {
	for _, n := range m.nodes {
		if n != nil {
			m.record("%s: error %v, election timeout %v, vote gate %q, %v",
				n.cfg.ID, n.Err(), n.raft.ReloadableConfig().ElectionTimeout, n.gate.whyClosed(n.logEnd()), n.raft.Stats())
		}
	}
}

// wake makes count randomly chosen segment daemons send heartbeats, and silences the others.
func (m *model) wake(count int) {
	for i, c := range m.rand.Perm(len(m.callers)) {
		m.callers[c].awake.Store(i < count)
	}
}

func (m *model) start(i int, cfg Config) {
	m.record("start %s", cfg.ID)
	m.nodes[i] = start(m.t, cfg)
}

// stop stops a member, either cleanly or by a crash.
func (m *model) stop(i int) {
	m.record("stop m%d", i+1)
	if err := m.nodes[i].Err(); err != nil {
		m.t.Errorf("m%d has stopped: %v", i+1, err)
	}
	if m.rand.IntN(2) == 0 {
		m.nodes[i].calls.drain(drainTimeout) // or the goroutine that waits for a new leader's barrier leaks
		crash(m.t, m.nodes[i])
	} else {
		m.nodes[i].Close()
	}
	m.nodes[i] = nil
}

// create creates a volume, which must succeed.
func (m *model) create() {
	name := fmt.Sprint("v", len(m.created))
	create(m.t, m.client, name, block.MiB)
	m.created = append(m.created, name)
}

// check verifies that all acknowledged volumes exist. Finding no leader in time is a failure only
// if must is set.
func (m *model) check(within time.Duration, must bool) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	all, err := m.client.Volumes(ctx)
	if err != nil {
		m.record("no leader: %v", err)
		if must {
			m.t.Errorf("no leader in %v: %v", within, err)
			m.recordMembers()
		}
		return
	}
	there := make(map[string]bool)
	for _, v := range all {
		there[v.Name] = true
	}
	m.record("a leader answers")
	for _, name := range m.created {
		if !there[name] {
			m.t.Errorf("volume %s was acknowledged, and is gone; there are %d of %d", name, len(all), len(m.created))
			return
		}
	}
}

// electionLimit bounds how long a cluster with an unharmed majority may be without a leader.
const electionLimit = 10 * time.Second

// round makes one member miss commands that the other two commit. One of those two then restarts
// with a harmed directory, together with the member that missed the commands.
func (m *model) round(h fault) {
	order := m.rand.Perm(3)
	victim, absent, third := order[0], order[1], order[2]
	cfg := m.configs[victim]
	m.record("round: m%d will be %v, m%d misses it", victim+1, h, absent+1)
	m.stop(absent)
	m.stop(victim)
	kept := save(m.t, cfg.Dir)
	m.start(victim, cfg)
	for range 1 + m.rand.IntN(4) {
		m.create()
	}
	awaitUpToDate(m.t, m.nodes[victim])
	m.stop(third)
	m.stop(victim)
	switch h {
	case older:
		restore(m.t, kept, cfg.Dir)
	case lostLog:
		if err := os.Remove(file(m.t, cfg.Dir, logFile)); err != nil {
			m.t.Fatal(err)
		}
	case moved:
		restore(m.t, kept, cfg.Dir)
		cfg.Listen, cfg.RaftListen = freeAddress(m.t), freeAddress(m.t)
	}
	awake := m.rand.IntN(len(m.callers) + 1)
	m.record("%d segment daemons call", awake)
	m.wake(awake)
	m.start(victim, cfg)
	m.start(absent, m.configs[absent])
	if must := h == noFault && 2*awake >= len(m.callers); must {
		m.check(electionLimit, true)
	} else {
		m.check(3*cfg.Timing.Election, false)
	}
	m.wake(len(m.callers))
	if h == moved { // move it back
		m.stop(victim)
		m.start(victim, m.configs[victim])
	}
	m.start(third, m.configs[third])
	m.check(electionLimit, true)
	for _, n := range m.nodes {
		awaitUpToDate(m.t, n)
	}
}
