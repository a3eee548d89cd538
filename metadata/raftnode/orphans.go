package raftnode

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// A client that has named itself waits for a gateway when its own has died: it goes on as soon as one
// answers, with all that it has in memory. Nobody else may mount, rename or delete the volume meanwhile. So
// the leader remembers such clients until they are back.

// orphanFor is how long: as long as 'sextant attach' waits by default.
const orphanFor = time.Hour

// orphan is a machine that waits for a gateway.
type orphan struct {
	since   time.Time
	callers []metadata.Caller // how access lists identify its connections; empty if that is unknown
}

// removed reports whether the list admits none of its connections, so that it cannot return (U6).
func (o orphan) removed(list *metadata.Access) bool {
	admitted := func(c metadata.Caller) bool { return metadata.Decide(c, list) != metadata.NoRight }
	return len(o.callers) > 0 && !slices.ContainsFunc(o.callers, admitted)
}

// orphans are the clients of a volume whose gateway went without a goodbye, but for one.
func (s *soft) orphans(v metadata.Volume, but string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.clock.Now()
	l, known := s.mu.leases[v.ID]
	if known && l.epoch == v.Epoch && v.State != metadata.Closed && now.Sub(l.renewed) >= s.leaseFor {
		for _, c := range l.clients {
			s.orphanLocked(v.ID, c, &l)
		}
	}
	maps.DeleteFunc(s.mu.orphans[v.ID], func(_ string, o orphan) bool { return now.Sub(o.since) >= orphanFor || o.removed(v.Access) })
	names := slices.Sorted(maps.Keys(s.mu.orphans[v.ID]))
	return slices.DeleteFunc(names, func(c string) bool { return c == machineOf(but) })
}

func (s *soft) orphanLocked(id block.VolumeID, client string, l *lease) {
	if client = machineOf(client); client == "" {
		return
	}
	if s.mu.orphans[id] == nil {
		s.mu.orphans[id] = map[string]orphan{}
	}
	o := orphan{since: l.renewed}
	for _, c := range l.served {
		if c.Name == client {
			o.callers = append(o.callers, c.Caller)
		}
	}
	s.mu.orphans[id][client] = o
}

// returnedLocked forgets clients that a gateway serves again.
func (s *soft) returnedLocked(id block.VolumeID, clients []string) {
	for _, c := range clients {
		delete(s.mu.orphans[id], machineOf(c))
	}
}

// orphaned refuses what would take a volume away from clients that wait for it.
func (s *soft) orphaned(v metadata.Volume) error {
	if waiting := s.orphans(v, ""); len(waiting) > 0 {
		return block.Errorf(block.Held, "%s had volume %s when its gateway went, and may wait for another one: detach it there first. It is forgotten after an hour", strings.Join(waiting, ", "), v.Name)
	}
	return nil
}
