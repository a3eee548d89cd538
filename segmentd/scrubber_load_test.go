package segmentd

import (
	"syscall"
	"testing"

	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
)

func TestS4OnlyAPersistentReadErrorMakesEveryFileSuspect(t *testing.T) {
	t.Parallel()
	for _, failures := range []int{1, scrubFileRetries + 1} {
		d := holding(t, shortLists, numbered(1, 4))
		testutil.Must(t, d.Close())
		testutil.Must(t, (&scrubRecord{ScrubState: ScrubState{Format: scrubFormat}}).write(d.disk, "/data"))
		d.faults.Add(faultfs.Rule{Ops: faultfs.Read, Pattern: scrubFile, Times: failures, Err: syscall.EIO})
		c := newScrubber(d.Server, 0)
		if c.load(); c.invalid != (failures > scrubFileRetries) {
			t.Errorf("after %d read errors, the list counts as lost: %v", failures, c.invalid)
		}
	}
}
