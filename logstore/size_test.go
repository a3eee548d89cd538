package logstore

import (
	"fmt"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sizebench"
	"github.com/sextantdisk/sextant/internal/testutil"
)

func mebibytes(n int) block.ByteCount { return block.ByteCount(n) * block.MiB }

func TestSizeOfCheckpoints(t *testing.T) {
	t.Parallel()
	sizebench.Run(t, sizebench.Job{
		Name: "checkpoints, 85 % full", Size: 64, Unit: "log files", Slow: true, Figure: "failures under saturating writes",
		Measure: func(t *testing.T, files int) float64 {
			const blocks = 19
			cfg := cleaning()
			cfg.FileSize = 256 * block.KiB
			b := newBurnIn(t, cfg, block.ByteCount(files), blocks)
			b.fill(85)
			b.mustOverwrite(testutil.Size(1, 3) * files * int(cfg.FileSize/block.Size) / blocks)
			b.afterCrash(0).verify()
			return float64(b.s.Stats().FailedCheckpoints)
		},
		Reference: func(float64) string {
			return "the whole index takes " + sizebench.Time(sizebench.Index, sizebench.Bandwidth)
		},
	})
}

// With slow flushes, the cleaner's number of flushes decides how fast a full disk can be overwritten.
// The limit is a third of what batches of coldBatch alone take.
func TestSizeOfCleaning(t *testing.T) {
	t.Parallel()
	sizebench.Run(t, sizebench.Job{
		Name: "cleaning, 78 % full", Size: 24, Unit: "MiB files", Slow: true, Figure: "flushes per GiB from clients", Limit: 800,
		Measure: func(t *testing.T, mib int) float64 {
			file := mebibytes(mib)
			h := newHollow(t, file, 32*file)
			h.age(0.78)
			h.flushes = 0
			h.overwrite(3 * file)
			for _, f := range h.s.files.Load().all {
				if h.s.footerWriter.work(nil); f.sealed.Load() && readFooter(f, f.uncached(true)) == nil {
					t.Errorf("%s has no footer", f.name)
				}
			}
			return float64(h.flushes) * float64(block.GiB) / float64(3*file)
		},
		Reference: func(flushes float64) string {
			rate := float64(block.GiB) / (flushes * 0.010)
			return fmt.Sprintf("10 ms flushes allow %.0f MB/s: %s for 8 TB", rate/1e6, sizebench.Time(sizebench.Disk, rate))
		},
	})
}

func TestSizeOfWear(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name               string
		full, cached, most float64
	}{{"70 % full", 0.7, 0, 2.5}, {"80 % full", 0.8, 0, 4}, {"15 % of index cached", 0.7, 0.15, 3}} {
		sizebench.Run(t, sizebench.Job{
			Name: "wear, " + c.name, Size: 256, Unit: "MiB", Slow: true,
			Figure: "bytes written per byte from clients", Limit: c.most,
			Measure: func(t *testing.T, mib int) float64 {
				h := newHollow(t, 4*block.MiB, mebibytes(mib))
				cfg := h.s.cfg
				cfg.IndexCache, cfg.minOverdraft = block.ByteCount(c.cached*c.full*float64(mebibytes(mib)/block.Size)*12), 1
				h.open(h.disk.CrashClone(h.rng, 0), cfg)
				h.age(c.full)
				h.overwrite(mebibytes(mib) / 2)
				written := func(st Stats) block.ByteCount { return st.Bytes + st.ColdBytes + st.CheckpointBytes }
				before := h.s.Stats()
				h.overwrite(mebibytes(mib) / 2)
				return float64(written(h.s.Stats())-written(before)) / float64(mebibytes(mib)/2)
			},
			Reference: func(factor float64) string {
				return fmt.Sprintf("%.1f drive writes a day at 100 MB/s", factor*sizebench.Load*24*3600/sizebench.Disk)
			},
		})
	}
}

func TestSizeOfReplayAfterStop(t *testing.T) {
	t.Parallel()
	sizebench.Run(t, sizebench.Job{
		Name: "start after a stop", Size: 16, Unit: "MiB logged", Figure: "replayed per byte written while stopping", Limit: 1.1,
		Measure: func(t *testing.T, mib int) float64 {
			h := newHollow(t, 16*block.MiB, 0)
			h.extend(mebibytes(mib))
			cfg := h.s.cfg
			cfg.manual = false
			h.open(h.disk.CrashClone(h.rng, 0), cfg)
			must(t, h.s.Checkpoint(t.Context()))
			h.overwrite(block.MiB)
			must(t, h.s.Close())
			cfg.manual = true
			h.open(h.disk, cfg)
			return float64(h.replayed()) / float64(block.MiB)
		},
		Reference: func(ratio float64) string {
			return fmt.Sprintf("replays %.1f GB if stopping took %s", ratio*sizebench.Load*sizebench.Index/sizebench.Bandwidth/1e9,
				sizebench.Time(sizebench.Index, sizebench.Bandwidth))
		},
	})
}

func TestSizeOfReplayAfterCrash(t *testing.T) {
	t.Parallel()
	sizebench.Run(t, sizebench.Job{
		Name: "start after a crash", Size: 64, Unit: "MiB logged", Slow: true, Figure: "bytes read per byte replayed", Limit: 0.2,
		Measure: func(t *testing.T, mib int) float64 {
			h := newHollow(t, 4*block.MiB, 0)
			h.extend(mebibytes(mib))
			h.open(h.disk.CrashClone(h.rng, 0), h.s.cfg)
			if h.g.SCL() != h.last {
				t.Fatalf("the replay ends at %v, want %v", h.g.SCL(), h.last)
			}
			return float64(h.reads.bytes.Load()) / float64(h.replayed())
		},
		Reference: func(ratio float64) string {
			const tail = shortShare * sizebench.Index
			return fmt.Sprintf("replays up to %.0f GB, with %s of reads", tail/1e9, sizebench.Time(ratio*tail+sizebench.Index, sizebench.Bandwidth))
		},
	})
}

func TestSizeOfScrub(t *testing.T) {
	t.Parallel()
	sizebench.Run(t, sizebench.Job{
		Name: "scrub", Size: 32, Unit: "MiB", Slow: true, Figure: "bytes read per byte stored", Limit: 1.1,
		Measure: func(t *testing.T, mib int) float64 {
			h := newHollow(t, 16*block.MiB, 0)
			h.extend(mebibytes(mib))
			checkpoint(t, h.s)
			h.reads.bytes.Store(0)
			scrubAll(t, h.s, block.MiB)
			return float64(h.reads.bytes.Load()) / float64(mebibytes(mib))
		},
		Reference: func(ratio float64) string {
			return fmt.Sprintf("reads %.0f MB/s to finish in a week", ratio*sizebench.Disk/(7*24*3600)/1e6)
		},
	})
}
