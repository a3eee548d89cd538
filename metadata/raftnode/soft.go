package raftnode

import (
	"crypto/rand"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/trust"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/setting"
	"github.com/sextantdisk/sextant/metadata/state"
)

// term counts this process's times of leading; 0 is none.
type term uint64

// soft is what only the leader knows, and loses with its lead: who was heard
// when, which leases are alive, what is being placed. All times are of one
// monotonic clock and never leave this process.
type soft struct {
	clock    clock.Clock
	down     time.Duration // unless a setting says otherwise
	leaseFor time.Duration
	settings func() setting.Values
	placing  placing
	notices  notices
	backups  *backups
	keyless  keyless
	fences   fences
	gateways gatewayReports
	clocks   clocks
	schedule schedule

	mu struct {
		sync.Mutex
		term        term      // of leading, to which all below belongs
		since       time.Time // when it began to listen
		nodes       map[block.NodeID]heard
		held        held
		leases      map[block.VolumeID]lease
		signs       sign                                 // of life of all leases; never goes back
		awaited     map[block.VolumeID]chan struct{}     // closed and taken out when there is news of the owner
		moments     map[block.VolumeID]uint64            // tokens of moments that somebody waits for
		orphans     map[block.VolumeID]map[string]orphan // see orphans.go
		writers     map[block.VolumeID]activity          // see writers.go
		slow        map[block.NodeID]bool                // with slow disks, as the steward has found
		unreachable map[block.NodeID]bool                // as slow
		revoked     map[block.NodeID]time.Time           // when somebody has last called with a revoked certificate of it
	}
}

// heard is a node's last sign of life.
type heard struct {
	at    time.Time
	boot  block.Boot
	usage metadata.Heartbeat // zero after a registration only
	// length is the greatest that this start has told.
	length block.LogLength
	left   bool // it has said goodbye
	// wentBack: a gateway has found that its disk is an older one (D6).
	wentBack bool
	toldUses bool // all that it has of volumes; see held
}

func newSoft(c clock.Clock, t Timing, settings func() setting.Values) *soft {
	s := &soft{clock: c, down: t.DownAfter, leaseFor: t.LeaseFor, settings: settings, notices: notices{clock: c}, backups: newBackups(c), keyless: keyless{clock: c}, gateways: gatewayReports{clock: c}}
	s.clocks.clock, s.schedule.started, s.schedule.random = c, c.Elapsed(), rand.Reader
	s.reset(0)
	return s
}

// downAfter is how long a node may be silent before it counts as down.
func (s *soft) downAfter() time.Duration {
	if _, given := s.settings().Given(setting.DownAfter); given {
		return s.settings().Time(setting.DownAfter)
	}
	return s.down
}

// reset forgets everything: a new term of leading begins.
func (s *soft) reset(t term) {
	s.gateways.reset()
	s.clocks.reset()
	s.schedule.reset()
	s.placing.reset() // not under the lock, which a choice of nodes takes while it has that of placing
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.term, s.mu.since = t, s.clock.Now()
	s.mu.nodes, s.mu.held = make(map[block.NodeID]heard), newHeld()
	s.mu.leases = make(map[block.VolumeID]lease)
	for _, news := range s.mu.awaited {
		close(news) // who waits has to look again
	}
	s.mu.awaited = make(map[block.VolumeID]chan struct{})
	s.mu.slow, s.mu.unreachable, s.mu.revoked = nil, nil, make(map[block.NodeID]time.Time)
	s.mu.moments = make(map[block.VolumeID]uint64)
	s.mu.orphans = make(map[block.VolumeID]map[string]orphan)
	s.mu.writers = make(map[block.VolumeID]activity)
	s.fences.reset()
	s.notices.reset()
}

// hear notes a sign of life. The state knows the node, so the table is as
// bounded as the state's. It gives what was heard of this start.
func (s *soft) hear(id block.NodeID, boot block.Boot, usage metadata.Heartbeat) heard {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := heard{at: s.clock.Now(), boot: boot, usage: usage, length: usage.Length}
	if before := s.mu.nodes[id]; before.boot == boot {
		h.length, h.left, h.wentBack = max(h.length, before.length), before.left, before.wentBack
	}
	h.toldUses, h.usage.Uses = s.mu.held.hear(id, boot, &usage), nil
	s.mu.nodes[id] = h
	return h
}

// wentBack notes the starts of daemons whose disks have gone back. They are ordered to
// end, and their next starts are told to doubt their copies (D6). What is said of
// another start comes late; a daemon that this leader has not heard yet is named again.
func (s *soft) wentBack(all []metadata.NodeStart) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range all {
		if h, known := s.mu.nodes[n.Node]; known && h.boot == n.Boot {
			h.wentBack = true
			s.mu.nodes[n.Node] = h
		}
	}
}

// leave notes a node's goodbye: its next start need not wait (D4).
func (s *soft) leave(last metadata.Heartbeat) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.mu.nodes[last.Node]
	if h.boot != last.Boot { // this leader has not heard of it
		h = heard{at: s.clock.Now(), boot: last.Boot}
		s.mu.held.forget(last.Node)
	}
	h.left, h.length = true, max(h.length, last.Length)
	s.mu.nodes[last.Node] = h
}

// recall adds to what is agreed of a node what this leader has heard, and tells for
// how long it has been silent.
func (s *soft) recall(id block.NodeID, past *state.Past) (silent time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h, known := s.mu.nodes[id]
	if !known || h.boot != past.Boot {
		return 0
	}
	silent = s.clock.Now().Sub(h.at)
	past.Length, past.Lives, past.WentBack = max(past.Length, h.length), !h.left && silent < s.downAfter(), h.wentBack
	return silent
}

// noteSlow notes which nodes have slow disks.
func (s *soft) noteSlow(slow map[block.NodeID]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.slow = slow
}

// noteRevoked notes who was refused because his certificate was revoked. There are as many of them as the CA has
// made.
func (s *soft) noteRevoked(who trust.Name) {
	if who.Role != trust.Segment {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.revoked[block.NodeID(who.ID)] = s.clock.Now()
}

// lengths are those that nodes have told this leader.
func (s *soft) lengths() []state.NodeLength {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]state.NodeLength, 0, len(s.mu.nodes))
	for id, h := range s.mu.nodes {
		all = append(all, state.NodeLength{Node: id, Boot: h.boot, Length: h.length})
	}
	return all
}

func (s *soft) forgetNode(id block.NodeID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.nodes, id)
	delete(s.mu.revoked, id)
	s.mu.held.forget(id)
	s.notices.takeScrub(id)
}

// young tells whether the lead is so fresh that a node which lives may not
// have been heard yet.
func (s *soft) young() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.youngLocked(s.clock.Now())
}

func (s *soft) youngLocked(now time.Time) bool { return now.Sub(s.mu.since) < s.downAfter() }

// fill puts into nodes what was heard of them. If trusting, a node that a
// young lead has not heard yet counts as up.
func (s *soft) fill(nodes []metadata.Node, trusting bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.clock.Now()
	for i := range nodes {
		n := &nodes[i]
		h, known := s.mu.nodes[n.ID]
		n.Revoked = s.mu.revoked[n.ID].After(h.at)
		if !known {
			n.Silent = now.Sub(s.mu.since)
			n.Up = trusting && s.youngLocked(now)
			continue
		}
		n.Heard, n.Silent = true, now.Sub(h.at)
		n.Up = n.Silent < s.downAfter() && h.boot == n.Boot
		n.Used, n.Live, n.Log = h.usage.Used, h.usage.Live, h.usage.Log
		if h.usage.Capacity > 0 {
			n.Capacity = h.usage.Capacity
		}
		n.Damaged, n.Health, n.Slow, n.Certificate = h.usage.Damages, h.usage.Health, s.mu.slow[n.ID], h.usage.Certificate
		n.Level, n.Unreachable = h.usage.Level, n.Up && s.mu.unreachable[n.ID]
	}
}

// damage is what nodes reported as damaged, up to limit entries: segments with
// damaged blocks, that have lost a part of their log, or whose disk failed.
func (s *soft) damage(nodes []metadata.Node, limit int) []metadata.Damage {
	var all []metadata.Damage
	for _, n := range nodes {
		reports, _ := s.copies(n.ID)
		for _, r := range reports {
			hurt := r.Damaged > 0 || r.State == metadata.ReportDamaged || r.State == metadata.ReportDiskFailed
			if hurt && len(all) < limit {
				all = append(all, metadata.Damage{Node: n.ID, Segment: r})
			}
		}
	}
	return all
}
