package record

import (
	"cmp"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
)

// MergeExtents returns at most MaxExtents sorted, disjoint extents that cover all the given ones.
// If there are too many, it closes the smallest gaps.
func MergeExtents(all []Extent) []Extent {
	all = slices.SortedFunc(slices.Values(all), func(a, b Extent) int { return cmp.Compare(a.Offset, b.Offset) })
	for gap := block.ByteCount(0); ; gap = max(2*gap, 4*block.KiB) {
		merged := all[:0]
		for _, e := range all {
			if n := len(merged) - 1; n >= 0 && e.Offset-merged[n].Offset <= merged[n].Length+gap {
				merged[n].Length = max(merged[n].Length, e.Offset-merged[n].Offset+e.Length)
			} else {
				merged = append(merged, e)
			}
		}
		if all = merged; len(all) <= MaxExtents {
			return all
		}
	}
}
