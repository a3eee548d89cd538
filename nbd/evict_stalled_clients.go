package nbd

import (
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// stallTimeMax is how long a client may leave its replies unread while other connections wait for
// the memory that those replies hold. If no connection is waiting, there is no limit, and a client
// may be suspended for hours.
const stallTimeMax = 10 * time.Second

// stallEvictor tracks the progress of connections while a request waits for memory, to find a
// stalled one to close.
type stallEvictor struct {
	after time.Duration // stallTimeMax, except in tests
	mu    struct {
		sync.Mutex
		last time.Time // time of the last check
		seen map[*conn]writeProgress
	}
}

// writeProgress records, for a connection with queued replies, since when its writes have made no
// progress.
type writeProgress struct {
	writes int64
	since  time.Time
}

// evictStalled is called every quarter of stallEvictor.after while a request waits for the server's
// memory. Among the connections whose clients have read nothing for stallEvictor.after, it closes
// the one that holds the most memory.
func (s *Server) evictStalled() {
	s.mu.Lock()
	var conns []*conn
	for c := range s.mu.conns {
		if c.phase == phaseServing {
			conns = append(conns, c)
		}
	}
	s.mu.Unlock()
	if c := s.evictor.stalled(conns, time.Now()); c != nil {
		c.sever(block.Errorf(block.Unavailable,
			"the client has read no replies for %v, and other connections are waiting for the memory that those replies hold", s.evictor.after))
	}
}

// stalled returns the connection to close, or nil.
func (e *stallEvictor) stalled(conns []*conn, now time.Time) *conn {
	e.mu.Lock()
	defer e.mu.Unlock()
	old := e.mu.seen
	if now.Sub(e.mu.last) > e.after {
		old = nil // the last observations are too old to use
	}
	e.mu.last = now
	e.mu.seen = make(map[*conn]writeProgress, len(conns))
	var worst *conn
	for _, c := range conns {
		if c.w.QueuedBytes() == 0 || c.severed.Load() {
			continue
		}
		g, known := old[c]
		if writes := c.w.Stats().Writes; !known || g.writes != writes {
			g = writeProgress{writes: writes, since: now}
		}
		e.mu.seen[c] = g
		if now.Sub(g.since) >= e.after && (worst == nil || c.budget.bytes.Load() > worst.budget.bytes.Load()) {
			worst = c
		}
	}
	return worst
}
