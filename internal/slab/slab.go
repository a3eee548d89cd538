package slab

import (
	"fmt"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Align is the alignment of every buffer, in bytes.
const Align = 4096

const (
	minClass = 12 // 4 KiB
	maxClass = 25 // 32 MiB, the largest NBD payload
	// arenaBytes is the size of one heap allocation for the small size classes. Large allocations
	// keep the number of objects low for the garbage collector.
	arenaBytes = 4 << 20
	// hugePage is the size of a CPU huge page.
	hugePage = 2 << 20
	// retainBytes limits the free memory that one size class keeps for reuse. Any excess is left to
	// the garbage collector.
	retainBytes = 64 << 20
)

// MaxSize is the size in bytes of the largest buffer that Get returns.
const MaxSize = 1 << maxClass

// Buffer is a reference-counted piece of memory. Its methods are safe for concurrent use, but its
// holders must coordinate writes to the bytes themselves.
type Buffer struct {
	data  []byte // the full capacity of the size class
	n     int    // the requested length
	refs  atomic.Int32
	class int
}

type class struct {
	mu struct {
		sync.Mutex
		free []*Buffer
	}
}

var classes [maxClass + 1]class

// Get returns a buffer of n bytes with one reference and undefined contents. It panics unless n is
// between 1 and MaxSize, so the caller must validate untrusted lengths first.
func Get(n int) *Buffer {
	if n <= 0 || n > MaxSize {
		panic(fmt.Sprintf("slab: length %d out of range 1..%d", n, MaxSize))
	}
	k := max(bits.Len(uint(n-1)), minClass)
	c := &classes[k]
	c.mu.Lock()
	if len(c.mu.free) == 0 {
		c.growLocked(k)
	}
	last := len(c.mu.free) - 1
	b := c.mu.free[last]
	c.mu.free = slices.Delete(c.mu.free, last, last+1)
	c.mu.Unlock()
	b.n = n
	b.refs.Store(1)
	return b
}

// growLocked allocates an arena of buffers of class k, and adds them to the free list.
func (c *class) growLocked(k int) {
	for data := range slices.Chunk(hugeBytes(max(1<<k, arenaBytes)), 1<<k) {
		c.mu.free = append(c.mu.free, &Buffer{data: data, class: k})
	}
}

// hugeBytes allocates n bytes, in huge pages if the kernel provides them. A disk or socket driver
// then sees a few long memory ranges instead of one per 4 KiB. The memory is on the Go heap, so it
// stays valid as long as any slice refers to it.
func hugeBytes(n int) []byte {
	raw := make([]byte, n+hugePage)
	skip := -int(uintptr(unsafe.Pointer(&raw[0]))) & (hugePage - 1)
	arena := raw[skip : skip+n : skip+n]
	_ = unix.Madvise(arena, unix.MADV_HUGEPAGE) // best effort: huge pages only improve speed
	return arena
}

// Bytes returns the buffer's memory, with the requested length.
func (b *Buffer) Bytes() []byte { return b.data[:b.n] }

// Len returns the requested length.
func (b *Buffer) Len() int { return b.n }

// Retain adds a reference and returns b.
func (b *Buffer) Retain() *Buffer {
	if b.refs.Add(1) <= 1 {
		panic("slab: Retain of a released buffer")
	}
	return b
}

// Release drops a reference. Dropping the last one frees the memory for reuse.
func (b *Buffer) Release() {
	switch n := b.refs.Add(-1); {
	case n > 0:
		return
	case n < 0:
		panic("slab: buffer released more often than retained")
	}
	c := &classes[b.class]
	c.mu.Lock()
	if len(c.mu.free)<<b.class < retainBytes {
		c.mu.free = append(c.mu.free, b)
	}
	c.mu.Unlock()
}
