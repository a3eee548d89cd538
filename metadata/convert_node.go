package metadata

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

func registrationToPB(r NodeRegistration) *pb.RegisterNodeRequest {
	return &pb.RegisterNodeRequest{
		Node: string(r.Node), Zone: string(r.Zone), Address: r.Address, Disk: IDToPB(r.Disk),
		Boot: uint64(r.Boot), Capacity: uint64(r.Capacity), Format: r.Format,
		Session: IDToPB(r.Session), Cluster: IDToPB(r.Cluster), Level: r.Level, Length: uint64(r.Length), Doubted: r.Doubted,
		Former: sliceutil.Map(r.Former, IDToPB[Session]), Machine: r.Machine,
	}
}

// RegistrationFromPB decodes and validates a registration.
func RegistrationFromPB(p *pb.RegisterNodeRequest) (r NodeRegistration, err error) {
	r = NodeRegistration{
		Node: block.NodeID(p.GetNode()), Zone: block.Zone(p.GetZone()), Address: p.GetAddress(),
		Boot: block.Boot(p.GetBoot()), Capacity: block.ByteCount(p.GetCapacity()), Format: p.GetFormat(),
		Level: p.GetLevel(), Length: block.LogLength(p.GetLength()), Doubted: p.GetDoubted(),
		Machine: p.GetMachine(),
	}
	if r.Disk, err = IDFromPB[block.DiskID]("disk", p.GetDisk()); err != nil {
		return r, err
	}
	if r.Session, err = IDFromPB[Session]("session", p.GetSession()); err != nil {
		return r, err
	}
	if r.Cluster, err = IDFromPB[block.ClusterID]("cluster", p.GetCluster()); err != nil {
		return r, err
	}
	if n := len(p.GetFormer()); n > MaxFormer {
		return r, block.Errorf(block.Invalid, "node %s reports %d earlier starts, more than the limit of %d", r.Node, n, MaxFormer)
	}
	if r.Former, err = mapErr(p.GetFormer(), func(b []byte) (Session, error) { return IDFromPB[Session]("former session", b) }); err != nil {
		return r, err
	}
	return r, r.Check()
}

// HeartbeatToPB returns the request that Client.Heartbeat sends.
func HeartbeatToPB(h Heartbeat) *pb.HeartbeatRequest {
	return &pb.HeartbeatRequest{
		Node: string(h.Node), Disk: IDToPB(h.Disk), Boot: uint64(h.Boot), Capacity: uint64(h.Capacity),
		Used: uint64(h.Used), Live: uint64(h.Live), Log: uint64(h.Log),
		Segments: sliceutil.Map(h.Segments, reportToPB), Dropped: SegmentRefsToPB(h.Dropped), Damages: h.Damages,
		Health: diskHealthToPB(h.Health), CertificateDays: uint32(h.Certificate), Length: uint64(h.Length), Goodbye: h.Goodbye, Comparing: uint32(h.Comparing),
		Machine: h.Machine, Uses: sliceutil.Map(h.Uses, useToPB), AllUses: h.AllUses, Whole: sliceutil.Map(h.Whole, IDToPB[block.VolumeID]),
		Reached: reachedToPB(h.Reached), Keeps: h.Keeps, Writers: sliceutil.Map(h.Writers, writerToPB), Level: Level,
	}
}

func useToPB(u VolumeUse) *pb.VolumeUse {
	return &pb.VolumeUse{Volume: IDToPB(u.Volume), Copies: uint32(u.Copies), Bytes: uint64(u.Bytes), Partial: uint32(u.Partial)}
}

func useFromPB(p *pb.VolumeUse) (u VolumeUse, err error) {
	u.Copies, u.Bytes, u.Partial = int(p.GetCopies()), block.ByteCount(p.GetBytes()), int(p.GetPartial())
	u.Volume, err = IDFromPB[block.VolumeID]("volume", p.GetVolume())
	return u, err
}

// HeartbeatFromPB decodes a heartbeat and checks its size limits.
func HeartbeatFromPB(p *pb.HeartbeatRequest) (h Heartbeat, err error) {
	h = Heartbeat{
		Node: block.NodeID(p.GetNode()), Boot: block.Boot(p.GetBoot()), Capacity: block.ByteCount(p.GetCapacity()),
		Used: block.ByteCount(p.GetUsed()), Live: block.ByteCount(p.GetLive()),
		Log: block.ByteCount(p.GetLog()), Damages: p.GetDamages(), Certificate: int(p.GetCertificateDays()),
		Health: diskHealthFromPB(p.GetHealth()), Length: block.LogLength(p.GetLength()), Goodbye: p.GetGoodbye(), Comparing: int(p.GetComparing()),
		Machine: p.GetMachine(), AllUses: p.GetAllUses(), Keeps: p.GetKeeps(), Level: p.GetLevel(),
	}
	if h.Reached, err = reachedFromPB(p.GetReached()); err != nil {
		return h, err
	}
	if h.Disk, err = IDFromPB[block.DiskID]("disk", p.GetDisk()); err != nil {
		return h, err
	}
	if n := len(p.GetSegments()); n > MaxSegmentReports {
		return h, block.Errorf(block.Invalid, "heartbeat of node %s reports %d segments, more than the limit of %d", h.Node, n, MaxSegmentReports)
	}
	if h.Segments, err = mapErr(p.GetSegments(), reportFromPB); err != nil {
		return h, err
	}
	if n := len(p.GetUses()); n > MaxUses {
		return h, block.Errorf(block.Invalid, "heartbeat of node %s reports the usage of %d volumes, more than the limit of %d", h.Node, n, MaxUses)
	}
	if h.Uses, err = mapErr(p.GetUses(), useFromPB); err != nil {
		return h, err
	}
	if n := len(p.GetWhole()); n > MaxVolumes {
		return h, block.Errorf(block.Invalid, "heartbeat of node %s names %d volumes, more than the limit of %d", h.Node, n, MaxVolumes)
	}
	if h.Whole, err = volumesFromPB(p.GetWhole()); err != nil {
		return h, err
	}
	if h.Writers, err = writersFromPB(p.GetWriters()); err != nil {
		return h, err
	}
	h.Dropped, err = SegmentRefsFromPB(p.GetDropped(), MaxDrops)
	return h, err
}

func volumesFromPB(ids [][]byte) ([]block.VolumeID, error) {
	return mapErr(ids, func(id []byte) (block.VolumeID, error) { return IDFromPB[block.VolumeID]("volume", id) })
}

func reportToPB(r SegmentReport) *pb.SegmentReport {
	return &pb.SegmentReport{
		Ref: segmentRefToPB(r.SegmentRef), State: r.State, Lag: uint64(r.Lag), Damaged: r.Damaged,
		Rate: uint64(r.Rate), EndsNs: int64(r.Ends),
	}
}

func reportFromPB(p *pb.SegmentReport) (r SegmentReport, err error) {
	if len(p.GetState()) > MaxText {
		return r, block.Errorf(block.Invalid, "a segment's state of %d bytes is longer than %d bytes", len(p.GetState()), MaxText)
	}
	r.State, r.Lag, r.Damaged = p.GetState(), block.ByteCount(p.GetLag()), p.GetDamaged()
	r.Rate, r.Ends = block.ByteCount(p.GetRate()), max(0, time.Duration(p.GetEndsNs()))
	r.SegmentRef, err = segmentRefFromPB(p.GetRef())
	return r, err
}

// HeartbeatReplyFromPB decodes the reply to a heartbeat. Error kind: Invalid.
func HeartbeatReplyFromPB(p *pb.HeartbeatReply) (r HeartbeatReply, err error) {
	if r.Cluster, err = IDFromPB[block.ClusterID]("cluster", p.GetCluster()); err != nil {
		return r, err
	}
	r.State, r.Scrub, r.Length = NodeState(p.GetState()), p.GetScrub(), block.LogLength(p.GetLength())
	r.WentBack, r.PlaceUpTo, r.RepairRate, r.TellUses = p.GetWentBack(), int(p.GetPlaceUpTo()), block.ByteCount(p.GetRepairRate()), p.GetTellUses()
	if r.Grown, err = volumesFromPB(p.GetGrown()); err != nil {
		return r, err
	}
	if r.Whole, err = volumesFromPB(p.GetWhole()); err != nil {
		return r, err
	}
	if r.Seek, err = volumesFromPB(p.GetSeek()); err != nil {
		return r, err
	}
	r.Trust, err = mapErr(p.GetTrust(), func(p *pb.TrustedSegment) (TrustedSegment, error) {
		ref, err := segmentRefFromPB(p.GetRef())
		return TrustedSegment{SegmentRef: ref, SCL: block.LSN(p.GetScl())}, err
	})
	if err != nil {
		return r, err
	}
	if r.Ask, err = askFromPB(p.GetAsk()); err != nil {
		return r, err
	}
	if r.Keep, err = IDFromPB[block.VolumeID]("volume", p.GetKeep()); err != nil {
		return r, err
	}
	if r.Fence, err = volumesFromPB(p.GetFence()); err != nil {
		return r, err
	}
	r.Drop, err = SegmentRefsFromPB(p.GetDrop(), MaxDrops)
	return r, err
}

// TrustToPB converts the segments that an operator has declared complete to their wire form.
func TrustToPB(all []TrustedSegment) []*pb.TrustedSegment {
	return sliceutil.Map(all, func(t TrustedSegment) *pb.TrustedSegment {
		return &pb.TrustedSegment{Ref: segmentRefToPB(t.SegmentRef), Scl: uint64(t.SCL)}
	})
}

// NodeToPB converts a node to its wire form.
func NodeToPB(n Node) *pb.Node {
	return &pb.Node{
		Node: string(n.ID), Zone: string(n.Zone), Address: n.Address, Disk: IDToPB(n.Disk), Boot: uint64(n.Boot),
		Capacity: uint64(n.Capacity), State: pb.NodeState(n.State), Segments: uint32(n.Segments),
		Up: n.Up, Heard: n.Heard, SilentNs: int64(n.Silent), Used: uint64(n.Used), Live: uint64(n.Live),
		Log: uint64(n.Log), Damaged: n.Damaged, Health: diskHealthToPB(n.Health), MaintenanceNs: int64(n.Maintenance),
		Machine: n.Machine, GivenUp: n.GivenUp, Departed: uint32(n.Departed), Trashed: uint32(n.Trashed), Unreachable: n.Unreachable,
	}
}

func nodeFromPB(p *pb.Node) (n Node, err error) {
	n = Node{
		ID: block.NodeID(p.GetNode()), Zone: block.Zone(p.GetZone()), Address: p.GetAddress(),
		Boot: block.Boot(p.GetBoot()), Capacity: block.ByteCount(p.GetCapacity()), State: NodeState(p.GetState()),
		Segments: int(p.GetSegments()), Up: p.GetUp(), Heard: p.GetHeard(), Silent: time.Duration(p.GetSilentNs()),
		Used: block.ByteCount(p.GetUsed()), Live: block.ByteCount(p.GetLive()), Log: block.ByteCount(p.GetLog()),
		Damaged: p.GetDamaged(), Health: diskHealthFromPB(p.GetHealth()), Maintenance: time.Duration(p.GetMaintenanceNs()),
		Machine: p.GetMachine(), GivenUp: p.GetGivenUp(), Departed: int(p.GetDeparted()), Trashed: int(p.GetTrashed()), Unreachable: p.GetUnreachable(),
	}
	n.Disk, err = IDFromPB[block.DiskID]("disk", p.GetDisk())
	return n, err
}

// ActiveWriter identifies a gateway that a segment daemon has heard from, by the volume and epoch
// that the gateway writes to (L13).
type ActiveWriter struct {
	Volume block.VolumeID
	Epoch  block.VolumeEpoch
}

func writerToPB(w ActiveWriter) *pb.ActiveWriter {
	return &pb.ActiveWriter{Volume: IDToPB(w.Volume), Epoch: uint32(w.Epoch)}
}

func writersFromPB(all []*pb.ActiveWriter) ([]ActiveWriter, error) {
	if len(all) > MaxVolumes {
		return nil, block.Errorf(block.Invalid, "a heartbeat reports %d writers, more than the limit of %d", len(all), MaxVolumes)
	}
	return mapErr(all, func(p *pb.ActiveWriter) (ActiveWriter, error) {
		id, err := IDFromPB[block.VolumeID]("volume", p.GetVolume())
		return ActiveWriter{Volume: id, Epoch: block.VolumeEpoch(p.GetEpoch())}, err
	})
}
