package consensus

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
)

// TestStartMode checks that recovery flags left in a service unit do no harm, and that an empty
// directory never creates a second cluster next to a live one.
func TestStartMode(t *testing.T) {
	older, none := position(4, 17), metadata.Position{}
	for _, x := range []struct {
		name          string
		cfg           Config
		end           metadata.Position
		joins, before bool
		want          startMode
	}{
		{"nothing is asked for", Config{}, position(2, 13), false, false, startNormal},
		{"an older directory", Config{AcceptOlder: &older}, position(2, 13), false, false, startFromDaemons},
		{"an older directory that is as long", Config{AcceptOlder: &older}, position(3, 99), false, false, startFromDaemons},
		{"it has what is accepted", Config{AcceptOlder: &older}, older, false, false, startNormal},
		{"the next start", Config{AcceptOlder: &older}, position(4+recoveryGap, 18+recoveryGap), false, false, startNormal},
		{"a directory that has lost its log", Config{AcceptOlder: &none}, none, false, false, startFromDaemons},
		{"an empty directory", Config{AcceptOlder: &none}, none, false, false, startFromDaemons},
		{"an empty directory, in a unit that once made the cluster", Config{AcceptOlder: &older, Bootstrap: true}, none, false, false, startFromDaemons},
		{"an empty directory that can join others", Config{AcceptOlder: &older, Alone: true}, none, true, false, startNormal},
		{"the newest directory, alone", Config{Alone: true}, position(4, 17), false, false, startAlone},
		{"the same again", Config{Alone: true}, position(4, 17), false, true, startNormal},
		{"an empty directory alone", Config{Alone: true}, none, false, false, startNormal},
		{"an older directory, alone", Config{Alone: true, AcceptOlder: &older}, position(2, 13), false, true, startFromDaemons},
	} {
		if got := (startupState{x.end, x.joins, x.before}).mode(&x.cfg); got != x.want {
			t.Errorf("%s: %d, want %d", x.name, got, x.want)
		}
	}
}

// TestD8ForcedRecovery checks that a member can recover alone, but not while another member
// runs, and that the members it left behind cannot continue next to it.
func TestD8ForcedRecovery(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes, configs := startCluster(t, 3, nil)
		c := client(t, addresses(nodes)...)
		daemons := sixDaemons(t, c)
		v := create(t, c, "v", block.MiB)
		epoch := open(t, c, "v", "g1").Volume.Epoch
		leader := leaderOf(t, nodes)
		last, left := (leader+1)%3, (leader+2)%3
		awaitUpToDate(t, nodes[last])
		awaitUpToDate(t, nodes[left])
		committed := nodes[leader].raft.CommitIndex()
		eventually(t, "the last member has all that was committed", func() bool { return nodes[last].raft.LastIndex() >= committed })
		nodes[last].Close()
		nodes[leader].Close()
		alone := configs[last]
		alone.Alone = true
		if n, err := tryStart(within(t), networkOf(t), alone); !errors.Is(err, block.Held) ||
			!strings.Contains(err.Error(), "member "+string(configs[left].ID)+" answers at "+nodes[left].Addr()) {
			if err == nil {
				n.Close()
			}
			t.Fatalf("beside another member: %v", err)
		}
		nodes[left].Close()
		alone.Listen = freeAddress(t)
		for _, d := range daemons[:3] { // half of the daemons, each retrying until it succeeds
			d.Client = client(t, alone.Listen)
			beats := make(chan struct{})
			go func() {
				defer close(beats)
				for ctx := within(t); ctx.Err() == nil; {
					if _, err := d.Client.Heartbeat(ctx, metadata.Heartbeat{
						Node: d.Reg.Node,
						Disk: d.Reg.Disk, Boot: d.Reg.Boot, Capacity: d.Reg.Capacity,
					}); err == nil {
						return
					}
				}
			}()
			t.Cleanup(func() { <-beats })
		}
		n := start(t, alone)
		c = client(t, n.Addr())
		again, err := c.OpenVolume(within(t), metadata.OpenRequest{Volume: "v", Gateway: "g2"})
		if err != nil || again.Volume.ID != v.ID || again.Volume.Epoch <= epoch+1 || again.CleanHandover {
			t.Fatalf("the volume was opened at epoch %d, is now %+v, %v", epoch, again, err)
		}
		if n.voters() != 1 {
			t.Errorf("alone are %d voters", n.voters())
		}
		former := configs[left]
		former.Join = []string{n.Addr()}
		behind := start(t, former)
		wantFailure(t, behind, block.Mismatch, "a member that was left behind")
		fresh := configs[leader]
		fresh.Dir, fresh.Join = t.TempDir(), []string{n.Addr()}
		ready(t, start(t, fresh))
		eventually(t, "a new directory joins", func() bool { return n.voters() == 2 })
		n.Close()
		n = start(t, alone) // the flag is still set
		if n.voters() != 2 {
			t.Errorf("the flag counts twice: %d voters", n.voters())
		}
	})
}

// TestD8InventoryWaitsForAllNodes checks that an inventory waits for every node that has called or is
// named, and then until no new node calls. It fails if a caller has seen a later position than the
// accepted one.
func TestD8InventoryWaitsForAllNodes(t *testing.T) {
	cluster := block.ClusterID{5}
	s := state.New()
	s.Found(cluster)
	c := newInventory("m1", block.ClusterID{}, true, []block.NodeID{"lost"})
	waits := func(want string) {
		t.Helper()
		ended, why, err := c.done(s)
		if ended || err != nil || !strings.Contains(why, want) {
			t.Errorf("ended %v, waits for %q, %v; want %q", ended, why, err, want)
		}
	}
	waits("no segment daemon of the cluster has connected yet")
	for _, of := range []block.ClusterID{{}, cluster} {
		if got := daemonOf(&pb.RegisterNodeRequest{Node: "a1", Cluster: metadata.IDToPB(of)}); (got == "a1") == of.IsZero() {
			t.Errorf("a daemon of cluster %v passes for %q", of, got)
		}
	}
	if _, err := c.recordCall(metadata.Heading{Cluster: cluster}, ""); err != nil {
		t.Errorf("a gateway that calls before all daemons: %v", err)
	}
	h, err := c.recordCall(metadata.Heading{Cluster: cluster, Position: position(4, 17)}, "a1")
	if err != nil || !h.Lists || !h.Waits || h.Cluster != cluster {
		t.Errorf("a daemon gets %+v, %v", h, err)
	}
	other := newInventory("m1", block.ClusterID{}, true, nil)
	for _, id := range []block.ClusterID{cluster, {6}} {
		_, err = other.recordCall(metadata.Heading{Cluster: id}, "b1")
	}
	if _, _, ends := other.done(s); !errors.Is(err, block.Unavailable) || !errors.Is(ends, block.Mismatch) {
		t.Errorf("daemons of two clusters: %v, %v", err, ends)
	}
	if _, err := c.recordCall(metadata.Heading{Cluster: cluster}, "lost"); err != nil {
		t.Error(err)
	}
	waits("but not these: a1. Start any that are not running")
	list := func(part uint32, more bool, failed string) error {
		_, err := c.ListCopies(within(t), &pb.ListCopiesRequest{
			Node: "a1", Zone: "a",
			Disk: metadata.IDToPB(block.DiskID{1}), Boot: 2, Part: part, More: more, Failed: failed,
		})
		return err
	}
	if err := list(0, false, "its disk has failed"); err != nil {
		t.Error(err)
	}
	waits("a1 (its disk has failed)")
	if err := list(1, false, ""); !errors.Is(err, block.Unavailable) {
		t.Errorf("a part that follows none: %v", err)
	}
	for _, err := range []error{list(0, true, ""), list(1, true, "")} {
		if err != nil {
			t.Error(err)
		}
	}
	waits("a1")
	if err := list(2, false, ""); err != nil {
		t.Error(err)
	}
	waits("more segment daemons may be about to connect")
	if h, _ := c.recordCall(metadata.Heading{Cluster: cluster}, "a1"); h.Lists {
		t.Error("a node that has listed its segments is asked again")
	}
	c.mu.lastChange = time.Now().Add(-inventoryQuiet)
	if ended, why, err := c.done(s); !ended || err != nil {
		t.Errorf("all have listed, and it waits: %s, %v", why, err)
	}
	if err := c.checkPosition(position(4, 16)); !errors.Is(err, block.Mismatch) ||
		!strings.Contains(err.Error(), "node a1 has seen Raft log position 4.17") || !strings.Contains(err.Error(), "--accept-older 4.17") {
		t.Errorf("more was seen than is accepted: %v", err)
	}
	if err := c.checkPosition(position(4, 17)); err != nil {
		t.Error(err)
	}
	if !slices.Equal(s.Awaited(c.mu.listed), nil) {
		t.Error("a node is still awaited")
	}
}

// TestD8RecoveryChecksForNewerState checks that half of the segment daemons must first
// report the committed position that they have seen.
func TestD8RecoveryChecksForNewerState(t *testing.T) {
	s := state.New()
	for i, id := range six {
		b, err := state.Encode(&pb.Command{Body: &pb.Command_RegisterNode{RegisterNode: &pb.RegisterNode{
			Node: id, Zone: id[:1], Address: "127.0.0.1:1", Disk: metadata.IDToPB(block.DiskID{byte(i + 1)}),
			Boot: 1, Capacity: 1, Session: metadata.IDToPB(metadata.NewSession()),
		}}})
		if err != nil {
			t.Fatal(err)
		}
		s.Found(block.ClusterID{5})
		if r := s.Apply(state.Index(i+1), b); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	x := newInventory("m1", block.ClusterID{5}, false, nil)
	for i, id := range six[:3] {
		x.mu.lastChange = time.Now().Add(-inventoryQuiet)
		if ended, waits, err := x.done(s); ended || err != nil {
			t.Errorf("recovery continues after only %d calls: %s, %v", i, waits, err)
		} else if !strings.Contains(waits, "have not: "+id) || !strings.Contains(waits, "--lost") {
			t.Errorf("it does not say how to continue without %s: %s", id, waits)
		}
		if h, err := x.recordCall(metadata.Heading{Cluster: block.ClusterID{5}, Position: position(4, 17)}, block.NodeID(id)); err != nil || h.Lists {
			t.Errorf("a daemon gets %+v, %v", h, err)
		}
	}
	if ended, _, _ := x.done(s); ended {
		t.Error("recovery does not wait for further callers")
	}
	x.mu.lastChange = time.Now().Add(-inventoryQuiet)
	if ended, waits, err := x.done(s); !ended || err != nil {
		t.Errorf("half have called: %s, %v", waits, err)
	}
	if err := x.checkPosition(position(4, 16)); !errors.Is(err, block.Mismatch) {
		t.Errorf("one has seen more: %v", err)
	}
}
