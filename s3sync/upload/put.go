package upload

import (
	"bytes"
	"errors"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/journal"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// packUp begins to store what waits, if it is time, or if it is the last of the volume.
func (s *session) packUp(last bool) {
	s.mu.Lock()
	j := s.mu.journal
	if j == nil || !j.Drafted() {
		s.mu.Unlock()
		return
	}
	age := s.a.cfg.Clock.Now().Sub(s.mu.began)
	sent, every := s.tap.Confirmed(), s.line.every()
	switch {
	case last && s.mu.had:
		sent = always
	case last:
	case s.mu.taking.moment == 0 && j.Bytes() < s.a.cfg.Uplink.PackBytes && age < every,
		!j.Confirmed(sent) && age < confirmWithin+every && j.Bytes() < 2*s.a.cfg.Uplink.PackBytes:
		s.mu.Unlock()
		return
	}
	info, parts := j.Pack(sent)
	info.VolumeName = s.tap.Volume().Name
	held := s.mu.drafted
	s.mu.drafted, s.mu.newest = nil, info.Name
	newest := info.Moments[len(info.Moments)-1]
	ends := written{info.Name, newest.Number, newest.Time}
	s.mu.written = ends
	s.build.Plain = s.thrift.plain(len(s.mu.flying))
	s.mu.Unlock()
	s.line.made(ends)

	var object []byte
	var err error
	began := s.a.cfg.Clock.Now()
	if used, unknown := onThread(func() { object, err = s.object(info, parts) }); unknown == nil {
		s.thrift.note(s.a.cfg.Clock.Now().Sub(began), used)
	}
	release(held)
	if err != nil {
		s.log.Error("a pack cannot be built; the volume's backup ends here", "err", err)
		s.note(err)
		s.tap.End()
		s.over()
		return
	}
	s.send(info, object)
}

// always is later than any moment: the metadata service has taken the volume back from us.
const always = 1<<63 - 1

func (s *session) object(info pack.Info, parts []journal.Part) (_ []byte, err error) {
	if info.Keys, err = metadata.EncodeKeys(s.tap.Keys()); err != nil {
		return nil, err
	}
	s.build.Begin(info.Moments[0].Number)
	for _, p := range parts {
		if err := s.build.Add(p.Group, p.After, p.UpTo, p.Versions); err != nil {
			return nil, err
		}
	}
	return s.build.End(info)
}

// send puts a pack beside the others that are on their way, when there is a place for it.
func (s *session) send(info pack.Info, object []byte) {
	size := block.ByteCount(len(object))
	s.mu.Lock()
	s.mu.onTheWay += size
	first, last := info.Moments[0].Time, info.Moments[len(info.Moments)-1].Time
	s.mu.flying = append(s.mu.flying, first)
	s.mu.Unlock()
	select {
	case s.room <- struct{}{}:
	case <-s.a.ctx.Done():
		return
	}
	s.puts.Go(func() {
		defer func() { <-s.room }()
		key := info.Name.Key(info.Cluster, info.Volume, pack.Log)
		err := s.again(s.a.ctx, "storing a pack", func() error {
			if err := s.isThere(info); err != nil {
				return err
			}
			return s.store.Put(s.a.ctx, key, object)
		})
		if errors.Is(err, block.Exists) { // an answer was lost, or somebody else has the name (K21)
			err = s.isOurs(info, object)
		}
		if err == nil {
			err = s.bridge(info.Name)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.mu.onTheWay -= size
		st := &s.mu.status
		if err != nil {
			st.Err, s.mu.lost = err, true
			if s.mu.emptied = s.mu.emptied || errors.Is(err, errEmptied); s.mu.emptied {
				s.over()
			}
			return
		}
		st.Packs, st.Stored = st.Packs+1, st.Stored+size
		if info.Name.Number > s.mu.stored.Number || info.Name.Epoch != s.mu.stored.Epoch {
			s.mu.stored = info.Name
		}
		if s.landedLocked(first, last); len(s.mu.flying) == 0 {
			s.mu.whole = s.mu.stored
		}
		if s.mu.taking.landed(info.Moments, s.mu.flying) {
			s.a.tasks.Go(func() { _ = s.tap.Confirm() }) // that tells whoever waits; else the next renewal does
		}
		for _, m := range info.Moments {
			if m.Lacks == "" && m.Time.After(st.Saved) {
				st.Saved = m.Time
			}
		}
	})
}

// errEmptied is the error of a store that has lost the volume's last pack. What comes behind that would
// not be found.
var errEmptied = errors.New("the store has lost what it had of the volume")

// isThere makes sure that the store still has what it had.
func (s *session) isThere(info pack.Info) error {
	s.mu.Lock()
	last := s.mu.stored
	s.mu.Unlock()
	if last == (pack.Name{}) {
		return nil
	}
	_, err := s.store.Get(s.a.ctx, last.Key(info.Cluster, info.Volume, pack.Log), 0, 1)
	if errors.Is(err, block.NotFound) {
		return errEmptied
	}
	return err
}

// compareStep is how much of a stored pack isOurs reads at a time.
const compareStep = 8 * block.MiB

// isOurs compares what the store has under a pack's name with the pack. It compares every
// byte: the checksums in the trailer do not identify the data (L8).
func (s *session) isOurs(info pack.Info, object []byte) error {
	key := info.Name.Key(info.Cluster, info.Volume, pack.Log)
	offset := block.ByteCount(0)
	for want := range slices.Chunk(object, int(compareStep)) {
		var got []byte
		err := s.again(s.a.ctx, "reading a pack back", func() (err error) {
			got, err = s.store.Get(s.a.ctx, key, offset, block.ByteCount(len(want)))
			return err
		})
		if err != nil {
			return err
		}
		if !bytes.Equal(got, want) {
			return block.Errorf(block.Mismatch, "%s has another object under the name of a pack of ours, %s: does another cluster use it?", s.store, key)
		}
		offset += block.ByteCount(len(want))
	}
	return nil
}
