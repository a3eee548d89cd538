package memfs

import (
	"bytes"
	"maps"
	"math/bits"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
)

// inode holds a file's content, both as programs see it and as it is on the disk.
type inode struct {
	data    content // the current content
	durable content // what survives any crash; only SyncMeta resizes it
	// dirty maps a page index to the set of sectors in which data may differ from durable. It has
	// no empty sets.
	dirty map[int]uint8
	named bool // the file has a name, so its length counts as used space
}

func (n *inode) length() block.ByteCount { return block.ByteCount(n.data.size) }

// write overwrites the bytes at off. The range must be within the file's length.
func (n *inode) write(p []byte, off int) {
	n.data.writeAt(p, off)
	n.touch(off, len(p))
}

// touch marks the sectors of a range dirty.
func (n *inode) touch(off, length int) {
	if length == 0 {
		return
	}
	if n.dirty == nil {
		n.dirty = make(map[int]uint8)
	}
	for s := off / Sector; s <= (off+length-1)/Sector; s++ {
		n.dirty[s/sectorsPerPage] |= 1 << (s % sectorsPerPage)
	}
}

// resize sets the length. Truncated bytes become dirty, because they stay on the disk until the new
// length is durable.
func (n *inode) resize(size int) {
	if cut := n.data.size - size; cut > 0 {
		n.touch(size, cut)
	}
	n.data.resize(size)
}

func (n *inode) syncSize() { n.durable.resize(n.data.size) }

// sync makes the dirty sectors durable, up to the durable length.
func (n *inode) sync() {
	for i, set := range n.dirty {
		done := set
		if n.data.size != n.durable.size { // sectors beyond the shorter length wait for SyncMeta
			done &= within(i, min(n.data.size, n.durable.size))
		}
		if done != 0 {
			n.durable.take(&n.data, i, done)
		}
		if left := set &^ done; left != 0 {
			n.dirty[i] = left
		} else {
			delete(n.dirty, i)
		}
	}
}

// within returns the set of sectors of page i that lie entirely below size.
func within(i, size int) uint8 {
	sectors := min(max(size-i*pageSize, 0), pageSize) / Sector
	return uint8(1<<sectors - 1)
}

// unsyncedSectors returns, as a bit set, the sectors of page i that a crash could change: those
// written since the last sync, unless they were overwritten with the same bytes.
func (n *inode) unsyncedSectors(i int) (set uint8) {
	var now, disk [Sector]byte
	for s := range sectorsPerPage {
		if n.dirty[i]&(1<<s) == 0 {
			continue
		}
		off := i*pageSize + s*Sector
		k := n.data.readAt(now[:], off)
		clear(disk[:])
		n.durable.readAt(disk[:k], off)
		if !bytes.Equal(now[:k], disk[:k]) {
			set |= 1 << s
		}
	}
	return set
}

// unsynced counts what a crash could lose: each unsynced sector, and an unsynced file length.
func (n *inode) unsynced() int {
	sum := 0
	if n.data.size != n.durable.size {
		sum++
	}
	for i := range n.dirty {
		sum += bits.OnesCount8(n.unsyncedSectors(i))
	}
	return sum
}

// crash returns the file after a power cut. It calls keep for the new length, and then for each
// unsynced sector in file order.
func (n *inode) crash(keep func() bool) *inode {
	disk := n.durable.share()
	if n.data.size != n.durable.size && keep() {
		disk.resize(n.data.size)
	}
	for _, i := range slices.Sorted(maps.Keys(n.dirty)) {
		set, doubtful := uint8(0), n.unsyncedSectors(i)
		for s := range sectorsPerPage {
			if doubtful&(1<<s) != 0 && keep() {
				set |= 1 << s
			}
		}
		if set != 0 {
			disk.take(&n.data, i, set)
		}
	}
	return &inode{data: disk, durable: disk.share(), named: true}
}
