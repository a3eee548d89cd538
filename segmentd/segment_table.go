package segmentd

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	"github.com/sextantdisk/sextant/segmentd/segment"
)

// segments tracks the segments of this disk: those that exist, those being created, and those
// dropped but not yet reported.
type segments struct {
	disk *disk
	log  *slog.Logger
	// creating counts the creations that are running or waiting.
	creating atomic.Int32

	mu struct {
		sync.RWMutex
		here    map[block.SegmentID]*replica
		births  map[block.SegmentID]*creation
		dropped []SegmentRef // not yet reported
	}
}

func (g *segments) init(on *disk) {
	g.disk, g.log = on, on.cfg.Logger
	g.mu.here, g.mu.births = map[block.SegmentID]*replica{}, map[block.SegmentID]*creation{}
}

// load adds the segments found in the log, if the log could be opened. Error kinds: Mismatch, or
// any that segment.DecodeMeta returns.
func (g *segments) load(cluster block.ClusterID) error {
	if g.disk.store == nil {
		return nil
	}
	for _, log := range g.disk.store.Segments() {
		st := log.State()
		meta, err := segment.DecodeMeta(st.Config)
		if err != nil {
			return block.Wrap(block.KindOf(err), err, "segment %v", log.ID())
		}
		if !cluster.IsZero() && meta.Cluster != cluster {
			return block.Errorf(block.Mismatch, "segment %v belongs to cluster %v, but this data directory to cluster %v", log.ID(), meta.Cluster, cluster)
		}
		g.mu.here[log.ID()] = newReplica(log, g.disk, segment.New(log.ID(), meta, st.Promised, st.Damaged || meta.Doubtful))
	}
	return nil
}

func (g *segments) find(id block.SegmentID) (*replica, bool) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	h, ok := g.mu.here[id]
	return h, ok
}

func (g *segments) all() []*replica {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return slices.Collect(maps.Values(g.mu.here))
}

func (g *segments) count() int {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return len(g.mu.here)
}

// comparing counts the segments that are not known yet to have what their peers have.
func (g *segments) comparing() int {
	return sliceutil.Count(g.all(), func(h *replica) bool { return !h.compared.Load() })
}

// findOrBeginCreation returns exactly one of three results: the existing segment, another goroutine's creation
// in progress, or a new creation that the caller must carry out.
func (g *segments) findOrBeginCreation(id block.SegmentID) (rep *replica, other, mine *creation) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if h, ok := g.mu.here[id]; ok {
		return h, nil, nil
	}
	if b := g.mu.births[id]; b != nil {
		return nil, b, nil
	}
	mine = &creation{done: make(chan struct{})}
	// The metadata service may not know yet that the segment was dropped.
	mine.dropped = slices.ContainsFunc(g.mu.dropped, func(ref SegmentRef) bool { return ref.Segment == id })
	g.mu.births[id] = mine
	return nil, nil, mine
}

func (g *segments) wasDropped(b *creation) bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return b.dropped
}

// finishCreation completes a creation, and makes the segment visible to other goroutines. It
// returns err if that is not nil. If the metadata service ordered the segment dropped during the
// creation, finishCreation drops it instead, and returns NotFound.
func (g *segments) finishCreation(id block.SegmentID, b *creation, rep *replica, err error) error {
	g.mu.Lock()
	delete(g.mu.births, id)
	dropped := b.dropped
	if err == nil && !dropped {
		g.mu.here[id] = rep
	}
	g.mu.Unlock()
	defer close(b.done)
	if err != nil || !dropped {
		return err
	}
	if err := g.disk.store.DropSegment(id); err != nil {
		g.log.Error("dropping a segment failed", "segment", id, "err", err)
	}
	return errDropped(id)
}

// drop removes segments as ordered by the metadata service, such as those of deleted volumes.
func (g *segments) drop(refs []SegmentRef) {
	if g.disk.failed() != nil {
		return // the orders are repeated until the node is removed
	}
	for _, ref := range refs {
		g.mu.Lock()
		delete(g.mu.here, ref.Segment)
		if b := g.mu.births[ref.Segment]; b != nil {
			b.dropped = true
		}
		g.mu.Unlock()
		if err := g.disk.store.DropSegment(ref.Segment); err != nil && !errors.Is(err, block.NotFound) {
			g.log.Error("dropping a segment failed", "segment", ref.Segment, "err", err)
			continue
		}
		g.log.Info("segment dropped", "segment", ref.Segment, "volume", ref.Volume, "pg", ref.PG)
		g.mu.Lock()
		g.mu.dropped = append(g.mu.dropped, ref)
		g.mu.Unlock()
	}
}

// unreported returns the drops that the metadata service does not yet know of.
func (g *segments) unreported() []SegmentRef {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return append([]SegmentRef(nil), g.mu.dropped...)
}

// reported forgets the first n drops, which the metadata service has now received.
func (g *segments) reported(n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.dropped = append([]SegmentRef(nil), g.mu.dropped[n:]...)
}
