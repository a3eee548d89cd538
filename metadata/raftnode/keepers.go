package raftnode

import (
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/placement"
	"github.com/sextantdisk/sextant/metadata/steward"
)

const (
	// keeperWithin is how long a keeper may take to open its volume before another one is sent.
	keeperWithin = 30 * time.Second
	// clientWithin is how long a change that a person has begun waits for a client's gateway.
	clientWithin = 30 * time.Second
	// keepersMost is how many keepers may die over a volume before it is left alone (H4).
	keepersMost = 2
	// keptPause is how long a volume rests whose keeper has ended though there was more to do: nobody
	// can take its copies now. Each time that is twice as long, up to keptPauseMost.
	keptPause     = 5 * time.Second
	keptPauseMost = 10 * time.Minute
)

// keeping is a volume that a segment daemon was told to keep. The leader remembers it.
type keeping struct {
	node block.NodeID
	boot block.Boot
	at   time.Duration
	died []metadata.NodeStart // before they were done
	// began: a keeper has opened it since at. In vain counts those that had more to do when they
	// ended, and rests is until when no other one is sent.
	began  bool
	inVain int
	rests  time.Duration
}

// keepers has segment daemons carry on the changes of volumes that nobody uses.
type keepers struct {
	idle    []block.VolumeID                 // that need a keeper now
	waiting map[block.VolumeID]time.Duration // since when others do
	sent    map[block.VolumeID]keeping
	nodes   []prospect // as of the last look
}

// prospect is what decides whether copies can leave a node, or come to it.
type prospect struct {
	id, successor               block.NodeID
	state                       metadata.NodeState
	up, full, givenUp, anywhere bool
	maintained                  bool
}

// wake ends all rests if nodes have come, gone or changed: what was in vain may be possible now, or urgent.
func (k *keepers) wake(nodes []metadata.Node) {
	now := make([]prospect, len(nodes))
	for i := range nodes {
		n := &nodes[i]
		now[i] = prospect{n.ID, n.Successor, n.State, n.Up, placement.Full(*n), n.GivenUp, n.Anywhere, n.Maintenance > 0}
	}
	if slices.Equal(now, k.nodes) {
		return
	}
	k.nodes = now
	for id, s := range k.sent {
		s.inVain, s.rests = 0, 0
		k.sent[id] = s
	}
}

// forget notes that a gateway has opened a volume. So daemons that ended over it did so for other reasons (H4).
func (k *keepers) forget(id block.VolumeID) {
	if s, sent := k.sent[id]; sent {
		s.died = nil
		k.sent[id] = s
	}
}

// look notes which volumes need a keeper, and which daemons have died over one.
func (k *keepers) look(p steward.Plan, nodes []metadata.Node, now time.Duration) {
	k.wake(nodes)
	waiting := make(map[block.VolumeID]time.Duration)
	k.idle = p.Idle
	for _, id := range p.Waiting {
		since, known := k.waiting[id]
		if !known {
			since = now
		}
		if waiting[id] = since; now-since >= clientWithin {
			k.idle = append(k.idle, id)
		}
	}
	k.waiting = waiting
	for i := range p.Begin { // so its keeper has something to do
		if s, sent := k.sent[p.Begin[i].Volume.ID]; sent {
			s.inVain = 0
			k.sent[p.Begin[i].Volume.ID] = s
		}
	}
	up, needy := make(map[block.NodeID]block.Boot, len(nodes)), make(map[block.VolumeID]bool, len(k.idle))
	for i := range nodes {
		if nodes[i].Up {
			up[nodes[i].ID] = nodes[i].Boot
		}
	}
	for _, id := range k.idle {
		needy[id] = true
	}
	for id, s := range k.sent {
		// Who is heard again was only silent.
		s.died = slices.DeleteFunc(s.died, func(d metadata.NodeStart) bool { boot, is := up[d.Node]; return is && boot == d.Boot })
		k.sent[id] = s
		if boot, is := up[s.node]; s.node != "" && (!is || boot != s.boot) {
			k.sent[id] = keeping{died: append(s.died, metadata.NodeStart{Node: s.node, Boot: s.boot})}
		} else if s.node == "" && len(s.died) == 0 && !needy[id] {
			delete(k.sent, id) // nothing is left to do
		}
	}
}

// opened notes that a keeper has begun.
func (k *keepers) opened(id block.VolumeID) {
	if s, sent := k.sent[id]; sent {
		s.began = true
		k.sent[id] = s
	}
}

// ended notes that a daemon has done what it could for a volume.
func (s keeping) ended(now time.Duration) keeping {
	rests := min(keptPause<<min(s.inVain, 10), keptPauseMost)
	return keeping{died: s.died, inVain: s.inVain + 1, rests: now + rests}
}

// leave notes that a daemon has ended in good order: it did not die over its volume.
func (k *keepers) leave(node block.NodeID) {
	for id, s := range k.sent {
		if s.node == node {
			k.sent[id] = keeping{died: s.died}
		}
	}
}

// diedOver are the daemons that have died over a volume which needs a keeper and gets none any more.
func (k *keepers) diedOver(id block.VolumeID) []block.NodeID {
	s := k.sent[id]
	if len(s.died) < keepersMost || !slices.Contains(k.idle, id) {
		return nil
	}
	nodes := make([]block.NodeID, len(s.died))
	for i := range s.died {
		nodes[i] = s.died[i].Node
	}
	return nodes
}

// next gives a volume to a daemon that is free; zero: there is none for it.
func (k *keepers) next(node block.NodeID, boot block.Boot, now time.Duration) block.VolumeID {
	for id, s := range k.sent {
		switch {
		case s.node != node:
		case s.began:
			k.sent[id] = s.ended(now)
		case now-s.at < keeperWithin && slices.Contains(k.idle, id):
			return id // it has not heard of it
		default:
			s.node = ""
			k.sent[id] = s
		}
	}
	for _, id := range k.idle {
		s := k.sent[id]
		if len(s.died) >= keepersMost || now < s.rests || s.node != "" && now-s.at < keeperWithin {
			continue
		}
		if k.sent == nil {
			k.sent = make(map[block.VolumeID]keeping)
		}
		k.sent[id] = keeping{node: node, boot: boot, at: now, died: s.died, inVain: s.inVain}
		return id
	}
	return block.VolumeID{}
}
