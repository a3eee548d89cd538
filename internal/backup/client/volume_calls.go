package client

import (
	"context"

	pb "github.com/sextantdisk/sextant/internal/backup/backuppb"
	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	"github.com/sextantdisk/sextant/metadata"
)

// In this file, a parameter named seen is the volume's backup record as the caller read it before
// it looked at the store.

// Begin starts a volume's upload session, before its first PUT, and fences the previous session
// (K31). The result's Session.Epoch goes into the names of new packs and manifests. It is
// b.Opening, or higher if that has been used. Store ownership must have been confirmed recently,
// but the backup need not have been checked, and the volume may be closed already. Error kinds:
// Stale (the head or the session has changed), Fenced (a gateway that opened the volume later has a
// session), Behind, Held, Invalid (backup is off, or b.Follows may not be continued).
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

// Commit commits an upload session's progress now, instead of at a later poll. A session calls it
// before it answers a request for a restore point, after a repair, and when it has uploaded every
// write (r.Final). Final is ignored if the volume has been reopened or its backup needs a repair;
// the head is still committed. Error kind: Fenced, also if r.Generation is outdated.
func (c *Client) Commit(ctx context.Context, r record.Report) (record.Record, error) {
	return c.change(ctx, r.Generation, r.Volume, &pb.Op{Body: &pb.Op_Report{Report: r.PB()}})
}

// Sync commits a volume's upload progress that so far is only in the leader's memory, if any.
func (c *Client) Sync(ctx context.Context, id block.VolumeID) (record.Record, error) {
	return c.change(ctx, 0, id, &pb.Op{Body: &pb.Op_Sync{Sync: &pb.Sync{}}})
}

// Advance commits end, the last pack of a volume's backup in the store, as the head (K32). It is
// also used for a clone's first pack. It needs no ownership token or key, does not open the volume,
// and does not disturb a running upload. Error kinds: Stale, Invalid (not record.Followable).
func (c *Client) Advance(ctx context.Context, seen record.Record, end record.Head) (record.Record, error) {
	return c.change(ctx, seen.Generation, seen.Volume, &pb.Op{Body: &pb.Op_Advance{Advance: &pb.Advance{
		Seen: seen.Head.Pack.PB(), Opened: uint32(seen.Opened), Head: end.PB(),
	}}})
}

// ReportForeign reports a pack that seems to be another cluster's, and the leader classifies it
// again. If it is record.Foreign, the volume's backup stops until this cluster claims the store. If
// it is record.Disowned, the whole volume must be uploaded again.
func (c *Client) ReportForeign(ctx context.Context, seen record.Record, p record.Pack) (record.Record, error) {
	return c.change(ctx, seen.Generation, seen.Volume, &pb.Op{Body: &pb.Op_Foreign{Foreign: &pb.Foreign{Pack: p.PB()}}})
}

// Pin creates a snapshot of restore point p, even of a deleted volume. It needs no ownership token.
// For a clone, CreateVolume pins the point instead, with the same checks if the clone's Origin has
// an LSN. Error kinds: Behind (p is not yet committed as uploaded), NotFound (p may have expired,
// or the backup is being deleted), Exists, NoSpace, Invalid.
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
// key, and does not open the volume. The result's Epoch goes into the names of new objects. An
// upload session gets this right from Begin instead. Error kinds: Held, Behind, Fenced.
func (c *Client) Acquire(ctx context.Context, g record.Generation, id block.VolumeID, compactor record.Writer) (record.Record, error) {
	r, err := c.change(ctx, g, id, &pb.Op{Body: &pb.Op_Acquire{Acquire: &pb.Acquire{Compactor: uint64(compactor)}}})
	if err == nil && r.Compactor != compactor {
		err = block.Errorf(block.Fenced, "another process has taken over compacting the backup of volume %s", r.Name)
	}
	return r, err
}

// RaiseFloor commits that restore points up to upTo may be dropped, unless a snapshot or clone pins
// them (K37). The caller must keep the result's Pinned points, compact no further than its Head,
// and measure ages against the cluster's Date.
//
// With upTo 0 it commits nothing, and only confirms that the compactor with this epoch may now
// write a manifest or delete replaced objects.
//
// Error kinds: Fenced; Held if another cluster uses the store; Behind if store ownership was not
// confirmed recently, if upTo is beyond the head, or if upTo is not 0 and pins may be unknown.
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
// uploads. The caller then writes the volume's record to the store, removes the objects, and calls
// EndDelete; if it stops, a gateway finishes. It must not remove packs and manifests above the
// result's Epoch, and should repeat BeginDelete with record.Automatic before each batch. Error
// kinds: Held (a snapshot or clone exists, or another cluster uses the store), Behind (store
// ownership was not confirmed recently, or pins may be unknown), Invalid (it has not expired).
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

// Checked reports the result of checking a volume's backup (K38). Report damage and other clusters'
// packs first. found.End, the last pack in the store, becomes the head if it is record.Followable.
// At a generation's first check, with no upload running, it does so even if that moves the head
// back, and the volume then needs an upload. Error kind: Stale.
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

// ReportDamage records damage in a backup, so that it is repaired from the volume (K39). Damage
// that is already known changes nothing. If d has neither Object nor Extents, the whole volume is
// uploaded again.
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
