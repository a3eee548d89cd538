package upload

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/packchain"
	"github.com/sextantdisk/sextant/internal/backup/uploadapi"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/s3sync/journal"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
	"github.com/sextantdisk/sextant/volume"
	"github.com/sextantdisk/sextant/wire"
)

const (
	// maxCatchUps limits how many groups whose backup is behind can catch up concurrently.
	maxCatchUps = 2
	// catchPause is the shortest pause between two attempts to catch up a group's backup. The method
	// feed polls for free memory ten times as often.
	catchPause = time.Second
	// maxBackoff is the longest pause between two attempts to catch up a group.
	maxBackoff = 10 * time.Minute
	// maxFirstHistory limits the records that a group's first backup fetches before it reads the live
	// blocks instead. Disks with room keep their whole log, which can have terabytes of a 10 GiB group.
	// A shorter history, as of a new volume, is cheaper to fetch than its leaves are to read. Any later
	// catch-up, including the retry of a first backup, fetches at most the size of the group.
	maxFirstHistory = 16 * block.MiB
)

var errLongHistory = errors.New("the group's history is too long to fetch")

// catchUpLocked starts catching up a group that is behind, unless it is backing off after a
// failure.
func (s *session) catchUpLocked(i block.PGIndex) {
	began := s.a.cfg.Clock.Now()
	if s.mu.catching[i] || len(s.mu.catching) >= maxCatchUps || s.mu.last || began.Before(s.mu.retryAt[i]) {
		return
	}
	s.mu.catching[i] = true
	s.a.tasks.Go(func() {
		err := s.catchUp(i)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.mu.catching, i)
		delete(s.mu.retryAt, i)
		if err != nil && s.ctx.Err() == nil {
			now := s.a.cfg.Clock.Now()
			rest := backoffAfter(now.Sub(began))
			s.mu.retryAt[i] = now.Add(rest)
			s.log.Info("a group's backup is behind, and catching up has failed; retrying", "pg", uint32(i), "again_in", rest.String(), "err", err)
		}
	})
}

// backoffAfter returns the backoff after a failed attempt that ran for took. If no copy can read some
// block, every attempt reads the group up to that block, so the backoff grows with the attempt's
// duration.
func backoffAfter(took time.Duration) time.Duration {
	return min(max(catchPause, 10*took), maxBackoff)
}

// catchUp brings a group's backup up to the oldest record in the gateway's memory. It fetches the
// records from a segment. If no log has them any more, or they are too many, it reads all data that
// has changed.
func (s *session) catchUp(i block.PGIndex) error {
	s.mu.Lock()
	state, at := s.mu.journal.State(i)
	placed, from := s.mu.placed[i], block.LSN(0)
	if placed && !s.mu.last { // once last is set, the next session may be using the retained records
		from = s.tap.Keep(i)
	}
	s.mu.Unlock()
	if !placed {
		return s.readUnplaced(i)
	}
	if from == 0 {
		return block.Errorf(block.Unavailable, "group %v is not open", i)
	}
	if state == journal.Ahead || at >= packchain.Stale {
		return s.readAll(i, from)
	}
	s.readRepairs(i)
	limit, fetched := maxFirstHistory, block.ByteCount(0)
	if at != 0 {
		limit = max(limit, s.tap.Volume().Geometry.PGSize)
	}
	err := s.tap.Fetch(s.ctx, i, at, from, func(r volume.Records) error {
		if fetched > limit {
			r.Release()
			return errLongHistory
		}
		for k := range r.All {
			fetched += block.ByteCount(len(r.All[k].Payload))
		}
		at = r.UpTo
		return s.add(i, r)
	})
	switch {
	case errors.Is(err, block.Mismatch):
		s.log.Error("the backup contains writes that the volume has since lost; uploading the affected group again", "pg", uint32(i), "last", at.String())
		return s.readAll(i, from)
	case errors.Is(err, block.NotFound) || errors.Is(err, block.Corrupt) || errors.Is(err, errLongHistory):
		return s.readChanged(i, at)
	case err != nil:
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.journal.Caught(i)
	return nil
}

func (s *session) add(i block.PGIndex, r volume.Records) error {
	err := s.feed(func() { s.addLocked(i, r) })
	if err != nil {
		r.Release()
	}
	return err
}

// feed waits until the data awaiting upload is at most half of the memory limit, and then runs f
// with s.mu held.
func (s *session) feed(f func()) error {
	for {
		s.mu.Lock()
		if s.mu.last {
			s.mu.Unlock()
			return context.Canceled
		}
		if !s.a.exceeds(s.countLocked(), 2) {
			f()
			s.countLocked()
			s.mu.Unlock()
			return nil
		}
		s.mu.Unlock()
		if !clock.Sleep(s.ctx, s.a.cfg.Clock, catchPause/10) {
			return s.ctx.Err()
		}
	}
}

// invalidate marks a group's blocks in the backup as stale before they are uploaded again, so that
// a later session starts over if the upload is interrupted. It reports whether an earlier attempt
// to catch up this group has failed.
func (s *session) invalidate(i block.PGIndex) (retry bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, at := s.mu.journal.State(i)
	s.mu.journal.Skip(i, max(at, packchain.Stale))
	return !s.mu.retryAt[i].IsZero()
}

// readAll uploads a whole group again, superseding all of the group's blocks in the backup.
func (s *session) readAll(i block.PGIndex, from block.LSN) error {
	retry, lazy := s.invalidate(i), s.tap.Lacks()
	leaves, upTo, err := s.changed(i, 0)
	if err != nil {
		return err
	}
	if lazy { // blocks that no copy has yet come from the origin, so they are not zeroes
		leaves = s.allLeaves()
	} else if err := s.feed(func() { s.mu.journal.Read(i, from, s.zeroes()) }); err != nil {
		return err
	}
	if err := s.readLeaves(i, leaves, retry); err != nil {
		return err
	}
	return s.feed(func() { s.mu.journal.Skip(i, upTo) })
}

// readUnplaced handles a group that this cluster has never written, but that has blocks in the
// backup, as when another cluster uploaded them. New restore points must not show those blocks
// (K39), so readUnplaced overwrites them with the volume's real contents, which come from the
// restore point that the volume was made from.
func (s *session) readUnplaced(i block.PGIndex) error {
	if err := s.readLeaves(i, s.allLeaves(), s.invalidate(i)); err != nil {
		return err
	}
	return s.feed(func() {
		if !s.mu.placed[i] { // if it has copies by now, it stays stale, and readAll uploads it
			s.mu.journal.Unplaced(i)
		}
	})
}

func (s *session) allLeaves() (leaves []block.Index) {
	for leaf := block.Index(0); leaf < block.Index(s.tap.Volume().Geometry.PGSize/block.Size); leaf += block.Index(wire.LeafBlocks) {
		leaves = append(leaves, leaf)
	}
	return leaves
}

// changed returns the group's leaves (2 MiB block ranges) that changed in the LSN range (after,
// upTo]. Each leaf is identified by its first block.
func (s *session) changed(i block.PGIndex, after block.LSN) (leaves []block.Index, upTo block.LSN, err error) {
	if leaves, upTo, err = s.tap.Changed(s.ctx, i, after); err == nil && upTo <= after {
		err = block.Errorf(block.Unavailable, "no copy can list the blocks that changed after LSN %v yet", after)
	}
	return leaves, upTo, err
}

// readChanged backs up the current contents of the leaves (2 MiB block ranges) that changed after
// an LSN. It replaces fetching the records.
func (s *session) readChanged(i block.PGIndex, after block.LSN) error {
	leaves, upTo, err := s.changed(i, after)
	if err != nil {
		return err
	}
	// Skip unreadable blocks only in a full re-upload that has already failed once on this group, and
	// only if the backup has nothing of the group (the LSN in after is 0).
	s.mu.Lock()
	tolerant := s.mu.reset && after == 0 && !s.mu.retryAt[i].IsZero()
	s.mu.Unlock()
	if err := s.readLeaves(i, leaves, tolerant); err != nil {
		return err
	}
	return s.feed(func() { s.mu.journal.Skip(i, upTo) })
}

// readLeaves reads the given leaves (2 MiB block ranges) from the volume, and passes their contents
// to the journal. tolerant is as in readBlocks.
func (s *session) readLeaves(i block.PGIndex, leaves []block.Index, tolerant bool) error {
	s.log.Info("reading a group's blocks for the backup, because the missing records are too many, or in no segment's log", "pg", uint32(i),
		"bytes", (block.ByteCount(len(leaves)) * block.ByteCount(wire.LeafBlocks) * block.Size).String())
	size := block.Index(s.tap.Volume().Geometry.PGSize / block.Size)
	for _, leaf := range leaves {
		for first := leaf; first < min(size, leaf+block.Index(wire.LeafBlocks)); first += block.Index(block.MaxRecordBlocks) {
			if err := s.readBlocks(i, first, min(block.MaxRecordBlocks, block.Count(size-first)), tolerant); err != nil {
				return err
			}
		}
	}
	return nil
}

// readBlocks reads n blocks from the volume, and passes them to the journal. If tolerant is set, a
// block that the volume itself cannot read is stored as damaged, so that a reset (a full re-upload)
// can finish (K39).
func (s *session) readBlocks(i block.PGIndex, first block.Index, n block.Count, tolerant bool) error {
	data := make([]byte, int(n)*block.Size)
	at, err := s.tap.Read(i, first, data)
	var changes []journal.Change
	switch {
	case err == nil:
		if changes, err = contents(s.tap, i, first, data); err != nil {
			return err
		}
	case !tolerant || !view.Unreadable(err):
		return err
	case n > 1:
		if err := s.readBlocks(i, first, n/2, true); err != nil {
			return err
		}
		return s.readBlocks(i, first+block.Index(n/2), n-n/2, true)
	default:
		if s.isNewError(block.Errorf(block.Corrupt, "group %v", i)) {
			s.log.Error("the volume has unreadable blocks; the backup stores them as damaged", "pg", uint32(i), "first", uint64(first), "err", err)
		}
		copy(data, pack.Filler(0)) // stored with a wrong checksum; readers recognize it as known damage
		changes = []journal.Change{{Block: first, Count: 1, Kind: pack.Data, Data: data, Sums: []block.Sum{^block.Checksum(data)}}}
	}
	return s.feed(func() { s.mu.journal.Read(i, at, changes) })
}

// contents splits blocks that were read from a group into ranges of data and ranges of zeroes. For
// an encrypted volume, it encrypts the data again (E1).
func contents(tap uploadapi.Volume, i block.PGIndex, first block.Index, data []byte) ([]journal.Change, error) {
	var all []journal.Change
	for n := 0; n < len(data); n += block.Size {
		b := data[n:][:block.Size]
		kind := pack.Data
		if !slices.ContainsFunc(b, func(x byte) bool { return x != 0 }) {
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
