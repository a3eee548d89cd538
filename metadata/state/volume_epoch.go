package state

import (
	"slices"

	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// openVolume is the only command that changes a volume's epoch (R4). A repair worker serves no
// reads, so when one opens the volume, the flag that records a clean close stays as it was.
func (vs *volumes) openVolume(c *pb.OpenVolume) Result {
	find := vs.liveVolume
	if c.GetKeeper() {
		find = vs.keptVolume
	}
	v, err := find(c.GetId())
	if err != nil {
		return refused(err)
	}
	if err := block.CheckName("gateway", c.GetGateway()); err != nil {
		return refused(err)
	}
	if len(c.GetDescription()) > metadata.MaxText {
		return refused(block.Errorf(block.Invalid, "gateway %s: a description of %d bytes is longer than %d bytes",
			c.GetGateway(), len(c.GetDescription()), metadata.MaxText))
	}
	if from := block.VolumeEpoch(c.GetFromEpoch()); from != v.epoch {
		return refused(block.Errorf(block.Stale, "volume %s is at epoch %d, not %d: another gateway has opened it", v.name, v.epoch, from))
	}
	next, l := v.epoch+1, vs.cluster.ledger
	if l != nil {
		next = l.NextEpoch(v.id, v.epoch)
	}
	if next > block.MaxVolumeEpoch {
		return refused(block.Errorf(block.NoSpace, "volume %s was opened %d times, and has run out of epochs: copy it to a new volume", v.name, v.epoch))
	}
	handover := v.clean
	if !v.keeper || !mutant.On(mutant.WorkerUnfenced) {
		v.epoch = next
	}
	if l != nil && !c.GetKeeper() {
		l.Opened(v.id, v.epoch, c.GetLevel() < record.Level)
	}
	v.open, v.unopened, v.keeper, v.noted = metadata.Recovering, nil, c.GetKeeper(), 0
	if !v.keeper && !mutant.On(mutant.GatewayKeepsCleanMark) {
		v.clean = false
	}
	v.gateway, v.description = metadata.GatewayID(c.GetGateway()), c.GetDescription()
	return Result{Volume: v.view(), Opened: true, CleanHandover: handover}
}

// Unopened returns the groups that the volume's gateway has not been able to open yet.
func (v *Volume) Unopened() []block.PGIndex {
	if v.open == metadata.Open {
		return slices.Clone(v.unopened)
	}
	return nil
}

func unopened(raw []uint32) (groups []block.PGIndex) {
	for _, i := range raw {
		groups = append(groups, block.PGIndex(i))
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// openDone records that the volume's groups are open, except for those that the command lists. The
// gateway may repeat the command as more groups open.
func (v *Volume) openDone(c *pb.OpenDone) error {
	if err := v.checkOwner(block.VolumeEpoch(c.GetEpoch())); err != nil {
		return err
	}
	if len(c.GetUnopened()) > metadata.MaxUnopened {
		return block.Errorf(block.Invalid, "volume %s: %d unopened groups were reported, more than %d", v.name, len(c.GetUnopened()), metadata.MaxUnopened)
	}
	v.open, v.unopened = metadata.Open, unopened(c.GetUnopened())
	return nil
}

func (v *Volume) close(c *pb.CloseVolume) error {
	if err := v.checkEpoch(block.VolumeEpoch(c.GetEpoch())); err != nil {
		return err
	}
	if v.open != metadata.Closed { // a repeated close changes nothing
		v.open, v.clean = metadata.Closed, c.GetClean()
	}
	return nil
}

// ownedVolume returns the volume if epoch is its current epoch, and the gateway of that epoch has
// not closed it. Error kinds: Invalid, NotFound, Fenced.
func (vs *volumes) ownedVolume(raw []byte, epoch block.VolumeEpoch) (*Volume, error) {
	v, err := vs.volumeForWriter(raw)
	if err != nil {
		return nil, err
	}
	return v, v.checkOwner(epoch)
}

func (v *Volume) checkOwner(epoch block.VolumeEpoch) error {
	if err := v.checkEpoch(epoch); err != nil {
		return err
	}
	if v.open == metadata.Closed {
		return block.Errorf(block.Fenced, "volume %s was closed, so epoch %d has ended", v.name, epoch)
	}
	return nil
}

func (v *Volume) checkEpoch(epoch block.VolumeEpoch) error {
	switch {
	case epoch < v.epoch && v.gateway == "":
		return block.Errorf(block.Fenced, "volume %s is at epoch %d, after a forced recovery of the metadata service: epoch %d is over", v.name, v.epoch, epoch)
	case epoch < v.epoch || v.epoch == 0:
		return block.Errorf(block.Fenced, "volume %s is at epoch %d, held by gateway %s: epoch %d is over", v.name, v.epoch, v.gateway, epoch)
	case epoch > v.epoch:
		return block.Errorf(block.Invalid, "volume %s is at epoch %d: no gateway has opened it with epoch %d", v.name, v.epoch, epoch)
	}
	return nil
}

// CheckOwner checks that the volume is still open at the given epoch. Error kinds: NotFound,
// Fenced, Invalid.
func (vs *volumes) CheckOwner(id block.VolumeID, epoch block.VolumeEpoch) error {
	_, err := vs.ownedVolume(metadata.IDToPB(id), epoch)
	return err
}
