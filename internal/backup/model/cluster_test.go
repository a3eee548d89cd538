package model

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/sextantdisk/sextant/internal/backup/backuppb"
	"github.com/sextantdisk/sextant/internal/backup/client"
	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/metadata/standalone"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
)

const (
	nodes = 6
	// legacyLevel is the last level without backup records.
	legacyLevel = 6
)

// cluster is a real metadata leader, the gateways that use it, and the disks of its volumes.
type cluster struct {
	w        *world
	name     string
	id       block.ClusterID
	clock    *machineClock
	state    *state.State
	leader   *standalone.Leader
	admin    *metadata.Client // the operator's: it always gets through
	disks    map[block.VolumeID]*disk
	gateways []*gateway

	down         bool
	former       bool // another cluster has taken over from it
	crowded      bool // its disks are too full to fill restored volumes
	segmentDelay time.Duration
}

func (w *world) newCluster(name string, id block.ClusterID) *cluster {
	st, err := standalone.NewState(id, state.Version)
	must(err)
	c := w.clusterOf(name, st)
	c.register()
	return c
}

func (w *world) clusterOf(name string, st *state.State) *cluster {
	c := &cluster{w: w, name: name, id: st.Cluster(), disks: map[block.VolumeID]*disk{}, segmentDelay: 2 * time.Millisecond}
	c.clock = &machineClock{s: w.scheduler, name: name}
	c.lead(st)
	operator := w.newProcess("operator", c)
	operator.reliable = true
	c.admin = operator.dial()
	w.clusters = append(w.clusters, c)
	return c
}

// lead starts a leader on a state.
func (c *cluster) lead(st *state.State) {
	leader := standalone.New(st, c.clock, func(*pb.Command) {})
	var key [32]byte
	binary.LittleEndian.PutUint64(key[:], c.w.fates.Uint64())
	leader.SetRandom(rand.NewChaCha8(key))
	c.state, c.leader = st, leader
}

func nodeName(i int) block.NodeID { return block.NodeID(fmt.Sprintf("n%d", i+1)) }
func nodeZone(i int) block.Zone   { return block.Zone("abc"[i%3 : i%3+1]) }
func nodeDisk(i int) block.DiskID { return block.DiskID{byte(i + 1)} }

func (c *cluster) register() {
	for i := range nodes {
		disk, session := nodeDisk(i), metadata.Session{byte(i + 1)}
		must(c.leader.Apply(&pb.Command{Body: &pb.Command_RegisterNode{RegisterNode: &pb.RegisterNode{
			Node: string(nodeName(i)), Zone: string(nodeZone(i)), Address: fmt.Sprintf("10.0.0.%d:1", i+1),
			Disk: disk[:], Boot: 1, Capacity: uint64(block.TiB), Session: session[:],
		}}}).Err)
	}
}

// heartbeats makes the leader see every node as up. They are sent only when a decision depends on them.
func (c *cluster) heartbeats(whole ...block.VolumeID) {
	for i := range nodes {
		h := metadata.Heartbeat{Node: nodeName(i), Disk: nodeDisk(i), Boot: 1, Capacity: block.TiB, Level: metadata.Level, Whole: whole}
		h.Dropped = c.state.Doomed(h.Node, metadata.MaxDrops)
		_, err := c.leader.Heartbeat(context.Background(), metadata.HeartbeatToPB(h))
		must(err)
	}
}

// runPeriodic runs one round of the leader's periodic duties, and lets the nodes drop deleted volumes.
func (c *cluster) runPeriodic() {
	must(c.leader.Tend(context.Background()))
	if len(c.state.Doomed(nodeName(0), 1)) > 0 {
		c.heartbeats()
	}
}

// problems returns what keeps 'sextant status' from saying healthy. It leaves out volumes that were
// not closed in good order: only a client ends that problem, and it must not hide a lack in the backup.
func (c *cluster) problems() (all []string) {
	c.heartbeats()
	for _, p := range c.leader.Report().Problems {
		if p.Code != metadata.ProblemGatewayGone {
			all = append(all, p.Subject+": "+p.What+" -> "+p.Do)
		}
	}
	return all
}

// saved returns a copy of the metadata, as a copy of a member's directory has it.
func (c *cluster) saved() *state.State {
	var b bytes.Buffer
	must(c.state.Snapshot(&b))
	st, err := state.Restore(&b)
	must(err)
	return st
}

func (c *cluster) disk(id block.VolumeID) *disk {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	if c.disks[id] == nil {
		c.disks[id] = &disk{}
	}
	return c.disks[id]
}

// dial returns a real metadata client whose calls go through the scheduler.
func (p *process) dial() *metadata.Client {
	m, err := metadata.Dial([]string{"leader.invalid:1"}, metadata.Options{Conn: connection{p}, Attempt: time.Hour})
	must(err)
	return m
}

// connection implements grpc.ClientConnInterface without a transport.
type connection struct{ p *process }

func (connection) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unimplemented, "the model has no streams")
}

// routine are the calls that gateways make all the time.
var routine = map[string]bool{"RenewLease": true, "RenewLeases": true, "GetSettings": true, "ListVolumes": true, "NoteBackup": true, "Poll": true}

// Invoke repeats a call as the client would, but without its random pauses. A call whose reply was
// lost is therefore served twice.
func (c connection) Invoke(ctx context.Context, name string, args, reply any, _ ...grpc.CallOption) error {
	in, out := args.(proto.Message), reply.(proto.Message)
	if c.p.legacy {
		if !strings.HasPrefix(name, "/"+pb.Metadata_ServiceDesc.ServiceName+"/") {
			return status.Error(codes.Unimplemented, "this release does not make that call")
		}
		in = proto.Clone(in)
		downgrade(in)
	}
	if poll, ok := in.(*backuppb.PollRequest); ok && c.p.previous {
		poll.Level = 0
	}
	r := &request{from: c.p, verb: path.Base(name), routine: routine[path.Base(name)]}
	if op, ok := in.(*backuppb.Op); ok {
		m := op.ProtoReflect()
		r.key = string(m.WhichOneof(m.Descriptor().Oneofs().ByName("body")).Name())
	}
	if report, ok := in.(*backuppb.CutReport); ok {
		r.key = stageKey(record.CutStage(report.GetStage()))
	}
	kind := out.ProtoReflect().Type()
	for attempt := 0; ; attempt++ {
		got, err := send(ctx, r, func() (proto.Message, error) {
			got := kind.New().Interface()
			return got, c.p.cluster.serve(context.WithoutCancel(ctx), name, in, got)
		})
		var redirect *metadata.Redirect
		switch {
		case err == nil:
			if m, ok := got.(interface{ GetCluster() *backuppb.Cluster }); ok && c.p.previous && m.GetCluster() != nil {
				m.GetCluster().Level = 0
			}
			reflect.ValueOf(out).Elem().Set(reflect.ValueOf(got).Elem()) // got is already a copy
			return nil
		case errors.Is(err, errTimeout) && attempt == 0:
		case errors.As(err, &redirect) && attempt < 20:
			<-c.p.After(500 * time.Millisecond)
		case redirect != nil:
			return block.Errorf(block.Unavailable, "%s", redirect.Reason)
		default:
			return metadata.ToStatus(err)
		}
	}
}

// downgrade makes a request look like one from a release without backup records.
func downgrade(m proto.Message) {
	switch m := m.(type) {
	case *pb.OpenVolumeRequest:
		m.Level = legacyLevel
	case *pb.RenewLeaseRequest:
		m.Level = 0
	case *pb.RenewLeasesRequest:
		for _, l := range m.GetLeases() {
			l.Level = 0
		}
	}
}

func (c *cluster) serve(ctx context.Context, name string, in, out proto.Message) error {
	switch in := in.(type) {
	case *pb.CreateVolumeRequest, *pb.EnsurePGRequest, *pb.ListNodesRequest:
		c.heartbeats()
	case *pb.EndOriginRequest:
		c.heartbeats(block.VolumeID(in.GetVolume()))
	}
	return metadata.FromStatus(c.leader.Invoke(ctx, name, in, out))
}

// conflict reports whether the cluster has stopped its backup, or a volume's, because of another cluster.
func (c *cluster) conflict() bool {
	records := client.New(c.admin)
	whole, err := records.Cluster(context.Background())
	must(err)
	all, err := records.Records(context.Background())
	must(err)
	return whole.Ownership == record.Conflict || slices.ContainsFunc(all, func(r record.Record) bool { return r.Foreign != record.Pack{} })
}
