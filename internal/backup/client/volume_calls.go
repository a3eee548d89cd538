package client

import (
	"context"

	pb "github.com/sextantdisk/sextant/internal/backup/backuppb"
	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	"github.com/sextantdisk/sextant/metadata"
)

// Where a call takes a record named seen, the caller must have read that record before it looked at
// the store.

// Begin starts an upload session before its first PUT, and fences the previous one (K31). The
// result's Session has the epoch for the names of its packs and manifests: b.Opening, or a higher
// one if that has been used. Begin needs a recent ownership token, but does not wait for the
// backup's first check. The volume may have been closed already. Error kinds: Stale: the head or
// the session has changed; Fenced: a gateway that opened the volume later has a session; Behind;
// Held; Invalid: the volume is not backed up, or the session may not continue from b.Follows.
func (c *Client) Begin(ctx context.Context, seen record.Record, b record.Begin) (record.Record, error) {
	r, err := c.change(ctx, seen.Generation, seen.Volume, &pb.Op{Body: &pb.Op_Begin{Begin: &pb.Begin{
		Opening: uint32(b.Opening), Writer: uint64(b.Writer), Seen: seen.Head.Pack.PB(), Follows: b.Follows.PB(), Above: uint32(b.Above), ResetHistory: b.Reset,
		SeenWriter: uint64(seen.Session.Writer),
	}}})
	if err == nil && (r.Session.Writer != b.Writer || r.Fenced) {
		err = block.Errorf(block.Fenced, "another upload session has taken over the backup of volume %s", r.Name)
	}
	return r, err
}

// Commit commits a session's report at once, instead of at a later poll. A session does so before
// it answers TakeMoment, after a repair, and with Final. The record does not become Final if the
// volume has been opened again or needs a repair; the head is committed all the same. Error kinds:
// Fenced, also for an earlier generation.
func (c *Client) Commit(ctx context.Context, r record.Report) (record.Record, error) {
	return c.change(ctx, r.Generation, r.Volume, &pb.Op{Body: &pb.Op_Report{Report: r.PB()}})
}

// Sync commits the head that the volume's session has last reported in a poll, if any.
func (c *Client) Sync(ctx context.Context, id block.VolumeID) (record.Record, error) {
	return c.change(ctx, 0, id, &pb.Op{Body: &pb.Op_Sync{Sync: &pb.Sync{}}})
}

// Advance commits end, the last pack of the history in the store, as the head (K32). It needs no
// ownership token or key, does not open the volume, and does not disturb a running session. It also
// commits a clone's first pack. Error kinds: Stale; Invalid: the pack is not record.Followable.
func (c *Client) Advance(ctx context.Context, seen record.Record, end record.Head) (record.Record, error) {
	return c.change(ctx, seen.Generation, seen.Volume, &pb.Op{Body: &pb.Op_Advance{Advance: &pb.Advance{
		Seen: seen.Head.Pack.PB(), Opened: uint32(seen.Opened), Head: end.PB(),
	}}})
}

// ReportForeign reports a pack that another cluster wrote. The cluster judges the pack again. If it
// is Foreign, the volume's backup stops until the store is claimed. If it is Disowned, the whole
// volume must be uploaded again.
func (c *Client) ReportForeign(ctx context.Context, seen record.Record, p record.Pack) (record.Record, error) {
	return c.change(ctx, seen.Generation, seen.Volume, &pb.Op{Body: &pb.Op_Foreign{Foreign: &pb.Foreign{Pack: p.PB()}}})
}

// Pin creates a snapshot, also of a deleted volume. It needs no ownership token. A clone's restore
// point is pinned by CreateVolume instead, under the same conditions if the clone's Origin has an
// LSN. Error kinds: Behind: the point is beyond the head; NotFound: the point may have been
// dropped, or the backup is being deleted; Exists; NoSpace; Invalid.
func (c *Client) Pin(ctx context.Context, id block.VolumeID, name string, p record.Point) (record.Record, error) {
	op := &pb.Op{Body: &pb.Op_Pin{Pin: &pb.Pin{Snapshot: record.Snapshot{Name: name, Point: p}.PB()}}}
	return recordOf(c.send(ctx, pb.Backups_Administer_FullMethodName, 0, id, op))
}

// Unpin deletes a snapshot. Delete its object first. A name that does not exist is no error.
func (c *Client) Unpin(ctx context.Context, id block.VolumeID, name string) error {
	_, err := c.send(ctx, pb.Backups_Administer_FullMethodName, 0, id, &pb.Op{Body: &pb.Op_Unpin{Unpin: &pb.Unpin{Name: name}}})
	return err
}

// Acquire takes the right to compact the backup of a volume that no gateway serves. It needs no
// key, and does not open the volume. The result's Epoch is for the names of runs and manifests. A
// session needs no Acquire: it has the epoch from Begin. Error kinds: Held; Behind; Fenced.
func (c *Client) Acquire(ctx context.Context, g record.Generation, id block.VolumeID, compactor record.Writer) (record.Record, error) {
	r, err := c.change(ctx, g, id, &pb.Op{Body: &pb.Op_Acquire{Acquire: &pb.Acquire{Compactor: uint64(compactor)}}})
	if err == nil && r.Compactor != compactor {
		err = block.Errorf(block.Fenced, "another process has taken over compacting the backup of volume %s", r.Name)
	}
	return r, err
}

// RaiseFloor commits that restore points up to upTo may be dropped unless they are pinned (K37).
// upTo must not be beyond the head. The caller must keep the result's Pinned points, compact no
// further than its Head, and measure ages against the cluster's Date.
//
// With upTo 0 it commits nothing, and confirms that the holder of epoch may now write a manifest or
// delete replaced objects.
//
// Error kinds: Fenced; Held: an ownership conflict; Behind: no recent token has confirmed
// ownership, or upTo is not 0 and not all pins are known yet, or the head is before upTo.
func (c *Client) RaiseFloor(ctx context.Context, g record.Generation, id block.VolumeID,
	epoch block.VolumeEpoch, upTo block.MomentNumber) (record.Record, record.Cluster, error) {
	reply, err := c.send(ctx, pb.Backups_Change_FullMethodName, g, id,
		&pb.Op{Body: &pb.Op_RaiseFloor{RaiseFloor: &pb.RaiseFloor{Epoch: uint32(epoch), UpTo: uint64(upTo)}}})
	r, err := recordOf(reply, err)
	return r, record.ClusterFromPB(reply.GetCluster()), err
}

// Compacted reports that compaction has nothing left to do. seen is the record that the compaction
// was based on. Error kind: Fenced.
func (c *Client) Compacted(ctx context.Context, seen record.Record, done record.Compacted) error {
	_, err := c.change(ctx, seen.Generation, seen.Volume, &pb.Op{Body: &pb.Op_Compacted{Compacted: &pb.Compacted{
		Epoch: uint32(done.Epoch), Next: record.TimePB(done.Next), Oldest: uint32(done.Oldest), OriginFree: done.OriginFree,
		Revision: uint64(seen.Revision), Seen: seen.Head.Pack.PB(),
	}}})
	return err
}

// BeginDelete is the first step of deleting a backup (K37). It blocks later snapshots, clones and
// sessions. The caller then publishes the record, removes the objects, and calls EndDelete; if the
// caller stops, a gateway finishes. The caller must not remove packs and manifests above the
// result's Epoch, and should repeat BeginDelete with Automatic before each batch. Error kinds:
// Held: a pin or an ownership conflict; Behind: no recent token has confirmed ownership, or not all
// pins are known yet; Invalid: the backup has not expired.
func (c *Client) BeginDelete(ctx context.Context, g record.Generation, id block.VolumeID, why record.Deletion) (record.Record, error) {
	method := pb.Backups_Administer_FullMethodName
	if why != record.Requested {
		method = pb.Backups_Change_FullMethodName
	}
	return recordOf(c.send(ctx, method, g, id, &pb.Op{Body: &pb.Op_BeginDelete{BeginDelete: &pb.BeginDelete{Deletion: uint32(why)}}}))
}

// EndDelete reports that all objects are gone. It drops the record, or empties it if the volume
// still exists, and unpins the restore points of other volumes that only this backup needed.
func (c *Client) EndDelete(ctx context.Context, deleting record.Record) error {
	_, err := c.change(ctx, deleting.Generation, deleting.Volume, &pb.Op{Body: &pb.Op_EndDelete{EndDelete: &pb.EndDelete{Epoch: uint32(deleting.Epoch)}}})
	return err
}

// Checked reports the result of a check (K38). Report damage and other clusters' packs before
// calling it. found.End becomes the head if it is record.Followable. At the first check in a
// generation, if no session is running, even an End before the head does, and the volume then needs
// an upload. Error kind: Stale.
func (c *Client) Checked(ctx context.Context, seen record.Record, found record.Check) (record.Record, error) {
	return c.change(ctx, seen.Generation, seen.Volume, &pb.Op{Body: &pb.Op_Check{Check: &pb.Check{
		Seen: seen.Head.Pack.PB(), Revision: uint64(seen.Revision), End: found.End.PB(), Epoch: uint32(found.Epoch), Highest: uint64(found.Highest),
		Name: record.Text(found.Name), Snapshots: sliceutil.Map(found.Snapshots, record.Snapshot.PB), Origins: sliceutil.Map(found.Origins, record.Origin.PB),
		Lost:    sliceutil.Map(found.Lost, func(n block.MomentNumber) uint64 { return uint64(n) }),
		Sources: sliceutil.Map(found.Sources, metadata.IDToPB[block.VolumeID]), Unreadable: record.Text(found.Unreadable), Content: found.Content, Gone: found.Gone,
		Republish: found.Republish, Suspect: seen.Suspect,
	}}})
}

// RequestCheck makes a check due at once, because an object seems to be missing. The cluster is not
// healthy until the check has decided.
func (c *Client) RequestCheck(ctx context.Context, id block.VolumeID) error {
	_, err := c.change(ctx, 0, id, &pb.Op{Body: &pb.Op_RequestCheck{RequestCheck: &pb.RequestCheck{}}})
	return err
}

// ReportDamage records a fault, so that the backup is repaired from the volume (K39). A fault that
// is known already changes nothing. Damage without Object and Extents requests a reset (a full
// upload).
func (c *Client) ReportDamage(ctx context.Context, g record.Generation, id block.VolumeID, d record.Damage) (record.Record, error) {
	d.Extents = record.MergeExtents(d.Extents)
	return c.change(ctx, g, id, &pb.Op{Body: &pb.Op_Damage{Damage: d.PB()}})
}

// MoveOrigin makes a restored volume read its origin (the restore point that it was made from) from
// the present store, in which the caller has verified that point. The volume's version rises.
func (c *Client) MoveOrigin(ctx context.Context, g record.Generation, id block.VolumeID, address string) error {
	_, err := c.change(ctx, g, id, &pb.Op{Body: &pb.Op_MoveOrigin{MoveOrigin: &pb.MoveOrigin{Address: address}}})
	return err
}
