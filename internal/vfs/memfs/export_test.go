package memfs

import "github.com/sextantdisk/sextant/internal/block"

// SetCapacity changes the disk's capacity. If the existing files exceed it, they are kept but
// cannot grow.
func (f *FS) SetCapacity(capacity block.ByteCount) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.capacity = capacity
}
