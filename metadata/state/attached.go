package state

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// noteAttached keeps which clients may come back to the volume, as its owner says (A12). A request that
// comes late must not bring back what was struck off.
func (v *Volume) noteAttached(c *pb.NoteAttachedRequest, version uint32) error {
	if err := v.checkOwner(block.VolumeEpoch(c.GetEpoch())); err != nil || c.GetNumber() <= v.noted {
		return err
	}
	if n := len(c.GetAttached()); n > metadata.MaxAttached {
		return block.Errorf(block.Invalid, "volume %s: %d clients that may come back, more than %d", v.name, n, metadata.MaxAttached)
	}
	all := metadata.AttachedFromPB(c.GetAttached())
	if version < RevocationLevel {
		for i := range all {
			all[i].Caller = metadata.Caller{} // older members do not keep it
		}
	} else if err := v.checkRollCurrent(c); err != nil {
		return err
	}
	v.attached, v.noted = all, c.GetNumber()
	return nil
}

// Attached are the clients that may come back to the volume.
func (v *Volume) Attached() []metadata.Attachment { return v.attached }
