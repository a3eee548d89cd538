package keep

import (
	"cmp"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// What waits before it is merged. So a moment is found in at most some 256 + 16 × 5 tables,
// whatever the size and age of a volume.
const (
	logPacks = 256
	logBytes = 1 * block.GiB
	runsEach = 16
)

// runPoints bounds the restore points of a run, because a lookup and a compaction each read all of
// them. It allows for six days of seconds.
const runPoints = 1 << 19

// Enough reports whether so many packs of gateways, with so much data, are to be merged. most
// bounds the data for stores that are small; 0: 1 GiB.
func Enough(packs int, bytes, most block.ByteCount) bool {
	return packs > logPacks || bytes > cmp.Or(min(most, logBytes), logBytes)
}

// Plan says what to merge next: so many packs of the log, or so many runs from one on.
type Plan struct {
	Log         int
	First, Runs int
}

// Next decides it. log are the sizes of the gateways' packs that are not merged yet, the oldest
// first. The last one never is: the next gateway goes on from there.
func Next(runs []pack.Merged, log []block.ByteCount, most block.ByteCount) Plan {
	sum := block.ByteCount(0)
	for _, n := range log {
		sum += n
	}
	if Enough(len(log), sum, most) && len(log) > 1 {
		return Plan{Log: min(len(log)-1, logPacks)}
	}
	for end := len(runs); end > 0; {
		first := end - 1
		for first > 0 && runs[first-1].Level == runs[end-1].Level {
			first--
		}
		for i := first; i+runsEach <= end; i++ {
			if points(runs[i:i+runsEach]) <= runPoints {
				return Plan{First: i, Runs: runsEach}
			}
		}
		end = first
	}
	return Plan{}
}

// points counts the restore points of the runs that have a summary.
func points(runs []pack.Merged) (n int) {
	for _, r := range runs {
		if r.Points != nil {
			n += r.Points.Count
		}
	}
	return n
}
