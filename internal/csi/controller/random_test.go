package controller

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	csipb "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clustertest"
	"github.com/sextantdisk/sextant/internal/seeds"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
)

var (
	firstSeed = flag.Uint64("controller.seed", 1, "first seed of the random test")
	seedCount = flag.Int("controller.seeds", 2, "number of seeds of the random test")
)

// model is the oracle: what CSI requires the cluster to contain after a sequence of calls.
type model struct {
	volumes   map[string]modelVolume
	snapshots map[string]modelSnapshot
}

type modelVolume struct {
	size, iops int64
	holder     string
	source     string // a volume or a snapshot's handle
	data       byte
}

type modelSnapshot struct {
	volume, handle string
	contents       modelVolume
}

func (m model) clone() model { return model{maps.Clone(m.volumes), maps.Clone(m.snapshots)} }

// String returns the part of the state that the list calls show.
func (m model) String() string {
	shown := map[string]string{}
	for name, v := range m.volumes {
		shown[name] = fmt.Sprint(v.size/size, "/", v.iops, "/", v.holder)
	}
	for name, s := range m.snapshots {
		shown[name] = s.volume
	}
	return fmt.Sprint(shown)
}

// apply executes a request, and returns the code that it must get.
func (m model) apply(request proto.Message) codes.Code {
	switch r := request.(type) {
	case *csipb.CreateVolumeRequest:
		return m.create(r)
	case *csipb.CreateSnapshotRequest:
		v, exists := m.volumes[r.SourceVolumeId]
		switch s, taken := m.snapshots[r.Name]; {
		case taken && s.volume != r.SourceVolumeId:
			return codes.AlreadyExists
		case !taken && !exists:
			return codes.NotFound
		case !taken:
			m.snapshots[r.Name] = modelSnapshot{volume: r.SourceVolumeId, contents: v}
		}
		return codes.OK
	case *csipb.DeleteSnapshotRequest:
		maps.DeleteFunc(m.snapshots, func(_ string, s modelSnapshot) bool { return s.handle == r.SnapshotId })
		return codes.OK
	}
	name := request.(interface{ GetVolumeId() string }).GetVolumeId()
	v, exists := m.volumes[name]
	switch r := request.(type) {
	case *csipb.DeleteVolumeRequest:
		if v.holder != "" {
			return codes.FailedPrecondition
		}
		delete(m.volumes, name)
		return codes.OK
	case *csipb.ControllerUnpublishVolumeRequest:
		if !exists || r.NodeId != "" && r.NodeId != v.holder {
			return codes.OK
		}
		v.holder = ""
	case *csipb.ControllerPublishVolumeRequest:
		if v.holder != "" && v.holder != r.NodeId {
			return codes.FailedPrecondition
		}
		v.holder = r.NodeId
	case *csipb.ControllerExpandVolumeRequest:
		v.size = max(v.size, r.CapacityRange.RequiredBytes)
	case *csipb.ControllerModifyVolumeRequest:
		v.iops, _ = strconv.ParseInt(r.MutableParameters["iops"], 10, 64)
	}
	if !exists {
		return codes.NotFound
	}
	m.volumes[name] = v
	return codes.OK
}

func (m model) create(r *csipb.CreateVolumeRequest) codes.Code {
	source := r.VolumeContentSource.GetVolume().GetVolumeId() + r.VolumeContentSource.GetSnapshot().GetSnapshotId()
	from, found := m.volumes[source]
	for _, s := range m.snapshots {
		if s.handle == source {
			from, found = s.contents, true
		}
	}
	v, exists := m.volumes[r.Name]
	switch want := r.CapacityRange.RequiredBytes; {
	case exists && (v.source != source || v.size < want):
		return codes.AlreadyExists
	case exists:
	case source != "" && !found:
		return codes.NotFound
	case from.size > want:
		return codes.OutOfRange
	default:
		v = modelVolume{size: want, source: source, data: from.data}
	}
	v.iops, _ = strconv.ParseInt(r.Parameters["iops"], 10, 64)
	m.volumes[r.Name] = v
	return codes.OK
}

// randomRun sends random requests to a controller, and compares the cluster with the model.
type randomRun struct {
	*fixture
	random *rand.Rand
	model  model
	sent   []proto.Message
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

// nextRequest returns a new request, or the last one again, or an earlier one out of order.
func (r *randomRun) nextRequest() proto.Message {
	if len(r.sent) > 0 && r.random.IntN(3) == 0 {
		return pick(r.random, r.sent[len(r.sent)-1], pick(r.random, r.sent...))
	}
	name, node := fmt.Sprint("v", r.random.IntN(8)), pick(r.random, node1, node2)
	volume := pick(r.random, append(slices.Sorted(maps.Keys(r.model.volumes)), name)...)
	snapshotName := pick(r.random, "s1", "s2")
	handle := cmp.Or(r.model.snapshots[snapshotName].handle, block.VolumeID{1}.String()+"@"+snapshotName)
	length, iops := size*pick[int64](r.random, 1, 2, 3, 3), pick(r.random, "iops=1000", "iops=2000", "iops=none")
	return pick[proto.Message](r.random,
		create(name, size, nil, iops), create(name, length, fromVolume(volume), iops), create(name, length, fromSnapshot(handle), iops),
		remove(volume), publish(volume, node), unpublish(volume, pick(r.random, node, "")), expand(volume, length), modify(volume, iops),
		snapshot(volume, snapshotName), removeSnapshot(handle))
}

// observe returns the cluster's state, without its data.
func (r *randomRun) observe() model {
	m := model{map[string]modelVolume{}, map[string]modelSnapshot{}}
	volumes, err := r.client.Volumes(r.t.Context())
	testutil.Must(r.t, err)
	for _, v := range volumes {
		m.volumes[v.Name] = modelVolume{size: v.Size, iops: v.Limits.IOPS, holder: v.Holder}
		if !v.Exclusive || v.Copies != metadata.DefaultQuorum.Copies {
			r.t.Fatalf("a volume has the wrong settings: %+v", v)
		}
	}
	list, err := r.ListSnapshots(r.t.Context(), &csipb.ListSnapshotsRequest{})
	testutil.Must(r.t, err)
	for _, e := range list.GetEntries() {
		_, name, _ := parseSnapshotHandle(e.Snapshot.SnapshotId)
		m.snapshots[name] = modelSnapshot{volume: e.Snapshot.SourceVolumeId, handle: e.Snapshot.SnapshotId}
	}
	return m
}

// interrupt sends a request to a controller that fails at a random call to the metadata service, before or
// after that call takes effect. The controller either crashes, or is shut down and can still clean up.
func (r *randomRun) interrupt(request proto.Message) error {
	var calls atomic.Int32
	last, delivered, crashes := 1+r.random.Int32N(pick[int32](r.random, 3, 24)), pick(r.random, true, false), pick(r.random, true, false)
	r.t.Logf("  interrupted at call %d: delivered %t, crashes %t", last, delivered, crashes)
	ctx, stop := context.WithCancel(r.t.Context())
	defer stop()
	return r.sendIntercepted(ctx, request, func(_ string, deliver func(context.Context) error) error {
		switch n := calls.Add(1); {
		case n < last || n > last && !crashes:
			return deliver(r.t.Context())
		case n == last && delivered:
			deliver(r.t.Context())
		}
		stop()
		return errLost
	})
}

func (r *randomRun) step() {
	request, after := r.nextRequest(), r.model.clone()
	r.sent = append(r.sent, request)
	want := after.apply(request)
	r.t.Logf("%T{%[1]v}: %v", request, want)
	allowed := []model{after}
	if r.random.IntN(2) == 0 {
		r.expect(request, want, "")
	} else if err := r.interrupt(request); err != nil {
		allowed = append(allowed, r.model)
		if c, ok := request.(*csipb.CreateVolumeRequest); ok && want == codes.OK { // limits are set in a second step
			partial, v := after.clone(), after.volumes[c.Name]
			v.iops = r.observe().volumes[c.Name].iops
			partial.volumes[c.Name] = v
			allowed = append(allowed, partial)
		}
	} else if want != codes.OK {
		r.t.Fatalf("the call succeeded, want %v", want)
	}
	got := r.observe()
	i := slices.IndexFunc(allowed, func(m model) bool { return m.String() == got.String() })
	if i < 0 {
		r.t.Fatalf("the cluster has %v, want one of %v", got, allowed)
	}
	r.model = allowed[i]
	for name, s := range r.model.snapshots {
		s.handle = got.snapshots[name].handle
		r.model.snapshots[name] = s
	}
	if p, ok := request.(*csipb.ControllerPublishVolumeRequest); ok && r.model.volumes[p.VolumeId].holder == p.NodeId {
		v := r.model.volumes[p.VolumeId]
		r.checkData(p.VolumeId, v.holder, v.data)
		v.data = byte(len(r.sent))
		r.write(p.VolumeId, v.holder, v.data)
		r.model.volumes[p.VolumeId] = v
	}
}

func TestCallsCanBeRepeatedReorderedAndInterrupted(t *testing.T) {
	t.Parallel()
	for _, seed := range seeds.For(t, *firstSeed, *seedCount) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			r := &randomRun{fixture: start(t, clustertest.Options{}), random: rand.New(rand.NewPCG(seed, 0))}
			r.model = r.observe()
			for range 150 {
				r.step()
			}
			for name, s := range r.model.snapshots {
				r.must(create("from-"+name, 0, fromSnapshot(s.handle)))
				r.model.volumes["from-"+name] = modelVolume{data: s.contents.data}
			}
			for name, v := range r.model.volumes {
				node := cmp.Or(v.holder, node1)
				r.must(publish(name, node))
				r.checkData(name, node, v.data)
			}
		})
	}
}
