package segmentd

import (
	"fmt"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sizebench"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/segmentd/pull"
)

func TestSizeOfRebuild(t *testing.T) {
	t.Parallel()
	const idle = 300e6 // what the receiving disk can write
	for _, c := range []struct{ copies, donors int }{{6, pull.MaxDonors}, {3, 2}} {
		sizebench.Run(t, sizebench.Job{
			Name: fmt.Sprintf("rebuild, %d copies", c.copies), Size: 1, Unit: "GiB groups", Figure: "of 300 MB/s, beside 5 MB/s of writes",
			Limit: 0.6, AtLeast: true,
			Measure: func(_ *testing.T, gib int) float64 {
				r := rebuild{size: block.ByteCount(gib) * block.GiB, donors: c.donors, disk: idle}
				alone := r.rate()
				r.load = 5e6
				return float64(r.rate()) / float64(alone)
			},
			Reference: func(share float64) string {
				busy := rebuild{size: fullSegment, donors: c.donors, load: sizebench.Load}.rate()
				return sizebench.Time(sizebench.Live, share*idle) + ", or " + sizebench.Time(sizebench.Live, float64(busy)) + " beside 100 MB/s"
			},
		})
	}
}

// The clock stands still, so a repair that pauses does not finish.
func TestSizeOfRepair(t *testing.T) {
	t.Parallel()
	sizebench.Run(t, sizebench.Job{
		Name: "repair of a lost log file", Size: 4, Unit: "MiB files", Slow: true, Figure: "flushes per MiB repaired", Limit: 2,
		Measure: func(t *testing.T, mib int) float64 {
			file := block.ByteCount(mib) * block.MiB
			recs := numbered(int(file/block.MaxRecordBytes)*9/4, block.MaxRecordBlocks)
			d := holding(t, func(c *logstore.Config) { c.FileSize = file }, recs)
			testutil.Must(t, d.segments.all()[0].log.SetFloor(recs[len(recs)-1].LSN))
			testutil.Must(t, d.Store().Checkpoint(t.Context()))
			_, peer := peerWith(t, recs...)
			d.reg.set(func() { d.reg.peers = []wireclient.Peer{peer} })
			d = d.restarted(func(disk *memfs.FS) { testutil.Must(t, disk.Remove("/data/log/"+format.LogName(1))) })
			eventually(t, "the file's blocks are repaired", func() bool { return d.Report().Mended > 0 && d.undamaged() })
			d.holds(recs)
			return float64(d.LogStats().Batches) * float64(block.MiB/block.Size) / float64(d.Report().Mended)
		},
		Reference: func(flushes float64) string {
			const file = float64(logstore.DefaultFileSize)
			return fmt.Sprintf("%.0f flushes a file; %s at the minimum rate", flushes*file/float64(block.MiB), sizebench.Time(file, float64(defaultMinRate)))
		},
	})
}
