package state

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// maintainedFor returns how much is left of the maintenance period that the operator requested. The
// stored deadline, until, includes a safety margin of maxTick seconds, which maintainedFor subtracts.
// Within that margin it returns one second, so that 0 always means that the maintenance is over.
func (cl *cluster) maintainedFor(until uint64) time.Duration {
	left := cl.left(until)
	if left == 0 {
		return 0
	}
	return max(left-maxTick*time.Second, time.Second)
}

// maintain sets or clears a node's maintenance period (rule H8).
func (ns *nodes) maintain(c *pb.Maintain) error {
	n := ns.byID[block.NodeID(c.GetNode())]
	switch lasts := time.Duration(c.GetSeconds()) * time.Second; {
	case n == nil || n.state == metadata.NodeRemoved:
		return block.Errorf(block.NotFound, "node %q does not exist", c.GetNode())
	case lasts > metadata.MaxMaintenance:
		return block.Errorf(block.Invalid, "maintenance of %v is too long: the maximum is %v", lasts, metadata.MaxMaintenance)
	case lasts == 0:
		n.maintained = 0
	default:
		n.maintained = ns.cluster.end(c.GetSeconds())
		if mutant.On(mutant.TimeoutExpiresEarly) {
			n.maintained -= maxTick
		}
	}
	return nil
}

// endMaintenance ends the maintenance periods that have expired at the given committed time.
func (ns *nodes) endMaintenance(now uint64) {
	for _, n := range ns.byID {
		if n.maintained <= now {
			n.maintained = 0
		}
	}
}

func (ns *nodes) maintains() bool {
	for _, n := range ns.byID {
		if n.maintained > 0 {
			return true
		}
	}
	return false
}
