package segmentd

import "github.com/sextantdisk/sextant/internal/block"

// activeWriters returns, by volume, the highest epoch whose writer has sent a message
// to one of the segments since the last call (L13).
func activeWriters(segments []*hosted) map[block.VolumeID]block.VolumeEpoch {
	writers := make(map[block.VolumeID]block.VolumeEpoch)
	for _, h := range segments {
		if h.writer.Load() != 0 {
			v := h.ref().Volume
			writers[v] = max(writers[v], block.VolumeEpoch(h.writer.Swap(0)))
		}
	}
	return writers
}
