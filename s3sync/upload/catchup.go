package upload

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/uplink"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/journal"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/volume"
	"github.com/sextantdisk/sextant/wire"
)

const (
	// catchingAtOnce is how many groups catch up at a time.
	catchingAtOnce = 2
	// catchPause is between two attempts, and while there is no room for more.
	catchPause = time.Second
	// restMax is the longest pause between two attempts.
	restMax = 10 * time.Minute
	// readBytes is how much is read at a time.
	readBytes = int(block.MaxRecordBytes)
)

// catchUpLocked has a group catch up that is behind, unless it rests.
func (s *session) catchUpLocked(i block.PGIndex) {
	began := s.a.cfg.Clock.Now()
	if s.mu.catching[i] || len(s.mu.catching) >= catchingAtOnce || s.mu.last || began.Before(s.mu.rests[i]) {
		return
	}
	s.mu.catching[i] = true
	s.a.tasks.Go(func() {
		err := s.catchUp(i)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.mu.catching, i)
		delete(s.mu.rests, i)
		if err != nil && s.ctx.Err() == nil {
			now := s.a.cfg.Clock.Now()
			rest := restAfter(now.Sub(began))
			s.mu.rests[i] = now.Add(rest)
			s.log.Info("a group's backup is behind and does not catch up yet", "pg", uint32(i), "again_in", rest.String(), "err", err)
		}
	})
}

// restAfter is for how long a group rests after an attempt that took a while and failed. One with a block that no copy
// can give is read to that block each time: that must not go on all day.
func restAfter(took time.Duration) time.Duration {
	return min(max(catchPause, 10*took), restMax)
}

// catchUp brings a group to where the gateway's memory begins: by the records of a segment, or,
// where no log has them any more, by reading all that has changed.
func (s *session) catchUp(i block.PGIndex) error {
	from := s.tap.Keep(i)
	state, at := s.state(i)
	if from == 0 {
		return block.Errorf(block.Unavailable, "group %v is not open", i)
	}
	if state == journal.Ahead {
		return s.readAll(i, from)
	}
	err := s.tap.Fetch(s.ctx, i, at, from, func(r volume.Records) error {
		at = r.UpTo
		return s.add(i, r)
	})
	switch {
	case errors.Is(err, block.Mismatch):
		s.log.Error("the backup has writes of a group that the volume has lost: the group is stored anew", "pg", uint32(i), "last", at.String())
		return s.readAll(i, from)
	case errors.Is(err, block.NotFound) || errors.Is(err, block.Corrupt):
		return s.readChanged(i, at)
	case err != nil:
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.journal.Caught(i)
	return nil
}

func (s *session) state(i block.PGIndex) (journal.State, block.LSN) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.journal.State(i)
}

// add gives the journal a page of records, when there is room.
func (s *session) add(i block.PGIndex, r volume.Records) error {
	err := s.feed(func() { s.addLocked(i, r) })
	if err != nil {
		r.Release()
	}
	return err
}

// feed runs f under the lock when there is room for more data.
func (s *session) feed(f func()) error {
	for {
		s.mu.Lock()
		if s.mu.last {
			s.mu.Unlock()
			return context.Canceled
		}
		if s.waitingLocked() <= s.a.cfg.Uplink.WaitingBytes/2 {
			f()
			s.mu.Unlock()
			return nil
		}
		s.mu.Unlock()
		select {
		case <-s.ctx.Done():
			return s.ctx.Err()
		case <-s.a.cfg.Clock.After(catchPause / 10):
		}
	}
}

// readAll stores a group anew, over all that the store has of it.
func (s *session) readAll(i block.PGIndex, from block.LSN) error {
	size := s.tap.Volume().Geometry.PGSize
	if s.tap.Lacks() { // what no copy has is in the origin, and no zeroes
		_, upTo, err := s.tap.Changed(s.ctx, i, 0)
		if err != nil {
			return err
		}
		var leaves []block.Index
		for leaf := block.Index(0); leaf < block.Index(size/block.Size); leaf += block.Index(wire.LeafBlocks) {
			leaves = append(leaves, leaf)
		}
		return s.readLeaves(i, leaves, upTo)
	}
	err := s.feed(func() {
		s.mu.journal.Read(i, from, []journal.Change{{Count: block.Count(size / block.Size), Kind: pack.Zero}})
	})
	if err != nil {
		return err
	}
	return s.readChanged(i, 0)
}

// readChanged reads all leaves in which anything has changed after an LSN. From there on the
// records go on.
func (s *session) readChanged(i block.PGIndex, after block.LSN) error {
	leaves, upTo, err := s.tap.Changed(s.ctx, i, after)
	if err != nil {
		return err
	}
	if upTo <= after {
		return block.Errorf(block.Unavailable, "no segment has settled anything after %v yet", after)
	}
	return s.readLeaves(i, leaves, upTo)
}

// readLeaves reads leaves in which all lies that has changed up to an LSN.
func (s *session) readLeaves(i block.PGIndex, leaves []block.Index, upTo block.LSN) error {
	s.log.Info("a group is read for the backup: no log has all its records", "pg", uint32(i), "bytes", (block.ByteCount(len(leaves)) * block.ByteCount(wire.LeafBlocks) * block.Size).String())
	for _, leaf := range leaves {
		for first := leaf; first < leaf+block.Index(wire.LeafBlocks); first += block.Index(block.MaxRecordBlocks) {
			data := make([]byte, readBytes)
			at, err := s.tap.Read(i, first, data)
			if err != nil {
				return err
			}
			changes, err := contents(s.tap, i, first, data)
			if err != nil {
				return err
			}
			if err := s.feed(func() { s.mu.journal.Read(i, at, changes) }); err != nil {
				return err
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.journal.Skip(i, upTo)
	return nil
}

// contents are blocks of a group as they were read: stretches of data, and of zeroes. Those of an encrypted
// volume are encrypted anew (E1).
func contents(tap uplink.Volume, i block.PGIndex, first block.Index, data []byte) ([]journal.Change, error) {
	var all []journal.Change
	for n := 0; n < len(data); n += block.Size {
		b := data[n:][:block.Size]
		kind := pack.Data
		if isZero(b) {
			kind = pack.Zero
		}
		if k := len(all) - 1; k < 0 || all[k].Kind != kind {
			all = append(all, journal.Change{Block: first + block.Index(n/block.Size), Kind: kind})
		}
		all[len(all)-1].Count++
	}
	for k := range all {
		c := &all[k]
		if c.Kind != pack.Data {
			continue
		}
		c.Data = data[int(c.Block-first)*block.Size:][:int(c.Count)*block.Size]
		var err error
		if c.Seals, err = tap.Seal(i, c.Block, c.Data); err != nil {
			return nil, err
		}
		for b := range slices.Chunk(c.Data, block.Size) {
			c.Sums = append(c.Sums, block.Checksum(b))
		}
	}
	return all, nil
}

func isZero(b []byte) bool {
	for _, x := range b {
		if x != 0 {
			return false
		}
	}
	return true
}
