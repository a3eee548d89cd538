package journal

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// positionsEvery is how many packs go by until one has the positions of all groups: whoever takes
// the backup up reads no more than that.
const positionsEvery = 256

// draft is the pack that is being collected.
type draft struct {
	first   pack.MomentNumber
	moments []pack.Moment
	cuts    []time.Duration // of the moments, on the gateway's clock
	parts   map[block.PGIndex][]pack.Version
	bytes   block.ByteCount
}

// Quiet reports whether nothing has come since the last moment that would make another one. If the last one
// does not count, and the next one would, it is due, though nobody writes.
func (j *Journal) Quiet() bool {
	due := j.owing && len(j.unready) == 0 && j.lacks == ""
	return len(j.touched) == 0 && !due
}

// Drafted reports whether moments wait for a pack.
func (j *Journal) Drafted() bool { return len(j.draft.moments) > 0 }

// Bytes is how much data waits for a pack.
func (j *Journal) Bytes() block.ByteCount { return j.bytes + j.draft.bytes }

// Moment ends a moment: everything has been taken that was committed, and nothing that was
// issued after lsn. now is the gateway's clock when that was the last record.
func (j *Journal) Moment(now time.Duration, wall time.Time, lsn block.LSN, size block.ByteCount) pack.Moment {
	m := pack.Moment{Number: j.moment.Number + 1, Time: wall.Round(0), LSN: lsn, Size: size, Origin: j.origin, Lacks: j.lacks}
	// K5. Round(0) has dropped the monotonic reading, which would hide a step of the wall clock.
	if least := j.moment.Time.Add(time.Millisecond); m.Time.Before(least) {
		m.Time, m.Clock = least, m.Time
	}
	if len(j.unready) > 0 {
		m.Unreachable = j.Unready()
		m.Lacks = fmt.Sprintf("%s not complete in the backup", block.Counted(len(m.Unreachable), "group"))
	}
	d := &j.draft
	if d.parts == nil {
		d.first, d.parts = m.Number, map[block.PGIndex][]pack.Version{}
	}
	for g, changes := range j.changes {
		d.parts[g] = append(d.parts[g], merge(changes, m.Number)...)
	}
	for g := range j.touched {
		x := j.groups[g]
		x.cut.LSN, x.cut.Whole = x.at, x.whole
		j.moved[g] = true
	}
	j.touched = map[block.PGIndex]bool{}
	d.moments, d.cuts = append(d.moments, m), append(d.cuts, now)
	d.bytes += j.bytes + momentBytes + 4*block.ByteCount(len(m.Unreachable))
	j.changes, j.bytes = map[block.PGIndex][]Change{}, 0
	j.moment, j.owing = m, m.Lacks != ""
	return m
}

// Confirmed reports whether the metadata service has confirmed the gateway's epoch in answer to
// something sent after the last moment (K2); sent is when the last such thing was sent.
func (j *Journal) Confirmed(sent time.Duration) bool {
	n := len(j.draft.cuts)
	return n == 0 || sent > j.draft.cuts[n-1] || mutant.On(mutant.MomentUnconfirmed)
}

// Pack gives the next pack to store: what it tells of itself, and what it has of each group. sent
// is as in Confirmed: moments after it do not count.
func (j *Journal) Pack(sent time.Duration) (pack.Info, []Part) {
	d := j.draft
	j.draft = draft{}
	j.packs++
	i := pack.Info{
		Cluster: j.cfg.Cluster, Volume: j.cfg.Volume, GroupSize: j.cfg.GroupSize, Moments: d.moments,
		Name: pack.Name{Epoch: j.cfg.Epoch, Number: j.packs, Writer: j.cfg.Writer}, Follows: j.follows,
		AllPositions: j.packs%positionsEvery == 1 || j.follows == j.cfg.Follows,
	}
	for k := range i.Moments {
		if d.cuts[k] >= sent && i.Moments[k].Lacks == "" && !mutant.On(mutant.MomentUnconfirmed) {
			i.Moments[k].Lacks = "the metadata service did not confirm that this gateway had the volume"
			j.owing = j.owing || i.Moments[k].Number == j.moment.Number
		}
	}
	moved := slices.Sorted(maps.Keys(j.moved))
	if i.AllPositions {
		moved = slices.Sorted(maps.Keys(j.groups))
	}
	for _, g := range moved {
		i.Positions = append(i.Positions, j.groups[g].cut)
	}
	parts := make([]Part, 0, len(d.parts))
	for _, g := range slices.Sorted(maps.Keys(d.parts)) {
		parts = append(parts, Part{Group: g, Versions: d.parts[g], UpTo: j.groups[g].cut.LSN})
	}
	j.moved, j.follows = map[block.PGIndex]bool{}, i.Name
	return i, parts
}

// Part is what a pack is to have of a group.
type Part struct {
	Group       block.PGIndex
	After, UpTo block.LSN
	Versions    []pack.Version
}
