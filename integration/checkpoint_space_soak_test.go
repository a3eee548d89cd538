//go:build soak

package integration

import (
	"testing"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// The disk has 4,096 log files, like one of 1 TiB, and is 85 % full.
func TestThreeDiskFillsWithoutAFailedCheckpoint(t *testing.T) {
	b := newBurnIn(t, cluster.Build(t), block.GiB, 85, int(2*block.MiB/burnExtent))
	testutil.Must(t, <-b.write(3*block.GiB))
	if failed := b.metric("log_checkpoint_failures_total"); failed > 0 {
		t.Errorf("%v checkpoints failed", failed)
	}
	t.Logf("moved %v, and wrote %v of checkpoints", block.ByteCount(b.metric("log_cold_bytes_total")), block.ByteCount(b.metric("log_checkpoint_bytes_total")))
	b.verify()
}
