package standalone_test

import (
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/metadata/standalone"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
)

// TestStandaloneLeads checks that a leader without Raft commits commands, and uses its own clock to
// decide that a node is down.
func TestStandaloneLeads(t *testing.T) {
	cluster, disk, session := block.ClusterID{1}, block.DiskID{2}, metadata.Session{3}
	st, err := standalone.NewState(cluster, state.Version)
	if err != nil {
		t.Fatal(err)
	}
	c, proposed := clock.NewFake(time.Unix(1, 0)), 0
	leader := standalone.New(st, c, func(*pb.Command) { proposed++ })
	r := leader.Apply(&pb.Command{Body: &pb.Command_RegisterNode{RegisterNode: &pb.RegisterNode{
		Node: "a1", Zone: "a", Address: "10.0.0.1:1", Disk: disk[:], Boot: 1, Capacity: uint64(block.TiB), Session: session[:],
	}}})
	if r.Err != nil || proposed != 1 {
		t.Fatalf("registration: %v, after %d proposals", r.Err, proposed)
	}
	if _, err := leader.Heartbeat(t.Context(), metadata.HeartbeatToPB(metadata.Heartbeat{Node: "a1", Disk: disk, Boot: 1, Capacity: block.TiB})); err != nil {
		t.Fatal(err)
	}
	if !leader.Report().Nodes[0].Up {
		t.Error("the node is down after a heartbeat")
	}
	c.Advance(time.Minute)
	leader.Oversee(t.Context())
	if leader.Report().Nodes[0].Up {
		t.Error("the node is up after a minute of silence")
	}
}
