package blockmap

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/seeds"
)

// modelSettled is a reference model of Settled, built from maps.
type modelSettled struct {
	blocks map[block.Index]settledBlock
	lsns   map[int]block.LSN
}

type settledBlock struct {
	place Location
	sum   block.Sum
}

// testBlocks is the number of blocks that the tests use: four leaves at the start, and four more
// after an empty page.
const testBlocks = 8 * LeafBlocks

func spot(i int) block.Index {
	if i >= testBlocks/2 {
		return block.Index(i + 3*pageLeaves*LeafBlocks)
	}
	return block.Index(i)
}

// frozenCopy is a leaf that a checkpoint is writing, with the bytes that it must write.
type frozenCopy struct {
	no     int
	blocks *Blocks
	want   []byte
}

// machine applies the same random operations to a Settled and to the model.
type machine struct {
	t      *rapid.T
	is     Settled
	want   modelSettled
	lsn    block.LSN
	gone   int // data blocks that were replaced or wiped
	frozen []frozenCopy
}

func TestSettledMatchesModel(t *testing.T) {
	seeds.Check(t, func(rt *rapid.T) {
		m := &machine{t: rt, want: modelSettled{map[block.Index]settledBlock{}, map[int]block.LSN{}}}
		m.is.Gone = func(Location) { m.gone++ }
		for range rapid.IntRange(1, 60).Draw(rt, "steps") {
			m.step()
			m.compare()
		}
		m.reload()
	})
}

func (m *machine) draw(most int) int { return rapid.IntRange(0, most-1).Draw(m.t, "n") }

func (m *machine) step() {
	m.lsn++
	switch op := m.draw(13); {
	case op == 12: // whole pages, and possibly part of the next one
		m.wipePages(m.draw(4), 1+m.draw(3), m.draw(2)*5, []Kind{Zero, Trimmed}[m.draw(2)])
	case op < 5: // a run of blocks
		first, n := m.draw(testBlocks/2-64)+m.draw(2)*testBlocks/2, 1+m.draw(64)
		for i := first; i < first+n; i++ {
			m.set(spot(i))
		}
	case op < 8:
		first := m.draw(testBlocks/2) + m.draw(2)*testBlocks/2
		end := testBlocks / 2
		if first >= end {
			end = testBlocks
		}
		m.wipe(spot(first), 1+m.draw(end-first), []Kind{Zero, Trimmed}[m.draw(2)])
	case op < 10:
		m.move(spot(m.draw(testBlocks)))
	case op == 10 && len(m.frozen) == 0:
		m.freeze()
	default:
		m.release()
	}
}

func (m *machine) set(b block.Index) {
	at, sum := At(uint32(m.lsn), uint16(b)), block.Sum(m.lsn)<<8+block.Sum(b)
	if m.lsn%3 == 0 {
		at = at.encrypted()
	}
	before := m.gone
	m.is.Set(b, at, sum, m.lsn)
	if was := m.want.blocks[b].place.Kind().HasData(); m.gone-before == 1 != was {
		m.t.Fatalf("block %d was data: %v, reported as gone: %d", b, was, m.gone-before)
	}
	m.want.blocks[b] = settledBlock{at, sum}
	m.want.lsns[int(b/LeafBlocks)] = m.lsn
}

// encrypted returns the same place, marked as encrypted.
func (l Location) encrypted() Location { return l + Location(Encrypted-Data)<<48 }

func (m *machine) wipe(first block.Index, n int, k Kind) {
	m.is.Wipe(first, block.Count(n), k, m.lsn)
	for b := first; b < first+block.Index(n); b++ {
		delete(m.want.blocks, b)
		m.want.lsns[int(b/LeafBlocks)] = m.lsn
	}
}

func (m *machine) wipePages(first, n, leaves int, k Kind) {
	from, to := first*pageLeaves, (first+n)*pageLeaves+leaves
	m.is.Wipe(block.Index(from*LeafBlocks), block.Count((to-from)*LeafBlocks), k, m.lsn)
	maps.DeleteFunc(m.want.blocks, func(b block.Index, _ settledBlock) bool {
		return int(b/LeafBlocks) >= from && int(b/LeafBlocks) < to
	})
	for no := from; no < to; no++ {
		m.want.lsns[no] = m.lsn
	}
}

func (m *machine) move(b block.Index) {
	from, to := m.want.blocks[b].place, At(uint32(m.lsn), 77)
	if m.draw(4) == 0 {
		from = At(99999, 1) // a stale source location
	}
	found := m.want.blocks[b].place == from && from != 0
	if got := from != 0 && m.is.Move(b, from, to); got != found {
		m.t.Fatalf("move of block %d from %x: %v", b, from, got)
	}
	if found {
		m.want.blocks[b] = settledBlock{to, m.want.blocks[b].sum}
	}
}

func (m *machine) freeze() {
	m.is.Freeze(func(Saved) bool { return m.draw(3) == 0 }, func(s SavedLeaf, b *Blocks) {
		for no := s.No; no <= s.No+s.More; no++ {
			if s.MaxLSN != m.want.lsns[no] {
				m.t.Fatalf("leaf %d up to %v, want %v", no, s.MaxLSN, m.want.lsns[no])
			}
		}
		if b != nil {
			p := make([]byte, LeafBytes)
			b.Encode(p)
			m.frozen = append(m.frozen, frozenCopy{s.No, b, p})
		}
	})
	if m.is.Dirty() != 0 {
		m.t.Fatalf("%d leaves are dirty though all are frozen", m.is.Dirty())
	}
}

// release ends a checkpoint, and checks that its leaves have not changed since they were frozen.
func (m *machine) release() {
	fails := m.draw(2) == 0
	for i, f := range m.frozen {
		p := make([]byte, LeafBytes)
		f.blocks.Encode(p)
		if !slices.Equal(p, f.want) {
			m.t.Fatalf("leaf %d has changed while it was frozen", f.no)
		}
		if fails {
			m.is.Spoil(f.no, f.blocks)
			continue
		}
		m.is.Thaw(f.no, f.blocks)
		m.is.Keep(f.no, Saved{Part: 1, At: uint32(i)})
	}
	m.frozen = nil
}

func (m *machine) compare() {
	data := 0
	for _, half := range []int{0, testBlocks / 2} {
		r := m.is.From(spot(half))
		for i := half; i < half+testBlocks/2; i++ {
			b, want := spot(i), m.want.blocks[spot(i)]
			place, sum := m.is.Get(b)
			if next, nextSum := r.Next(); next != place || nextSum != sum {
				m.t.Fatalf("block %d is %x by itself and %x in a row", b, place, next)
			}
			if place.Kind().HasData() || want.place != 0 {
				data++
				if place != want.place || sum != want.sum {
					m.t.Fatalf("block %d: %x/%x, want %x/%x", b, place, sum, want.place, want.sum)
				}
			}
		}
	}
	got := map[block.Index]settledBlock{}
	m.is.Each(func(b block.Index, p Location, sum block.Sum) { got[b] = settledBlock{p, sum} })
	if data != m.is.Data() || !maps.Equal(got, m.want.blocks) {
		m.t.Fatalf("%d blocks of data are reported, %d listed, there are %d", m.is.Data(), len(got), data)
	}
	memory, dirty := cap(m.is.table.pages)*pageSize+cap(m.is.files)*countSize, 0
	for _, p := range m.is.table.pages {
		memory += cap(p.leaves) * leafSize
	}
	m.is.table.each(func(_ int, l *leaf) {
		memory += cap(l.blocks) * entrySize
		if l.dirty {
			dirty++
		}
		for i := range l.blocks {
			if e := &l.blocks[i]; len(l.blocks) < LeafBlocks && l.rest.is(e) || i > 0 && l.blocks[i-1].number() >= e.number() {
				m.t.Fatalf("entry %d of a leaf does not belong there", i)
			}
		}
	})
	if memory != int(m.is.Memory()) || dirty != m.is.Dirty() {
		m.t.Fatalf("%v and %d dirty leaves are reported, there are %d and %d", m.is.Memory(), m.is.Dirty(), memory, dirty)
	}
}

// reload saves the index as a checkpoint would, and loads it again.
func (m *machine) reload() {
	m.frozen = nil
	var back Settled
	m.is.Freeze(func(Saved) bool { return true }, func(s SavedLeaf, b *Blocks) {
		back.Restore(s)
		if b == nil {
			return
		}
		p := make([]byte, LeafBytes)
		b.Encode(p)
		if !back.Load(s.No, p, Saved{Part: 1}, uint32(m.lsn)) {
			m.t.Fatalf("leaf %d cannot be read", s.No)
		}
	})
	if got, want := back.Describe(), m.is.Describe(); got != want {
		m.t.Fatalf("from a checkpoint\n%s\nwant\n%s", got, want)
	}
	m.is = back
	m.compare()
}

// TestRecentMatchesModel compares Recent with a plain list of versions per block.
func TestRecentMatchesModel(t *testing.T) {
	seeds.Check(t, func(rt *rapid.T) {
		var r Recent
		want := map[block.Index][]Version{} // oldest first
		spread := block.Index(rapid.SampledFrom([]int{1, 7, 8, LeafBlocks}).Draw(rt, "spread"))
		for i := range rapid.IntRange(1, 300).Draw(rt, "steps") {
			b := block.Index(rapid.IntRange(0, 40).Draw(rt, "block")) * spread
			all := want[b]
			switch op := rapid.IntRange(0, 3).Draw(rt, "operation"); {
			case op < 2 || len(all) == 0:
				v := Version{LSN: block.LSN(i + 1), Place: At(1, uint16(i)), Sum: block.Sum(i)}
				if i%5 == 0 {
					v.Place = Of(Zero)
				}
				r.Push(b, v)
				want[b] = append(slices.Clone(all), v)
			case op == 2:
				if got := r.Pop(b); got != all[len(all)-1] {
					rt.Fatalf("newest of %d: %v, want %v", b, got, all)
				}
				want[b] = all[:len(all)-1]
			default:
				if got := r.Shift(b); got != all[0] {
					rt.Fatalf("oldest of %d: %v, want %v", b, got, all)
				}
				want[b] = all[1:]
			}
			compareRecent(rt, &r, want, spread, block.LSN(rapid.IntRange(0, i+2).Draw(rt, "as of")))
		}
	})
}

func compareRecent(rt *rapid.T, r *Recent, want map[block.Index][]Version, spread block.Index, at block.LSN) {
	data := 0
	warm := map[block.Index]bool{}
	for b := block.Index(0); b < 41*spread; b += max(1, spread/8) {
		all := want[b]
		if len(all) > 0 {
			warm[b/LeafBlocks] = true
		}
		var newest *Version
		for i := range all {
			if all[i].Place.Kind().HasData() {
				data++
			}
			if all[i].LSN <= at {
				newest = &all[i]
			}
			if v := r.LiesAt(b, all[i].Place); v == nil || v.Place != all[i].Place {
				rt.Fatalf("block %d is not found where it lies", b)
			}
		}
		if got := r.Find(b, at); (got == nil) != (newest == nil) || got != nil && *got != *newest {
			rt.Fatalf("block %d as of %v: %v, want %v", b, at, got, newest)
		}
	}
	if data != r.Data() {
		rt.Fatalf("%d versions of data are reported, there are %d", r.Data(), data)
	}
	for _, n := range []block.Count{block.Count(41 * spread), 1 << 24} { // short ranges use lookups, long ones a table scan
		if got := r.Warm(at, 0, n); !maps.Equal(got, warm) {
			rt.Fatalf("warm leaves %v, want %v", got, warm)
		}
	}
}
