package state

import (
	"github.com/sextantdisk/sextant/internal/block"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// MayBeginChange returns the error with which a command that begins a change of the group would be refused now, or
// nil. It runs the same checks as those commands.
func (v *Volume) MayBeginChange(index block.PGIndex) error {
	c := &pb.GroupChange{Epoch: uint32(v.epoch), Pg: uint32(index)}
	if g := v.group(index); g != nil {
		c.Membership = uint32(g.membership)
	}
	_, err := v.groupToBegin(c)
	return err
}
