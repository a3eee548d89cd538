package retention

import (
	"cmp"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// Filter selects the block versions of a group that a retained restore point needs.
type Filter struct {
	// Kept lists the retained restore points in ascending order.
	Kept []pack.MomentNumber
	// Bottom is set if the compaction's inputs have no older data beneath them, as at an LSM tree's
	// lowest level.
	Bottom bool
}

// Piece is a range of consecutive blocks that a compaction keeps from one extent (a pack.Run) of an
// input pack's block table.
type Piece struct {
	Source int // index of the table
	Run    int // index of the run in that table
	Skip   block.Count
	Count  block.Count
}

// window is the number of blocks that are filtered at a time.
const window = 4096

// entry is an extent (a pack.Run) from one of the input tables.
type entry struct {
	*pack.Run
	source, run int
}

func (e entry) end() block.Index { return e.Block + block.Index(e.Count) }

// Sift passes to visit the block ranges of one group that a compaction must keep, a batch at a
// time, sorted by block and then by restore point, newest first. The newest version of each block
// is always kept, because future restore points need it. A table may be nil.
func (f *Filter) Sift(tables []*pack.Table, visit func([]Piece) error) error {
	var waiting []entry
	for i, t := range tables {
		if t == nil {
			continue
		}
		for k := range t.Runs {
			waiting = append(waiting, entry{&t.Runs[k], i, k})
		}
	}
	slices.SortFunc(waiting, func(a, b entry) int { return cmp.Compare(a.Block, b.Block) })
	var live []entry
	for from := block.Index(0); len(waiting) > 0 || len(live) > 0; from += window {
		if len(live) == 0 {
			from = waiting[0].Block / window * window
		}
		to := from + window
		for len(waiting) > 0 && waiting[0].Block < to {
			live = append(live, waiting[0])
			waiting = waiting[1:]
		}
		slices.SortFunc(live, func(a, b entry) int { return cmp.Compare(b.Moment, a.Moment) })
		pieces := f.filterWindow(live, from, to)
		at := func(p Piece) (block.Index, pack.MomentNumber) {
			r := &tables[p.Source].Runs[p.Run]
			return r.Block + block.Index(p.Skip), r.Moment
		}
		slices.SortFunc(pieces, func(a, b Piece) int {
			x, m := at(a)
			y, n := at(b)
			return cmp.Or(cmp.Compare(x, y), cmp.Compare(n, m))
		})
		if err := visit(pieces); err != nil {
			return err
		}
		live = slices.DeleteFunc(live, func(e entry) bool { return e.end() <= to })
	}
	return nil
}

// seen reports whether a retained restore point needs a block version that was written at point
// made and overwritten at point replaced. replaced is 0 if the version is still current.
func (f *Filter) seen(made, replaced pack.MomentNumber) bool {
	if replaced == 0 {
		return true
	}
	i, _ := slices.BinarySearch(f.Kept, made)
	return i < len(f.Kept) && f.Kept[i] < replaced
}

// filterWindow filters the blocks in [from, to). live holds the extents that overlap that range,
// newest first.
func (f *Filter) filterWindow(live []entry, from, to block.Index) []Piece {
	var replaced [window]pack.MomentNumber
	var all []Piece
	for _, e := range live {
		first, end := max(e.Block, from), min(e.end(), to)
		p := Piece{Source: e.source, Run: e.run}
		for b := first; b < end; b++ {
			stays := f.seen(e.Moment, replaced[b-from]) && (!mutant.On(mutant.MergeDropsVersions) || replaced[b-from] == 0)
			replaced[b-from] = e.Moment
			if stays {
				if p.Count == 0 {
					p.Skip = block.Count(b - e.Block)
				}
				p.Count++
				continue
			}
			all = add(all, &p)
		}
		all = add(all, &p)
	}
	if f.Bottom || mutant.On(mutant.ZeroDropped) {
		return dropZeroes(all, live, from)
	}
	return all
}

func add(all []Piece, p *Piece) []Piece {
	if p.Count > 0 {
		all = append(all, *p)
	}
	p.Count = 0
	return all
}

// dropZeroes drops the zeroed ranges that overwrite no older retained data, as an LSM tree drops
// tombstones. pieces must be ordered newest first.
func dropZeroes(pieces []Piece, live []entry, from block.Index) []Piece {
	type run struct{ source, run int }
	runs := map[run]*pack.Run{}
	for _, e := range live {
		runs[run{e.source, e.run}] = e.Run
	}
	var below [window]bool
	var kept []Piece
	for _, p := range slices.Backward(pieces) {
		r := runs[run{p.Source, p.Run}]
		q := Piece{Source: p.Source, Run: p.Run}
		for i := p.Skip; i < p.Skip+p.Count; i++ {
			b := r.Block + block.Index(i) - from
			if r.Kind == pack.Data || below[b] && !mutant.On(mutant.ZeroDropped) {
				below[b] = r.Kind == pack.Data
				if q.Count == 0 {
					q.Skip = i
				}
				q.Count++
				continue
			}
			kept = add(kept, &q)
		}
		kept = add(kept, &q)
	}
	return kept
}
