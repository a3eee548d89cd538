package segmentd

import (
	"testing"

	"github.com/sextantdisk/sextant/internal/vfs/memfs"
)

// Until the cluster version has risen, the previous release must be able to open the directory.
func TestLogFormatFollowsTheClusterVersion(t *testing.T) {
	t.Parallel()
	c := joined(t, daemonOn(t, memfs.New(0)), 4)
	for i, level := range []uint32{0, 7, 8} {
		c.reg.set(func() { c.reg.orders.Level = level })
		c.beat()
		c.write(1+i, 1)
		if got := c.Store().StoresLostRuns(); got != (level == 8) {
			t.Fatalf("at cluster version %d, format 5 is %v", level, got)
		}
	}
	if !c.afterCrash().Store().StoresLostRuns() {
		t.Fatal("a restart has undone the upgrade")
	}
}
