package blockmap

import (
	"math/bits"
	"slices"
)

// pageLeaves is the number of 2 MiB leaves that a page of the table covers: 128 MiB.
const pageLeaves = 64

// page is a node of the two-level leaf table. Of its pageLeaves adjacent leaves, it stores only
// those ever changed. If one ZERO or TRIM covered them all, they share a single leaf value.
type page struct {
	no      uint
	present uint64 // one bit per leaf
	leaves  []leaf // one per set bit, ascending
}

// allPresent has the bits of all leaves of a page set.
const allPresent = 1<<pageLeaves - 1

// uniform reports whether all leaves of the page share a single leaf value.
func (p *page) uniform() bool { return p.present == allPresent && len(p.leaves) == 1 }

// The sizes of the structures in memory, in bytes.
const (
	pageSize  = 40
	leafSize  = 48
	entrySize = 12
	nodeSize  = 32
	groupSize = 40
	wideSize  = 24

	countSize   = 8
	changeSize  = 24
	journalSize = 64 + 40 // with its map entries
)

// maxPages is the number of pages in the largest protection group, of 64 GiB.
const maxPages = 512

func (p *page) find(i uint) *leaf {
	if len(p.leaves) == pageLeaves {
		return &p.leaves[i]
	}
	if p.present&(1<<i) == 0 {
		return nil
	}
	if p.present == allPresent {
		return &p.leaves[0]
	}
	return &p.leaves[bits.OnesCount64(p.present&(1<<i-1))]
}

type table struct {
	pages  []page // ascending
	memory int    // bytes of pages, leaves and blocks
}

// search returns the index of page number no, or where it would be inserted.
func (t *table) search(no uint) (i int, found bool) {
	return slices.BinarySearchFunc(t.pages, no, func(p page, no uint) int { return int(p.no) - int(no) })
}

// page returns page number no, or nil. In a fully written segment, a page's number is also its
// index.
func (t *table) page(no uint) *page {
	if no < uint(len(t.pages)) && t.pages[no].no == no {
		return &t.pages[no]
	}
	if i, found := t.search(no); found {
		return &t.pages[i]
	}
	return nil
}

// find returns leaf number no, or nil. The pointer is valid until the next call to make. The leaf
// must not be modified, because other leaves of its page may share the value.
func (t *table) find(no int) *leaf {
	if p := t.page(uint(no) / pageLeaves); p != nil {
		return p.find(uint(no) % pageLeaves)
	}
	return nil
}

// make returns leaf number no for modification, creating it if necessary.
func (t *table) make(no int) *leaf {
	p, at := t.makePage(uint(no)/pageLeaves), uint(no)%pageLeaves
	if p.uniform() {
		all := make([]leaf, pageLeaves)
		for i := range all {
			all[i] = p.leaves[0]
		}
		t.setLeaves(p, all)
	}
	if l := p.find(at); l != nil {
		return l
	}
	k, was := bits.OnesCount64(p.present&(1<<at-1)), cap(p.leaves)
	p.leaves = inserted(p.leaves, k, leaf{}, pageLeaves)
	p.present |= 1 << at
	t.memory += (cap(p.leaves) - was) * leafSize
	return &p.leaves[k]
}

func (t *table) makePage(no uint) *page {
	if p := t.page(no); p != nil {
		return p
	}
	i, _ := t.search(no)
	was := cap(t.pages)
	t.pages = inserted(t.pages, i, page{no: no}, maxPages)
	t.memory += (cap(t.pages) - was) * pageSize
	return &t.pages[i]
}

// fill sets every leaf (2 MiB range) of a table page to l, which holds no data, as after a large
// trim. The caller must already have subtracted the old leaves from the block and memory counts.
func (t *table) fill(no uint, l leaf) {
	p := t.makePage(no)
	t.setLeaves(p, []leaf{l})
	p.present = allPresent
}

func (t *table) setLeaves(p *page, leaves []leaf) {
	t.memory += (cap(leaves) - cap(p.leaves)) * leafSize
	p.leaves = leaves
}

// end returns one more than the number of the last leaf.
func (t *table) end() int {
	if len(t.pages) == 0 {
		return 0
	}
	p := &t.pages[len(t.pages)-1]
	return int(p.no)*pageLeaves + bits.Len64(p.present)
}

func (t *table) each(fn func(no int, l *leaf)) {
	t.runs(func(no, more int, l *leaf) {
		for i := range more + 1 {
			fn(no+i, l)
		}
	})
}

// runs calls fn for each index leaf (2 MiB range) in order, but only once for a page whose leaves
// are all identical. The argument more is then the number of leaves after the first.
func (t *table) runs(fn func(no, more int, l *leaf)) {
	for i := range t.pages {
		p := &t.pages[i]
		if p.uniform() {
			fn(int(p.no)*pageLeaves, pageLeaves-1, &p.leaves[0])
			continue
		}
		at := 0
		for there := p.present; there != 0; there &= there - 1 {
			fn(int(p.no)*pageLeaves+bits.TrailingZeros64(there), 0, &p.leaves[at])
			at++
		}
	}
}
