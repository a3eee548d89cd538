package journal

import (
	"cmp"
	"container/heap"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// Change is the effect of one record on the blocks of a group.
type Change struct {
	Block block.Index
	Count block.Count
	Kind  pack.Kind
	Sums  []block.Sum        // checksums of Data, one per block
	Seals []block.CipherMeta // one per block, if Data is encrypted
	Data  []byte
}

// merge returns the block versions that result from applying changes in order. Each block appears
// once, and its last change wins.
func merge(changes []Change, m pack.MomentNumber) []pack.Version {
	byStart := make([]int, len(changes))
	for i := range byStart {
		byStart[i] = i
	}
	slices.SortStableFunc(byStart, func(a, b int) int { return cmp.Compare(changes[a].Block, changes[b].Block) })
	var out []pack.Version
	live := &latestFirst{} // changes that cover the current block, the latest on top
	end := func(i int) block.Index { return changes[i].Block + block.Index(changes[i].Count) }
	for at := block.Index(0); len(byStart) > 0 || live.Len() > 0; {
		if live.Len() == 0 {
			at = changes[byStart[0]].Block
		}
		for len(byStart) > 0 && changes[byStart[0]].Block <= at {
			heap.Push(live, byStart[0])
			byStart = byStart[1:]
		}
		top := (*live)[0]
		if end(top) <= at {
			heap.Pop(live)
			continue
		}
		// The newest change that covers this block wins until it ends or a newer one begins.
		until := end(top)
		for _, i := range byStart {
			if changes[i].Block >= until {
				break
			}
			if i > top {
				until = changes[i].Block
				break
			}
		}
		out = append(out, changes[top].part(at, until, m))
		at = until
	}
	return out
}

// part returns the contents that c writes to the blocks in [from, to), as of restore point m.
func (c *Change) part(from, to block.Index, m pack.MomentNumber) pack.Version {
	v := pack.Version{Run: pack.Run{Block: from, Count: block.Count(to - from), Moment: m, Kind: c.Kind}}
	if c.Kind == pack.Data {
		skip := int(from - c.Block)
		v.Sums = c.Sums[skip:][:v.Count]
		if len(c.Seals) > 0 {
			v.Seals = c.Seals[skip:][:v.Count]
		}
		v.Data = c.Data[skip*block.Size:][:int(v.Count)*block.Size]
	}
	return v
}

// latestFirst is a heap of change indexes, with the latest change on top.
type latestFirst []int

func (h latestFirst) Len() int           { return len(h) }
func (h latestFirst) Less(i, j int) bool { return h[i] > h[j] }
func (h latestFirst) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }

// Push implements heap.Interface.
func (h *latestFirst) Push(x any) { *h = append(*h, x.(int)) }

// Pop implements heap.Interface.
func (h *latestFirst) Pop() any {
	last := len(*h) - 1
	x := (*h)[last]
	*h = (*h)[:last]
	return x
}
