package leader

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/sextantdisk/sextant/internal/backup/backuppb"
	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// CutSet has the gateways of several volumes take restore points at one instant (K56). The caller
// repeats the request until the reply is done.
func (ld *Leader) CutSet(ctx context.Context, req *backuppb.CutSetRequest) (*backuppb.CutSetReply, error) {
	ids := sliceutil.Map(req.GetVolumes(), record.VolumeFromPB)
	if err := record.CheckSetVolumes(ids); err != nil {
		return nil, err
	}
	var volumes []metadata.Volume
	for _, id := range ids {
		v, err := ld.LiveVolume(id.String())
		if err != nil {
			return nil, err
		}
		if ld.mem.describeLease(&v); !v.Keeper && ld.mem.holder(&v).Legacy {
			return nil, block.Errorf(block.Version, "volume %s is attached through gateway %s, which is too old for snapshots of several volumes: upgrade it",
				v.Name, strings.TrimSpace(string(v.Gateway)+" "+v.Description))
		}
		volumes = append(volumes, v)
	}
	reply, err := ld.mem.cuts.run(ctx, req.GetToken(), volumes)
	if err != nil {
		return nil, err
	}
	return reply, ld.viewBackup(func(v backupView) error {
		reply.Time = record.TimePB(v.env.Now)
		return nil
	})
}

// ReportCut records a gateway's progress in a cut, and reports whether it may go on to the next stage.
// Error kinds: NotFound if this member does not know the cut; Stale; Invalid.
func (ld *Leader) ReportCut(ctx context.Context, r record.CutReport) (proceed bool, err error) {
	return ld.mem.cuts.report(ctx, r)
}

// ReplaceVolumes commits one or more renames of detached volumes as one command.
func (ld *Leader) ReplaceVolumes(ctx context.Context, renames []*pb.RenameVolumeRequest) error {
	c := &pb.ReplaceVolumes{}
	var events []*pb.Event
	for _, r := range renames {
		var pair [2]metadata.Volume // the command fails if either has been opened since
		for i, name := range []string{r.GetVolume(), r.GetName()} {
			if err := ld.WhileDetached(ctx, name, false, func(v metadata.Volume) error { pair[i] = v; return nil }); err != nil {
				return err
			}
		}
		v, former := pair[0], pair[1]
		if err := CheckStaysEncrypted(&former, v.Keys); err != nil {
			return err
		}
		c.Renames = append(c.Renames, &pb.RenameVolume{
			Id: metadata.IDToPB(v.ID), Name: r.GetName(), Epoch: uint32(v.Epoch), Former: r.GetFormer(), FormerEpoch: uint32(former.Epoch),
		})
		events = append(events, RenameEvent(v, r.GetName()), RenameEvent(former, r.GetFormer()))
	}
	_, err := ld.raft.Propose(ctx, &pb.Command{Event: events[0], MoreEvents: events[1:], Body: &pb.Command_ReplaceVolumes{ReplaceVolumes: c}})
	if errors.Is(err, block.Stale) {
		return block.Errorf(block.Held, "%v", err)
	}
	return err
}

// setEvents returns an event for each volume, if op creates or deletes a snapshot set.
func setEvents(v backupView, op *backuppb.Op) (all []*pb.Event) {
	pins := cmp.Or(op.GetPinSet(), op.GetUnpinSet())
	for _, m := range pins.GetMembers() {
		r, known := v.env.Ledger.Record(record.VolumeFromPB(m.GetVolume()))
		switch s, exists := r.Snapshot(pins.GetName()); {
		case op.GetPinSet() != nil && known && !exists:
			all = append(all, VolumeEvent(metadata.EventSnapshotCreated, r.Volume, r.Name,
				"has a new snapshot %s, in a set of %d volumes", pins.GetName(), len(pins.GetMembers())))
		case op.GetUnpinSet() != nil && exists && s.Set.ID == pins.GetSet().GetId():
			all = append(all, VolumeEvent(metadata.EventSnapshotDeleted, r.Volume, r.Name, "no longer has snapshot %s", s.Name))
		}
	}
	return all
}
