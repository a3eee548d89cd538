package upload

import (
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

func TestFirstBackupCopiesLiveBlocksInsteadOfTheHistory(t *testing.T) {
	withRecords(t, func(s *harness) {
		s.epoch = 1
		earlier := s.disk.open(metadata.Volume{Epoch: s.epoch}, s.clock)
		for i := range int(2 * maxFirstHistory / block.Size) {
			earlier.write(byte(1+i%251), (i+i/groupBlocks)%groupBlocks)
		}
		g := s.open()
		g.write(7, 3)
		advance(time.Minute)
		s.expectCurrent()
		if fetched := block.ByteCount(g.fetched.Load()) * block.Size; fetched > maxFirstHistory+2*groupSize {
			s.Errorf("the first backup of a group of %v fetched %v of records", groupSize, fetched)
		}
	})
}
