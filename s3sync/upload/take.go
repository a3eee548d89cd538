package upload

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/journal"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/volume"
	"github.com/sextantdisk/sextant/wire"
)

// moment takes what was committed since the last one.
func (s *session) moment() {
	s.mu.Lock()
	defer s.mu.Unlock()
	j := s.mu.journal
	if j == nil || s.mu.last || s.waitingLocked() > s.a.cfg.Uplink.WaitingBytes {
		return // what the gateway's memory lets go meanwhile comes from the segments later (K6)
	}
	cut := s.tap.Cut()
	s.tap.Groups(s.mu.met && len(j.Unready()) == 0, func(i block.PGIndex, open bool, end block.LSN) {
		j.Placed(i)
		if open {
			if state, _ := j.State(i); state == journal.Unopened && s.tap.Again() {
				if end = s.tap.Keep(i); end == 0 { // what came before it was not kept for a backup
					return
				}
			}
			j.Opened(i, end)
			s.takeLocked(i, cut.UpTo)
		}
	})
	s.mu.met = true
	wanted := s.mu.taking.asked != 0 && s.mu.taking.moment == 0
	if j.Quiet() && !wanted {
		if !j.Drafted() && s.mu.onTheWay == 0 && len(j.Unready()) == 0 {
			s.mu.since = time.Time{}
		}
		return
	}
	if s.mu.since.IsZero() {
		s.mu.since = cut.Wall
	}
	if s.mu.drafted == nil {
		s.mu.began = cut.Wall
	}
	j.Below(s.below(cut.Origin))
	m := j.Moment(cut.Now, cut.Wall, cut.UpTo, cut.Size)
	if wanted {
		s.mu.taking.moment = m.Number
	}
	s.mu.drafted = append(s.mu.drafted, s.mu.taken...)
	s.mu.taken = nil
	if m.Lacks != "" {
		s.log.Debug("a moment does not count", "number", uint64(m.Number), "why", m.Lacks)
	}
}

// below is what has the blocks that the volume lacks, or why it cannot be named.
func (s *session) below(o *metadata.Origin) (*pack.Origin, string) {
	switch {
	case o == nil:
		return nil, ""
	case o.Loose || o.Store != s.store.String():
		return nil, "the volume takes its data over still, and nothing keeps that for it"
	}
	return &pack.Origin{Cluster: o.Cluster, Volume: o.Volume, Moment: o.Moment}, ""
}

func (s *session) waitingLocked() block.ByteCount { return s.mu.onTheWay + s.mu.journal.Bytes() }

// takeLocked takes what a group has committed up to an LSN. If the gateway has let go of some of
// it the group is behind.
func (s *session) takeLocked(i block.PGIndex, upTo block.LSN) {
	j := s.mu.journal
	for more := true; more; {
		state, at := j.State(i)
		if state != journal.Linked {
			s.catchUpLocked(i)
			return
		}
		var r volume.Records
		var linked bool
		if r, more, linked = s.tap.Take(i, at, upTo); !linked {
			j.Lost(i)
			continue
		}
		s.addLocked(i, r)
	}
}

// addLocked gives the journal records that follow a group's position.
func (s *session) addLocked(i block.PGIndex, r volume.Records) {
	if len(r.All) == 0 {
		return
	}
	if err := s.mu.journal.Take(i, r.After, r.UpTo, changes(r.All)); err != nil {
		s.log.Error("records do not follow the backup's position", "err", err)
		s.mu.journal.Lost(i)
		r.Release()
		return
	}
	s.mu.taken = append(s.mu.taken, r)
}

// changes are what records do to blocks.
func changes(records []wire.Record) []journal.Change {
	all := make([]journal.Change, 0, len(records))
	for i := range records {
		r := &records[i]
		if r.Type == wire.RecordOpen {
			continue
		}
		c := journal.Change{Block: r.Block, Count: r.Count, Kind: pack.Zero}
		if r.Type == wire.RecordWrite {
			c.Kind, c.Sums, c.Seals, c.Data = pack.Data, r.Sums, r.Seals, r.Payload
		}
		all = append(all, c)
	}
	return all
}
