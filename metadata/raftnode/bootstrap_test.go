package raftnode

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/metadata/consensus"
	"github.com/sextantdisk/sextant/internal/metadata/metadatatest"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
)

// uniformConfigs configures members as a StatefulSet does: no ids, and the same flags for all.
func uniformConfigs(t *testing.T, count int) []Config {
	configs, all := make([]Config, count), make([]string, count)
	for i := range configs {
		all[i] = metadatatest.FreeAddress(t)
		configs[i] = Config{
			Dir: t.TempDir(), Listen: all[i], RaftListen: metadatatest.FreeAddress(t), Bootstrap: true, Join: all,
			Logger: logger(), Clock: metadatatest.Clock(),
		}
		fastElections(&configs[i])
	}
	return configs
}

func startAtOnce(ctx context.Context, t *testing.T, configs []Config) ([]*Node, error) {
	nodes, errs := make([]*Node, len(configs)), make([]error, len(configs))
	var starting sync.WaitGroup
	for i, cfg := range configs {
		starting.Go(func() {
			if nodes[i], errs[i] = startOn(ctx, networkOf(t), cfg); errs[i] == nil {
				t.Cleanup(func() { nodes[i].Close() })
			}
		})
	}
	starting.Wait()
	return nodes, errors.Join(errs...)
}

func startCaughtUp(t *testing.T, configs []Config) []*Node {
	t.Helper()
	nodes, err := startAtOnce(within(t), t, configs)
	testutil.Must(t, err)
	for _, n := range nodes {
		eventually(t, "the member has caught up", func() bool { return n.CaughtUp() == nil && n.Stats().Voters == len(configs[0].Join) })
		if n.Cluster() != nodes[0].Cluster() {
			t.Fatalf("two clusters: %v and %v", n.Cluster(), nodes[0].Cluster())
		}
	}
	return nodes
}

// wantNoCluster checks that the members wait, and leave their directories empty.
func wantNoCluster(t *testing.T, configs ...Config) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := startAtOnce(ctx, t, configs); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("got %v, want a timeout", err)
	}
	for _, cfg := range configs {
		if id, err := consensus.StoredID(cfg.Dir); id != "" || err != nil {
			t.Fatalf("the directory was initialized for %q (%v)", id, err)
		}
	}
}

func TestU19GeneratedIDIsKept(t *testing.T) {
	virtual(t, func(t *testing.T) {
		configs := uniformConfigs(t, 1)
		first := startCaughtUp(t, configs)[0]
		testutil.Must(t, first.Close())
		if again := startCaughtUp(t, configs)[0]; again.raft.ID() != first.raft.ID() || again.Cluster() != first.Cluster() {
			t.Errorf("member %s restarted as %s", first.raft.ID(), again.raft.ID())
		}
	})
}

func TestU20AllMembersMustAgree(t *testing.T) {
	virtual(t, func(t *testing.T) {
		configs := uniformConfigs(t, 3)
		wantNoCluster(t, configs[:2]...)
		configs[2].Join = slices.Clone(configs[2].Join)
		slices.Reverse(configs[2].Join)
		wantNoCluster(t, configs...)
	})
}

func TestU20WipedFirstMemberRejoins(t *testing.T) {
	virtual(t, func(t *testing.T) {
		configs := uniformConfigs(t, 3)
		nodes := startCaughtUp(t, configs)
		lost := nodes[0].raft.ID()
		for _, n := range nodes {
			testutil.Must(t, n.Close())
		}
		configs[0].Dir = t.TempDir()
		wantNoCluster(t, configs[0])

		survivor := start(t, configs[1]) // has no majority, but knows the cluster
		wiped := start(t, configs[0])
		if wiped.Cluster() != survivor.Cluster() || wiped.raft.ID() == lost {
			t.Fatalf("member %s of %v came back as %s of %v", lost, survivor.Cluster(), wiped.raft.ID(), wiped.Cluster())
		}
		if survivor.CaughtUp() == nil || wiped.CaughtUp() == nil {
			t.Fatal("a member has caught up without a leader")
		}
		start(t, configs[2])
		c := client(t, configs[0].Join...)
		err := c.Join(within(t), metadata.JoinRequest{
			Member:  metadata.Member{ID: wiped.raft.ID(), Address: wiped.Addr(), RaftAddress: wiped.RaftAddr(), Instance: metadata.NewInstance()},
			Cluster: wiped.Cluster(), Format: consensus.Format, Level: metadata.Level,
		})
		if !errors.Is(err, block.Held) || !strings.Contains(err.Error(), "sextant member remove "+string(lost)) {
			t.Fatalf("joining at the lost member's address: %v", err)
		}
		eventually(t, "status reports the lost member, although its address answers", func() bool {
			st, err := c.Status(within(t))
			return err == nil && slices.ContainsFunc(st.Problems, func(p metadata.Problem) bool { return p.Code == metadata.ProblemMemberDown })
		})
		testutil.Must(t, c.RemoveMember(within(t), lost))
		eventually(t, "the new member has caught up", func() bool { return wiped.CaughtUp() == nil })
	})
}

// A stale DNS record can lead to another pod. The member that was not reached may have a cluster.
func TestU20OneMemberCannotAnswerForAnother(t *testing.T) {
	virtual(t, func(t *testing.T) {
		configs := uniformConfigs(t, 3)
		configs[0].Join[1] = configs[2].Listen // all members share this list
		wantNoCluster(t, configs[0], configs[2])
	})
}
