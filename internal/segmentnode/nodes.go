package segmentnode

import (
	"context"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/segmentd"
)

var _ segmentd.NodeRegistry = (*Registry)(nil)

// downAfter keeps a node from counting as down only because a new leader has not heard from it yet.
const downAfter = 10 * time.Second

// NodeState implements segmentd.NodeRegistry.
func (r *Registry) NodeState(ctx context.Context, node block.NodeID) (segmentd.NodeState, error) {
	n, err := r.Client.Node(ctx, node)
	return segmentd.NodeState{Down: !n.Up && n.Silent >= downAfter, DiskFailed: n.Health.Failed != "", Lost: n.GivenUp}, err
}
