package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/state"
)

// fastElections shortens the election timeout, so that a test simulates less time.
func fastElections(c *Config) { c.Timing.Election = 400 * time.Millisecond }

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
			return !slices.ContainsFunc(nodes, func(n *Node) bool { return n.voters() != i+1 })
		})
	}
	for i := range configs {
		configs[i].Bootstrap, configs[i].Join = false, nil
	}
	return nodes, configs
}

func addresses(nodes []*Node) []string {
	var all []string
	for _, n := range nodes {
		all = append(all, n.Addr())
	}
	return all
}

func leaderOf(t testing.TB, nodes []*Node) int {
	t.Helper()
	at := -1
	eventually(t, "a leader", func() bool {
		for i, n := range nodes {
			if n != nil && n.lead.serving() != 0 {
				at = i
				return true
			}
		}
		return false
	})
	return at
}

// When the leader crashes, the client continues, and nothing that was acknowledged is lost.
func TestLeaderLossIsSurvived(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, configs := startCluster(t, 3, nil)
		c := client(t, addresses(nodes)...)
		v := create(t, c, "v", block.MiB)
		o := open(t, c, "v", "g1")
		at := leaderOf(t, nodes)
		crash(t, nodes[at])
		next := open(t, c, v.ID.String(), "g1").Volume.Epoch
		if next <= o.Volume.Epoch {
			t.Fatalf("epoch %d follows epoch %d", next, o.Volume.Epoch)
		}
		if err := c.CloseVolume(within(t), metadata.CloseRequest{Volume: v.ID, Epoch: next, ReadLeasesExpired: true}); err != nil {
			t.Fatal(err)
		}
		nodes[at] = start(t, configs[at])
		ready(t, nodes[at])
		got, err := c.Volume(within(t), "v")
		if err != nil || got.State != metadata.Closed || !got.Clean || got.Epoch != next {
			t.Fatalf("after a clean close: %+v, %v", got, err)
		}
		eventually(t, "the restarted member is a voter that has caught up", func() bool {
			for _, n := range nodes {
				if got, err := n.volume("v"); err != nil || got.Epoch != next || !got.Clean {
					return false
				}
			}
			return true
		})
	})
}

// crash stops a member without a leadership transfer.
func crash(t testing.TB, n *Node) {
	t.Helper()
	if err := n.raft.Shutdown().Error(); err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
}

// A leader that is closed transfers its leadership, so the client waits less than an election
// timeout.
func TestCloseHandsOver(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, _ := startCluster(t, 3, func(c *Config) { c.Timing.Election = 5 * time.Second })
		c := client(t, addresses(nodes)...)
		create(t, c, "v", block.MiB)
		begin := time.Now()
		if err := nodes[leaderOf(t, nodes)].Close(); err != nil {
			t.Fatal(err)
		}
		create(t, c, "w", block.MiB)
		if took := time.Since(begin); took > 4*time.Second {
			t.Fatalf("the next command was committed only after %v", took)
		}
	})
}

// H34: a restarted member may have raised its term while its log is behind. A leader that hears of
// that term adopts it. Otherwise each later leader would be deposed too, one term at a time.
func TestH34LeaderAdoptsHigherTerm(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, _ := startCluster(t, 3, func(c *Config) { c.Timing.Election = time.Minute }) // so that no election happens
		at := leaderOf(t, nodes)
		nodes[(at+1)%3].advanceToTerm(nodes[(at+1)%3].raft.CurrentTerm() + 500)
		later := nodes[(at+1)%3].raft.CurrentTerm()
		if !soon(30*time.Second, func() bool { return nodes[at].raft.CurrentTerm() == later }) {
			t.Errorf("the leader is in term %d, another member in %d", nodes[at].raft.CurrentTerm(), later)
		}
	})
}

// wantFailure waits until a member fails, and checks the kind of its error.
func wantFailure(t *testing.T, n *Node, kind error, what string) {
	t.Helper()
	select {
	case <-n.Failed():
	case <-within(t).Done():
		t.Fatalf("%s was let in", what)
	}
	if err := n.Err(); !errors.Is(err, kind) {
		t.Fatalf("%s: %v", what, err)
	}
}

func TestFiveMembersSurviveTwo(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, _ := startCluster(t, 5, nil)
		sixth := loopback("m6", t.TempDir())
		sixth.Join = []string{nodes[0].Addr()}
		n := start(t, sixth)
		wantFailure(t, n, block.Exists, "a sixth member")
		n.Close()
		c := client(t, addresses(nodes)...)
		create(t, c, "v", block.MiB)
		for range 2 {
			at := leaderOf(t, nodes)
			crash(t, nodes[at])
			nodes[at] = nil
			create(t, c, fmt.Sprint("after", at), block.MiB)
		}
		vs, err := c.Volumes(within(t))
		if err != nil || len(vs) != 3 {
			t.Fatalf("%d volumes, %v", len(vs), err)
		}
		info, err := c.ClusterInfo(within(t))
		if err != nil || len(info.Members) != 5 {
			t.Fatalf("members: %+v, %v", info, err)
		}
	})
}

// All members stop and restart with new API ports. They reuse their Raft ports.
func TestWholeClusterRestarts(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, configs := startCluster(t, 3, nil)
		create(t, client(t, addresses(nodes)...), "v", block.MiB)
		for _, n := range nodes {
			if err := n.Close(); err != nil {
				t.Fatal(err)
			}
		}
		for i := range nodes {
			nodes[i] = start(t, configs[i])
		}
		ready(t, nodes...)
		c := client(t, addresses(nodes)...)
		if _, err := c.Volume(within(t), "v"); err != nil {
			t.Fatal(err)
		}
		eventually(t, "all new addresses are known", func() bool {
			info, err := c.ClusterInfo(within(t))
			if err != nil || len(info.Members) != 3 {
				return false
			}
			for i, m := range info.Members {
				if m.Address != nodes[i].Addr() || m.RaftAddress != nodes[i].RaftAddr() || !m.Voter {
					return false
				}
			}
			return true
		})
	})
}

// A member that was down for longer than the log reaches back gets a snapshot.
func TestSnapshotBringsAMemberUpToDate(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, configs := startCluster(t, 3, func(c *Config) {
			c.Timing.SnapshotAfter, c.Timing.SnapshotCheck = 32, 50*time.Millisecond
			c.Timing.Election = 3 * time.Second // leadership is not under test
		})
		c := client(t, addresses(nodes)...)
		// The daemons report only once, and placing takes a while.
		if _, err := c.SetSettings(within(t), []metadata.SettingText{{Name: "down-after", Value: "1m"}}); err != nil {
			t.Fatal(err)
		}
		away := (leaderOf(t, nodes) + 1) % 3
		if err := nodes[away].Close(); err != nil {
			t.Fatal(err)
		}
		daemons := sixDaemons(t, c)
		v := create(t, c, "v", 256*block.MiB)
		o := open(t, c, "v", "g1")
		var wg sync.WaitGroup
		for worker := range block.PGIndex(4) {
			wg.Go(func() {
				for i := worker; i < 200; i += 4 {
					var err error
					if !soon(patience, func() bool {
						if _, err = c.EnsurePG(within(t), v.ID, o.Volume.Epoch, i); err == nil {
							return true
						}
						for _, d := range daemons { // a new leader has not heard from any of them yet
							_, _ = d.Client.Heartbeat(within(t), d.Heartbeat())
						}
						return false
					}) {
						t.Errorf("group %d: %v", i, err)
					}
				}
			})
		}
		wg.Wait()
		leader := nodes[leaderOf(t, nodes)]
		eventually(t, "the leader has dropped the log that the other lacks", func() bool {
			first, err := leader.store.FirstIndex()
			return err == nil && first > 64
		})
		hasAll := func() bool {
			got, err := nodes[away].volume("v")
			return err == nil && got.PGs == 200
		}
		nodes[away] = start(t, configs[away])
		awaitCatchUp(t, "behind a snapshot", nodes, hasAll)
		// The member can restart from its own snapshot and log.
		if err := nodes[away].Close(); err != nil {
			t.Fatal(err)
		}
		nodes[away] = start(t, configs[away])
		awaitCatchUp(t, "started again", nodes, hasAll)
	})
}

func TestRemovedMemberDoesNotComeBack(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, configs := startCluster(t, 3, nil)
		c := client(t, addresses(nodes)...)
		gone := (leaderOf(t, nodes) + 1) % 3
		id := metadata.MemberID(fmt.Sprint("m", gone+1))
		if err := c.RemoveMember(within(t), id); err != nil {
			t.Fatal(err)
		}
		if err := c.RemoveMember(within(t), id); !errors.Is(err, block.NotFound) {
			t.Fatalf("removing it again: %v", err)
		}
		nodes[gone].Close()
		info, err := c.ClusterInfo(within(t))
		if err != nil || len(info.Members) != 2 {
			t.Fatalf("members: %+v, %v", info.Members, err)
		}
		configs[gone].Join = []string{nodes[(gone+1)%3].Addr(), nodes[(gone+2)%3].Addr()}
		n := start(t, configs[gone])
		select {
		case <-n.Failed():
		case <-within(t).Done():
			t.Fatal("a removed member is let in again")
		}
		if err := n.Err(); !errors.Is(err, block.NotFound) || !strings.Contains(err.Error(), "removed") {
			t.Fatalf("a removed member: %v", err)
		}
	})
}

// H31: a running member, follower or leader, is not notified of its removal. It finds out and
// exits, even if a new directory has taken its id by then. The new directory stays a member.
func TestH31RemovedMemberExits(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, configs := startCluster(t, 3, nil)
		c := client(t, addresses(nodes)...)
		leader := leaderOf(t, nodes)
		follower := (leader + 1) % 3
		if err := c.RemoveMember(within(t), configs[follower].ID); err != nil {
			t.Fatal(err)
		}
		wantFailure(t, nodes[follower], block.Mismatch, "a removed follower")
		nodes[follower].Close()
		fresh := configs[follower]
		fresh.Dir, fresh.Join = t.TempDir(), []string{nodes[leader].Addr(), nodes[(leader+2)%3].Addr()}
		successor := start(t, fresh)
		ready(t, successor)
		old := configs[follower]
		old.Join = fresh.Join
		returns := start(t, old)
		wantFailure(t, returns, block.Mismatch, "a member's replaced directory")
		if err := returns.Err(); !strings.Contains(err.Error(), "has rejoined with another directory") {
			t.Errorf("a member's replaced directory: %v", err)
		}
		nodes[follower] = successor
		leader = leaderOf(t, nodes)
		if err := c.RemoveMember(within(t), configs[leader].ID); err != nil {
			t.Fatal(err)
		}
		wantFailure(t, nodes[leader], block.Mismatch, "a removed leader")
	})
}

// The remaining members must have a majority. With one of three down, only that one can be removed.
// An empty directory can then take its place.
func TestRemoveMemberKeepsQuorum(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, configs := startCluster(t, 3, nil)
		c := client(t, addresses(nodes)...)
		lost := (leaderOf(t, nodes) + 1) % 3
		other := configs[3-lost-leaderOf(t, nodes)].ID
		nodes[lost].Close()
		if err := c.RemoveMember(within(t), other); !errors.Is(err, block.Held) || !strings.Contains(err.Error(), string(configs[lost].ID)) {
			t.Fatalf("removing %s with %s down: %v", other, configs[lost].ID, err)
		}
		if err := c.RemoveMember(within(t), configs[lost].ID); err != nil {
			t.Fatal(err)
		}
		empty := configs[lost]
		empty.Dir, empty.Join = t.TempDir(), []string{nodes[(lost+1)%3].Addr(), nodes[(lost+2)%3].Addr()}
		nodes[lost] = start(t, empty)
		ready(t, nodes[lost])
		eventually(t, "three vote again", func() bool { return nodes[leaderOf(t, nodes)].voters() == 3 })
	})
}

// T13 for members: a member that has lost its directory must not vote again under the same id.
func TestMemberWithNewDirectoryIsRefused(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, configs := startCluster(t, 3, nil)
		lost := (leaderOf(t, nodes) + 1) % 3
		nodes[lost].Close()
		empty := configs[lost]
		empty.Dir, empty.Join = t.TempDir(), []string{nodes[(lost+1)%3].Addr(), nodes[(lost+2)%3].Addr()}
		n := start(t, empty)
		wantFailure(t, n, block.Mismatch, "an empty directory under a known id")
	})
}

func TestOnlyMemberIsNotRemoved(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, c := startSingle(t, nil)
		if err := c.RemoveMember(within(t), "m1"); !errors.Is(err, block.Invalid) {
			t.Fatalf("removing the only member: %v", err)
		}
	})
}

func TestMemberOfAnotherClusterIsRefused(t *testing.T) {
	virtual(t, func(t *testing.T) {
		a, c := startSingle(t, nil)
		dir := t.TempDir()
		cfg := loopback("m2", dir)
		cfg.Bootstrap = true
		b := start(t, cfg)
		ready(t, b)
		r := metadata.JoinRequest{Member: b.self(), Cluster: b.Cluster(), Format: Format, Level: state.Version}
		if err := c.Join(within(t), r); !errors.Is(err, block.Mismatch) {
			t.Fatalf("joining another cluster: %v", err)
		}
		r.Cluster, r.Format = a.Cluster(), Format+1
		if err := c.Join(within(t), r); !errors.Is(err, block.Version) {
			t.Fatalf("joining with a newer format: %v", err)
		}
		// The member claims to be of this cluster, but another cluster answers on its Raft port (T27).
		// It must not become a voter, which would cost the majority.
		r.Format = Format
		short, cancel := context.WithTimeout(within(t), time.Second)
		defer cancel()
		if err := c.Join(short, r); !errors.Is(err, block.Unavailable) {
			t.Fatalf("joining under a wrong raft address: %v", err)
		}
		// Neither must a member whose Raft address is another member's.
		r.Member.RaftAddress = a.RaftAddr()
		if err := c.Join(within(t), r); !errors.Is(err, block.Unavailable) || !strings.Contains(err.Error(), "member m1 answers") {
			t.Fatalf("joining under another member's raft address: %v", err)
		}
		if a.voters() != 1 {
			t.Fatalf("there are %d voters", a.voters())
		}
		create(t, c, "v", block.MiB)
	})
}

// R4, T28: a leader that has lost its majority returns nothing that a caller would act on, even
// before it knows that it is no longer the leader.
func TestR4LeaderWithoutMajorityDecidesNothing(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, _ := startCluster(t, 3, nil)
		all := client(t, addresses(nodes)...)
		v := create(t, all, "v", block.MiB)
		o := open(t, all, "v", "g1")
		at := leaderOf(t, nodes)
		old := nodes[at]
		c := client(t, old.Addr())
		for i, n := range nodes {
			if i != at {
				crash(t, n)
			}
		}
		// Call at once, while the member still believes that it leads.
		short, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		if _, err := c.RenewLease(short, metadata.LeaseReport{Volume: v.ID, Epoch: o.Volume.Epoch, Gateway: "g1"}); !errors.Is(err, block.Unavailable) {
			t.Fatalf("a lease was renewed by a leader without a majority: %v", err)
		}
		if _, err := c.Volume(short, "v"); !errors.Is(err, block.Unavailable) {
			t.Fatalf("it answered a read: %v", err)
		}
		if got, _ := old.volume("v"); got.Epoch != 1 {
			t.Fatalf("the epoch moved to %d", got.Epoch)
		}
	})
}
