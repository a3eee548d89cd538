package segmentd

import (
	"fmt"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sizebench"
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
