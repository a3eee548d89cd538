package state

import (
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// From level 7 the ledger holds the pins, and these commands of older programs are passed on to it.

// maxNamed bounds the snapshots of a volume.
const maxNamed = 1000

// noteSnapshot has a moment of the volume's backup stay, under a name. What a merge may have
// forgotten already is refused: see forgetMoments.
func (v *Volume) noteSnapshot(c *pb.NoteSnapshot) error {
	n := metadata.SnapshotFromPB(c.GetSnapshot())
	if l := v.cluster.ledger; l != nil {
		return l.Pin(v.id, n.Name, record.Point{Number: n.Moment, Time: n.Time}, false)
	}
	if err := metadata.CheckSnapshotName(n.Name); err != nil {
		return err
	}
	i := slices.IndexFunc(v.snapshots, func(x metadata.Snapshot) bool { return x.Name == n.Name })
	switch {
	case i >= 0 && v.snapshots[i] == n: // the same request again
		return nil
	case i >= 0:
		return block.Errorf(block.Exists, "volume %s has a snapshot %s already", v.name, n.Name)
	case n.Time.UnixNano() < v.forgotten:
		return block.Errorf(block.NotFound, "of moments as old as that only ends of days and weeks are kept, and these get no names any more")
	case len(v.snapshots) >= maxNamed:
		return block.Errorf(block.NoSpace, "volume %s has %d snapshots: delete some first", v.name, maxNamed)
	}
	v.snapshots = append(slices.Clip(v.snapshots), n) // views share the old ones
	return nil
}

// dropSnapshot lets a name go. One that is not there is no error.
func (v *Volume) dropSnapshot(c *pb.DropSnapshot) error {
	gone := metadata.SnapshotFromPB(&pb.Snapshot{Name: c.GetName(), For: c.GetFor()})
	if l := v.cluster.ledger; l != nil {
		if gone.For.IsZero() {
			return l.Unpin(v.id, gone.Name)
		}
		return l.DropOrigin(v.id, gone.For)
	}
	v.dropMoments(func(x metadata.Snapshot) bool { return x.Name == gone.Name && x.For == gone.For })
	return nil
}

// forgetMoments lets the volume's gateway merge its backup: from now on no moment before a time
// gets a name, so the gateway knows all that have to stay (K10).
func (v *Volume) forgetMoments(c *pb.ForgetMoments) error {
	if v.epoch != block.VolumeEpoch(c.GetEpoch()) {
		return block.Errorf(block.Fenced, "volume %s is at epoch %d, not %d", v.name, v.epoch, c.GetEpoch())
	}
	if l := v.cluster.ledger; l != nil {
		return l.Forget(v.id, v.epoch, record.TimeFromPB(c.GetBeforeNs()))
	}
	v.forgotten = max(v.forgotten, c.GetBeforeNs())
	return nil
}

// Named are the snapshots of a volume, and the time, since the beginning of 1970, before which no
// moment gets a name. Error kind: NotFound.
func (vs *volumes) Named(id block.VolumeID) ([]metadata.Snapshot, time.Duration, error) {
	v := vs.byID[id]
	if v == nil || v.gone() {
		return nil, 0, block.Errorf(block.NotFound, "volume %s does not exist, or was deleted", id)
	}
	if l := vs.cluster.ledger; l != nil {
		pins, forgotten := l.LegacyPins(id)
		return pins, time.Duration(record.TimePB(forgotten)), nil
	}
	return v.snapshots, time.Duration(v.forgotten), nil
}
