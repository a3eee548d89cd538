package consensus

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// H33: a member catches up after a snapshot from its leader, no matter at which point it was
// stopped and which older entries its log holds.
func TestH33MemberCatchesUpAfterSnapshot(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, configs := startCluster(t, 3, func(c *Config) {
			c.Timing.SnapshotAfter, c.Timing.SnapshotCheck = 32, 50*time.Millisecond
			c.Timing.Election = 3 * time.Second // leadership is not under test
			c.Listen = freeAddress(t)           // a new address would be committed, which could cause another snapshot
		})
		sixDaemons(t, client(t, addresses(nodes)...)) // a restarted member then waits for them or the leader, and does not depose it
		away := (leaderOf(t, nodes) + 1) % 3
		dir := configs[away].Dir
		for _, state := range []struct {
			name string
			make func(snapshot *raft.SnapshotMeta, leader *Node)
		}{
			{"its log ends long before", func(*raft.SnapshotMeta, *Node) {}},
			{"it was stopped before its leader heard that it has what follows", func(s *raft.SnapshotMeta, _ *Node) {
				dropReplyAfterSnapshot(t, configs[away], s.Index, nodes)
			}},
			{"it was killed then", func(s *raft.SnapshotMeta, _ *Node) {
				before := savedApplied(t, dir, nil)
				dropReplyAfterSnapshot(t, configs[away], s.Index, nodes)
				savedApplied(t, dir, &before)
			}},
			{"it was killed when it had the snapshot, and nothing else", func(s *raft.SnapshotMeta, leader *Node) {
				name := "snapshots/" + s.ID
				if err := os.CopyFS(filepath.Join(dir, name), os.DirFS(filepath.Join(leader.cfg.Dir, name))); err != nil {
					t.Fatal(err)
				}
			}},
			{"its log has as much that was never committed", func(s *raft.SnapshotMeta, _ *Node) { appendUncommitted(t, dir, s.Index) }},
			{"its log has more that was never committed", func(s *raft.SnapshotMeta, _ *Node) { appendUncommitted(t, dir, s.Index+5) }},
		} {
			awaitUpToDate(t, nodes[away])
			if err := nodes[away].Close(); err != nil {
				t.Fatal(err)
			}
			end := nodes[away].raft.LastIndex()
			nodes[away] = nil
			former := leaderOf(t, nodes)
			leader := nodes[3-away-former]
			if err := nodes[former].raft.LeadershipTransferToServer(raft.ServerID(leader.cfg.ID), raft.ServerAddress(leader.RaftAddr())).Error(); err != nil {
				t.Fatal(err)
			}
			eventually(t, "another member leads", func() bool { return leader.lead.serving() != 0 })
			write(t, nodes, 100)
			eventually(t, "the leader has dropped the log that the other lacks", func() bool {
				first, err := leader.store.FirstIndex()
				return err == nil && first > end+1
			})
			snapshot := lastSnapshot(t, leader)
			state.make(&snapshot, leader)
			nodes[away] = start(t, configs[away])
			for range 2 {
				write(t, nodes, 1)
				committed := nodes[leaderOf(t, nodes)].raft.CommitIndex()
				awaitCatchUp(t, state.name, nodes, func() bool { return nodes[away].raft.AppliedIndex() >= committed })
			}
		}
	})
}

// lastSnapshot waits until a member has a snapshot of all but its last few entries, and returns it.
func lastSnapshot(t *testing.T, n *Node) (newest raft.SnapshotMeta) {
	t.Helper()
	eventually(t, "a snapshot", func() bool {
		newest, _, _ = newestSnapshot(n.snapshots)
		return n.raft.LastIndex() < newest.Index+uint64(n.cfg.Timing.SnapshotAfter)
	})
	return newest
}

// write commits the given number of commands.
func write(t *testing.T, nodes []*Node, commands int) {
	t.Helper()
	for range commands {
		eventually(t, "a command is committed", func() bool {
			leader := nodes[leaderOf(t, nodes)]
			_, err := leader.Propose(within(t), upsertMember(leader.self()))
			return err == nil
		})
	}
}

// dropReplyAfterSnapshot runs a member until it has installed a snapshot and stored an entry after it. The reply
// to that append never reaches the leader.
func dropReplyAfterSnapshot(t *testing.T, cfg Config, snapshot uint64, others []*Node) {
	t.Helper()
	running, stored := make(chan *Node, 1), make(chan struct{})
	cfg.disk = func(below raft.LogStore) raft.LogStore {
		return &disconnectingStore{below, sync.OnceFunc(func() {
			n := <-running
			n.stream.Close()
			close(stored)
		})}
	}
	n := start(t, cfg)
	running <- n
	eventually(t, "the member has the snapshot", func() bool { return n.raft.AppliedIndex() >= snapshot })
	write(t, others, 1)
	select {
	case <-stored:
	case <-within(t).Done():
		t.Fatal("the leader sends nothing behind its snapshot")
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
}

// disconnectingStore is a log store that calls then after each write, to cut its member off before it replies.
type disconnectingStore struct {
	raft.LogStore
	then func()
}

func (m *disconnectingStore) StoreLogs(logs []*raft.Log) error {
	defer m.then()
	return m.LogStore.StoreLogs(logs)
}

func (m *disconnectingStore) StoreLog(l *raft.Log) error { return m.StoreLogs([]*raft.Log{l}) }

// withStores calls do with the log of a stopped member.
func withStores(t *testing.T, dir string, do func(raft.LogStore, raft.StableStore) error) {
	t.Helper()
	store, _, err := (&dataDir{dir: dir}).openRaft(logger())
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	if err := do(store, store); err != nil {
		t.Fatal(err)
	}
}

// savedApplied returns the applied index that is persisted in a directory. If to is not nil, it sets the
// index instead.
func savedApplied(t *testing.T, dir string, to *uint64) (applied uint64) {
	t.Helper()
	withStores(t, dir, func(_ raft.LogStore, notes raft.StableStore) (err error) {
		if to != nil {
			return notes.SetUint64(appliedKey, *to)
		}
		applied, err = notes.GetUint64(appliedKey)
		return err
	})
	return applied
}

// appendUncommitted extends a directory's log up to an index with entries that no other member has.
func appendUncommitted(t *testing.T, dir string, upTo uint64) {
	t.Helper()
	withStores(t, dir, func(logs raft.LogStore, _ raft.StableStore) error {
		last, err := logs.LastIndex()
		if err != nil {
			return err
		}
		entry, _ := entryAt(logs, last)
		for i := last + 1; i <= upTo; i++ {
			if err := logs.StoreLog(&raft.Log{Index: i, Term: entry.Term, Type: raft.LogNoop}); err != nil {
				return err
			}
		}
		return nil
	})
}

// awaitCatchUp waits until has returns true. On failure, it logs each member's progress and the
// leader's view of the others.
func awaitCatchUp(t *testing.T, state string, nodes []*Node, has func() bool) {
	t.Helper()
	if soon(testutil.Patience(), has) {
		return
	}
	for _, n := range nodes {
		first, _ := n.store.FirstIndex()
		last, _ := n.store.LastIndex()
		newest, _, _ := newestSnapshot(n.snapshots)
		t.Logf("%s has entries %d to %d, and snapshot %s; failed: %v; raft: %v", n.cfg.ID, first, last, newest.ID, n.Err(), n.raft.Stats())
		if n.lead.serving() != 0 {
			st, err := NewHandlers(n, n.app).Status(within(t), &pb.StatusRequest{})
			t.Logf("%s leads, and knows of %v, %v", n.cfg.ID, st.GetMembers(), err)
		}
	}
	t.Fatalf("not after %v: the member has caught up (%s)", testutil.Patience(), state)
}

// TestDamagedSnapshotIsNamed checks the error for a damaged snapshot when the log does not reach
// back to the previous one.
func TestDamagedSnapshotIsNamed(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var cfg Config
		n, _ := startSingle(t, func(c *Config) {
			c.Timing.SnapshotAfter, c.Timing.SnapshotCheck = 32, 50*time.Millisecond
			cfg = *c
		})
		write(t, []*Node{n}, 200)
		newest := lastSnapshot(t, n)
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		withStores(t, cfg.Dir, func(logs raft.LogStore, _ raft.StableStore) error {
			last, err := logs.LastIndex()
			return errors.Join(err, logs.DeleteRange(0, last-1))
		})
		if err := os.WriteFile(file(t, cfg.Dir, "snapshots/"+newest.ID+"/state.bin"), []byte("?"), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := tryStart(within(t), networkOf(t), cfg); !errors.Is(err, block.Corrupt) || !strings.Contains(err.Error(), cfg.Dir+": a Raft snapshot cannot be read") {
			t.Fatalf("with a damaged snapshot: %v", err)
		}
	})
}

// H33: a leader that has lost track of a member sends a snapshot older than what the member has
// applied. The member replies that it already has it.
func TestH33OlderSnapshotIsAcknowledged(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, _ := startCluster(t, 3, nil)
		at := leaderOf(t, nodes)
		leader, other := nodes[at], nodes[(at+1)%3]
		write(t, nodes, 10)
		committed := leader.raft.CommitIndex()
		eventually(t, "the other member has all", func() bool { return other.raft.AppliedIndex() >= committed })
		entry, _ := entryAt(leader.logs, committed-5)
		const size = 8 << 20 // larger than the socket buffers
		r := &raft.InstallSnapshotRequest{
			RPCHeader: leader.rpcHeader(), Term: leader.raft.CurrentTerm(),
			LastLogIndex: entry.Index, LastLogTerm: entry.Term, Size: size,
		}
		for range 2 {
			var answer raft.InstallSnapshotResponse
			err := leader.transport.InstallSnapshot(raft.ServerID(other.cfg.ID),
				raft.ServerAddress(other.RaftAddr()), r, &answer, bytes.NewReader(make([]byte, size)))
			if err != nil || !answer.Success || other.Err() != nil {
				t.Fatalf("a snapshot of what is here: %+v, %v, %v", answer, err, other.Err())
			}
		}
		if other.raft.AppliedIndex() < committed {
			t.Error("the member has gone back")
		}
		r.LastLogTerm++ // from a different history
		var answer raft.InstallSnapshotResponse
		_ = leader.transport.InstallSnapshot(raft.ServerID(other.cfg.ID), raft.ServerAddress(other.RaftAddr()), r, &answer, bytes.NewReader(make([]byte, size)))
		if answer.Success {
			t.Error("a snapshot of another history counts as here")
		}
		wantFailure(t, other, block.Mismatch, "a leader that has gone back")
	})
}

// H33: entries that a leader resends count as present if the snapshot covers them. D9: if they
// conflict with the snapshot, Raft gets the request unchanged.
func TestH33RepeatedEntries(t *testing.T) {
	k := &guardedLog{LogStore: raft.NewInmemStore()}
	k.base.Store(&raft.SnapshotMeta{Index: 10, Term: 3})
	entries := func(terms ...uint64) (all []*raft.Log) { // the last entry has index 12
		for i, term := range terms {
			all = append(all, &raft.Log{Index: uint64(13 - len(terms) + i), Term: term})
		}
		return all
	}
	for name, c := range map[string]struct {
		index, term  uint64
		entries      []*raft.Log
		left, commit int // left -1: Raft gets the request unchanged
	}{
		"behind the snapshot":              {10, 3, entries(3, 4), 2, 12},
		"the snapshot's last entries, too": {8, 2, entries(2, 3, 3, 4), 2, 12},
		"from the beginning":               {0, 0, entries(1, 1, 1, 1, 1, 1, 1, 1, 2, 3, 3, 3), 2, 12},
		"nothing new":                      {8, 2, nil, 0, 10},
		"later ones":                       {11, 4, entries(4), -1, 99},
		"another one at its end":           {10, 2, entries(3, 4), -1, 99},
		"another one before":               {8, 2, entries(2, 4, 4, 4), -1, 99},
		"of another term":                  {8, 4, entries(4, 4, 4, 4), -1, 99},
	} {
		r := &raft.AppendEntriesRequest{PrevLogEntry: c.index, PrevLogTerm: c.term, Entries: c.entries, LeaderCommitIndex: 99}
		k.skipCovered(r)
		if c.left < 0 {
			if r.PrevLogEntry != c.index || r.PrevLogTerm != c.term || len(r.Entries) != len(c.entries) || r.LeaderCommitIndex != 99 {
				t.Errorf("%s: Raft gets %+v", name, r)
			}
		} else if r.PrevLogEntry != 0 || len(r.Entries) != c.left || r.LeaderCommitIndex != uint64(c.commit) {
			t.Errorf("%s: Raft gets %+v", name, r)
		}
	}
}
