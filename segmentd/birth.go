package segmentd

import (
	"context"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/segmentd/segment"
	"github.com/sextantdisk/sextant/wire"
)

// A segment is made when its writer joins it for the first time. A daemon cannot tell that
// from a writer that is cut off and joins a segment which was dropped since: with its
// volume, or because another segment took its place. Made again, empty, under its old id,
// that segment would have forgotten what it promised and acknowledged (R28). So the daemon
// asks the metadata service first: the segment must be one of the group's as agreed now,
// and the epoch the volume's newest. That takes a while, so a goroutine of its own does it.
//
// Not taken: letting only a group's first writer make segments, for nodes may be silent then.

// maxBirths bounds the segments that are being made at a time. A writer that joins one more
// is refused for now, and joins again.
const maxBirths = 4096

// birth is a segment that is being made.
type birth struct {
	done chan struct{} // closed when it was made, or was not
	// void: it was ordered to be dropped meanwhile. Guarded by segments.mu.
	void bool
	// doubtful: see segment.Meta. Only the goroutine that makes the segment uses it.
	doubtful bool
}

// bear answers a Join of a segment that is not here, which makes it.
func (c *conn) bear(tag wire.Tag, m *wire.Join) {
	s := c.s
	if m.Cluster != s.id.Cluster {
		c.refuse(tag, block.Errorf(block.Mismatch, "this daemon is of cluster %v, the message of %v", s.id.Cluster, m.Cluster))
		return
	}
	if s.segments.making.Add(1) > maxBirths {
		s.segments.making.Add(-1)
		c.refuse(tag, block.Errorf(block.Unavailable, "node %s makes %d segments just now: join later", s.id.Node, maxBirths))
		return
	}
	c.helpers.Add(1)
	go func() {
		defer c.helpers.Done()
		defer s.segments.making.Add(-1)
		r := &round{c: c}
		host, err := s.create(&m.Identity)
		if err != nil {
			c.log.Error("segment cannot be made", "segment", m.Segment, "err", err)
			refusal := s.counters.refusal(err)
			r.send(refusal.Append(r.head[:0], tag))
		} else {
			c.admitPlain(r, host, tag, &m.Identity, m.Progress, true)
		}
		r.finish()
	}()
}

// create makes a segment that a writer asks for, or finds it if another goroutine was
// quicker. Error kinds: Invalid; NotFound: it is not the group's (any more); Fenced;
// Unavailable; NoSpace.
func (s *Server) create(id *wire.Identity) (*hosted, error) {
	if id.Segment.IsZero() || id.Epoch == 0 {
		return nil, block.Errorf(block.Invalid, "segment %v of epoch %d cannot be made", id.Segment, id.Epoch)
	}
	for {
		host, other, mine := s.segments.expect(id.Segment)
		switch {
		case host != nil:
			return host, nil
		case mine != nil:
			host, err := s.makeNew(id, mine)
			if err = s.segments.delivered(id.Segment, mine, host, err); err == nil && mine.doubtful {
				wake(s.reassurer.now)
			}
			return host, err
		}
		select { // it may fail because of its caller: then it is our turn
		case <-other.done:
		case <-s.ctx.Done():
			return nil, context.Cause(s.ctx)
		}
	}
}

// makeNew makes a segment in the log. On a log that has lost a part, or in a folder
// that came back older, it may have been here before: it is born in doubt, and not admitted to before the
// metadata service has told the volume's epoch.
func (s *Server) makeNew(id *wire.Identity, b *birth) (*hosted, error) {
	ctx, cancel := context.WithTimeout(s.ctx, callTimeout)
	defer cancel()
	placed, err := s.cfg.Registry.Placed(ctx, s.id.Disk, SegmentRef{Volume: id.Volume, PG: id.PG, Segment: id.Segment}, id.Epoch)
	if err != nil && !mutant.On(mutant.BornUnasked) {
		return nil, block.Wrap(block.KindOf(err), err, "making segment %v", id.Segment)
	}
	if s.segments.isVoid(b) {
		return nil, dropped(id.Segment)
	}
	meta := segment.NewMeta(id)
	meta.Doubtful = placed.Doubtful || s.disk.lostRecords()
	if len(placed.Card.Text) <= segment.MaxCard {
		meta.Card = placed.Card
	}
	b.doubtful = meta.Doubtful
	g, err := s.disk.store.CreateSegment(id.Segment, id.Epoch, meta.Encode())
	if err != nil {
		return nil, err
	}
	h := newHosted(g, &s.disk, segment.New(id.Segment, meta, id.Epoch, meta.Doubtful))
	h.compared.Store(true) // its writer says what it lacks
	return h, nil
}

func dropped(id block.SegmentID) error {
	return block.Errorf(block.NotFound, "segment %v was ordered to be dropped", id)
}
