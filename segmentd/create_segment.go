package segmentd

import (
	"context"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/segmentd/segment"
	"github.com/sextantdisk/sextant/wire"
)

// A segment is created when a gateway first joins it. But a partitioned gateway may join a segment
// that has since been dropped, and re-creating that one empty would forget the writes that it
// acknowledged. So the daemon first asks the metadata service, in its own goroutine (R28).

// maxCreations limits concurrent segment creations. Any more are refused, and the gateway retries.
const maxCreations = 4096

// creation is a segment creation in progress.
type creation struct {
	done chan struct{} // closed when the creation has succeeded or failed
	// dropped is set if the metadata service ordered the segment dropped during the creation.
	// Guarded by segments.mu.
	dropped bool
	// stale is set if the new segment may have existed here before and lost data
	// (segment.Meta.Doubtful). Only the creating goroutine uses it.
	stale bool
}

// handleCreate handles a JOIN for a segment that does not exist here, by creating the segment.
func (c *conn) handleCreate(tag wire.Tag, m *wire.Join) {
	s := c.s
	if m.Cluster != s.id.Cluster {
		c.refuse(tag, block.Errorf(block.Mismatch, "this daemon belongs to cluster %v, but the request is for cluster %v", s.id.Cluster, m.Cluster))
		return
	}
	if s.segments.creating.Add(1) > maxCreations {
		s.segments.creating.Add(-1)
		c.refuse(tag, block.Errorf(block.Unavailable, "node %s is already creating %d segments: try again later", s.id.Node, maxCreations))
		return
	}
	c.tasks.Go(func() {
		defer s.segments.creating.Add(-1)
		r := &round{c: c}
		rep, err := s.create(&m.Identity)
		if err != nil {
			c.log.Error("cannot create a segment", "segment", m.Segment, "err", err)
			refusal := s.counters.refusal(err)
			r.send(refusal.Append(r.head[:0], tag))
		} else {
			c.admitPlain(r, rep, tag, &m.Identity, m.Progress, true)
		}
		r.finish()
	})
}

// create creates the segment that a writer has joined, or returns the existing one if another
// goroutine created it first. Error kinds: Invalid, NotFound (the segment is not, or no longer, a
// member of the group), Fenced, Unavailable, NoSpace.
func (s *Server) create(id *wire.Identity) (*replica, error) {
	if id.Segment.IsZero() || id.Epoch == 0 {
		return nil, block.Errorf(block.Invalid, "cannot create segment %v in epoch %d", id.Segment, id.Epoch)
	}
	for {
		rep, other, mine := s.segments.findOrBeginCreation(id.Segment)
		switch {
		case rep != nil:
			return rep, nil
		case mine != nil:
			rep, err := s.createInLog(id, mine)
			if err = s.segments.finishCreation(id.Segment, mine, rep, err); err == nil && mine.stale {
				wake(s.epochRecovery.wakeup)
			}
			return rep, err
		}
		select { // the other attempt may fail because of its caller, so try again afterwards
		case <-other.done:
		case <-s.ctx.Done():
			return nil, context.Cause(s.ctx)
		}
	}
}

// createInLog creates a segment in the log. If the log has lost a part, or the directory was rolled
// back, the segment may have existed here before. It is then marked stale, and refuses all messages
// until the metadata service has supplied the volume's epoch.
func (s *Server) createInLog(id *wire.Identity, b *creation) (*replica, error) {
	ctx, cancel := context.WithTimeout(s.ctx, callTimeout)
	defer cancel()
	placed, err := s.cfg.Registry.Placed(ctx, s.id.Disk, SegmentRef{Volume: id.Volume, PG: id.PG, Segment: id.Segment}, id.Epoch)
	if err != nil && !mutant.On(mutant.CreateSegmentUnchecked) {
		return nil, block.Wrap(block.KindOf(err), err, "creating segment %v", id.Segment)
	}
	if s.segments.wasDropped(b) {
		return nil, errDropped(id.Segment)
	}
	meta := segment.NewMeta(id)
	meta.Doubtful = placed.Doubtful || s.disk.lostRecords()
	if len(placed.Card.Text) <= segment.MaxCard {
		meta.Card = placed.Card
	}
	b.stale = meta.Doubtful
	g, err := s.disk.store.CreateSegment(id.Segment, id.Epoch, meta.Encode())
	if err != nil {
		return nil, err
	}
	h := newReplica(g, &s.disk, segment.New(id.Segment, meta, id.Epoch, meta.Doubtful))
	h.compared.Store(true) // no need to ask peers: its writer will report what it lacks
	return h, nil
}

func errDropped(id block.SegmentID) error {
	return block.Errorf(block.NotFound, "segment %v is being dropped at the request of the metadata service", id)
}
