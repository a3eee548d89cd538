package blockmap

import (
	"runtime"
	"testing"
	"unsafe"

	"github.com/sextantdisk/sextant/internal/block"
)

func TestSizeConstantsMatchTheTypes(t *testing.T) {
	for name, c := range map[string][2]int{
		"page":   {pageSize, int(unsafe.Sizeof(page{}))},
		"leaf":   {leafSize, int(unsafe.Sizeof(leaf{}))},
		"entry":  {entrySize, int(unsafe.Sizeof(entry{}))},
		"node":   {nodeSize, int(unsafe.Sizeof(node{}))},
		"group":  {groupSize, int(unsafe.Sizeof(group{}))},
		"count":  {countSize, int(unsafe.Sizeof(FileCount{}))},
		"change": {changeSize, int(unsafe.Sizeof(change{}))},
		"wide":   {wideSize, int(unsafe.Sizeof(Wide{}))},
	} {
		if c[0] != c[1] {
			t.Errorf("a %s takes %d bytes, counted are %d", name, c[1], c[0])
		}
	}
}

// heap returns the heap bytes in use after a garbage collection.
func heap() int {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// Memory use follows the amount written, wherever the blocks are.
func TestMemoryFollowsWhatIsWritten(t *testing.T) {
	const group = block.Index(block.DefaultPGSize / block.Size)
	sum := block.Sum(1)
	every := func(step block.Index) func(*Settled) int {
		return func(s *Settled) (n int) {
			for b := block.Index(0); b < group; b += step {
				s.Set(b, At(1, uint16(b)), sum, 1)
				n++
			}
			return n
		}
	}
	for _, c := range []struct {
		name     string
		segments int
		most     int // limit, in bytes per block
		fill     func(*Settled) int
	}{
		{"all blocks", 1, 14, every(1)},
		{"every second block", 1, 16, every(2)},
		{"a block in each 256 KiB", 1, 24, every(64)},
		{"a block in each 2 MiB", 1, 80, every(LeafBlocks)},
		{"a block in each 128 MiB", 16, 200, every(LeafBlocks * pageLeaves)},
		{"a group that is trimmed, for each 128 MiB", 100, 110, func(s *Settled) int {
			s.Wipe(0, block.Count(group), Trimmed, 1)
			return int(group / pageBlocks)
		}},
		{"the last block of each group", 2500, 250, func(s *Settled) int {
			s.Set(group-1, At(1, 1), sum, 1)
			return 1
		}},
	} {
		all := make([]Settled, c.segments)
		before, blocks, reported := heap(), 0, 0
		for i := range all {
			blocks += c.fill(&all[i])
			reported += int(all[i].Memory())
		}
		took := heap() - before
		runtime.KeepAlive(all)
		t.Logf("%s: %d bytes for each, reported are %d", c.name, took/blocks, reported/blocks)
		if took/blocks > c.most {
			t.Errorf("%s: %d bytes for each, at most %d", c.name, took/blocks, c.most)
		}
		if reported > took+took/10 || reported < took-took/4 {
			t.Errorf("%s: %d bytes are reported, %d are taken", c.name, reported, took)
		}
	}
}

// An isolated random write above the floor takes little memory, and releases it when it settles.
func TestRecentIsSmall(t *testing.T) {
	const n = 10000
	r := new(Recent)
	before := heap()
	for i := range block.Index(n) {
		r.Push(i*LeafBlocks, Version{LSN: block.LSN(i) + 1, Place: At(1, 1)})
	}
	took := heap() - before
	t.Logf("%d bytes for each", took/n)
	if took/n > 150 || int(r.Memory()) > took+took/10 || int(r.Memory()) < took-took/4 {
		t.Errorf("%d bytes for each lone write, reported are %d", took/n, int(r.Memory())/n)
	}
	for i := range block.Index(n) {
		r.Shift(i * LeafBlocks)
	}
	if r.Memory() > 64*block.KiB {
		t.Errorf("%v are kept for nothing", r.Memory())
	}
}

// The index of 1 TiB of evicted data is small, even if each segment has blocks in each log file.
func TestEvictedIndexIsSmall(t *testing.T) {
	const files, leaves = 4096, int(block.DefaultPGSize / block.Size / LeafBlocks)
	var s Settled
	counts := make(FileCounts, files)
	for i := range counts {
		counts[i] = FileCount{uint32(1 + i), int32(leaves * LeafBlocks / files)}
	}
	s.RestoreFiles(counts)
	for no := range leaves {
		s.RestoreEvicted(Stored{no, Saved{Part: 1, At: uint32(no)}})
	}
	perTiB := s.Memory() * block.TiB / (block.ByteCount(s.Data()) * block.Size)
	if t.Logf("%v for each TiB", perTiB); perTiB > 30*block.MiB {
		t.Errorf("the index takes %v for each TiB, want at most 30 MiB", perTiB)
	}
}
