package segmentd

import (
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/segmentd/contact"
	"github.com/sextantdisk/sextant/segmentd/pull"
	"github.com/sextantdisk/sextant/wire"
)

// Gossip (R20): each segment now and then asks one peer, another one each time,
// where it stands; what it lacks it pulls, with or without a gateway. A round
// costs a daemon one connection to each peer daemon, and 68 bytes a segment.
//
// After a start all peers are asked, each second, until the segment is known to have what
// they have. Before that it cannot count as complete.
const (
	gossipFirst = time.Second // after the start
	gossipEvery = 10 * time.Second
	// compareEvery and compareRounds are for segments that are not compared yet.
	compareEvery  = time.Second
	compareRounds = 60
	// gossipDoors is how many daemons are asked at a time.
	gossipDoors = 16
	// gossipLookups bounds how often the metadata service is asked for peers
	// in one round, compareLookups while segments are to be compared.
	gossipLookups  = 64
	compareLookups = 512
)

// gossiper owns what gossip remembers; its goroutine is run's. While daemons are
// asked known does not change.
type gossiper struct {
	s     *Server
	round int
	known map[block.SegmentID]*acquainted
}

// door is a daemon that peers are behind.
type door struct {
	node    block.NodeID
	disk    block.DiskID
	address string
}

// question is about one segment and one peer of it.
type question struct {
	h     *hosted
	peer  contact.Peer
	stand *wire.Stand // the answer, or nil
}

// gossip runs a round again and again until the daemon ends.
func (g *gossiper) gossip() {
	timer := g.s.clock.NewTimer(gossipFirst)
	defer timer.Stop()
	for {
		select {
		case <-g.s.ctx.Done():
			return
		case <-timer.C():
		}
		if g.run(); g.s.segments.comparing() > 0 && g.round < compareRounds {
			timer.Reset(compareEvery)
		} else {
			timer.Reset(gossipEvery)
		}
	}
}

// run is one round.
func (g *gossiper) run() {
	if g.s.Failed() != nil {
		return
	}
	g.round++
	doors := map[door][]question{}
	here := map[block.SegmentID]bool{}
	lookups := gossipLookups
	if g.round < compareRounds {
		lookups = compareLookups
	}
	all := g.s.segments.all()
	for _, h := range all {
		here[h.log.ID()] = true
	}
	g.acquaint(g.due(all), lookups)
	for _, h := range all {
		if h.catching.Load() {
			continue
		}
		for _, peer := range g.peers(h) {
			d := door{peer.Node, peer.Disk, peer.Address}
			doors[d] = append(doors[d], question{h: h, peer: peer})
		}
	}
	for id := range g.known {
		if !here[id] {
			delete(g.known, id)
		}
	}
	g.askAll(doors, g.ask)
	g.lookAll(doors)
}

// askAll asks all doors, some of them side by side: one that hangs holds up no other.
func (g *gossiper) askAll(doors map[door][]question, ask func(door, []question) error) {
	var asking errgroup.Group
	asking.SetLimit(gossipDoors)
	for d, all := range doors {
		asking.Go(func() error {
			for len(all) > 0 && g.s.ctx.Err() == nil {
				n := min(len(all), wire.MaxStandings)
				if err := ask(d, all[:n]); err != nil {
					g.s.log.Debug("a peer does not say where it stands", "peer", d.node, "err", err)
					break
				}
				all = all[n:]
			}
			return nil
		})
	}
	_ = asking.Wait() // each has logged its own
}

// peers returns the peers that a segment asks in this round: all, or one if it was
// compared.
func (g *gossiper) peers(h *hosted) []contact.Peer {
	a := g.known[h.log.ID()]
	if a == nil || len(a.peers) == 0 {
		return nil
	}
	if !h.compared.Load() {
		return a.peers
	}
	return a.peers[g.round%len(a.peers):][:1]
}

// ask asks a daemon where some of its segments stand.
func (g *gossiper) ask(d door, all []question) error {
	p, err := g.s.dialPeer(contact.Peer{Node: d.node, Disk: d.disk, Address: d.address}, wire.Identity{})
	if err != nil {
		return err
	}
	defer p.Close()
	var places []wire.Place
	for _, q := range all {
		ref := q.h.ref()
		places = append(places, wire.Place{Volume: ref.Volume, PG: ref.PG, Segment: q.peer.Segment})
	}
	stands, err := p.Standing(places...)
	if err != nil {
		return err
	}
	for i := range all {
		all[i].stand = &stands[i]
	}
	return nil
}

// lookAll has each segment look at the one of its peers that has the most.
func (g *gossiper) lookAll(doors map[door][]question) {
	best := map[*hosted]question{}
	answers := map[*hosted]int{}
	for _, all := range doors {
		for _, q := range all {
			if q.stand == nil {
				// The peer may have restarted, too, and registered a new address since.
				g.known[q.h.log.ID()].stale = !q.h.compared.Load()
				continue
			}
			answers[q.h]++
			if b, ok := best[q.h]; !ok || more(q.stand, b.stand) {
				best[q.h] = q
			}
		}
	}
	var looking errgroup.Group
	looking.SetLimit(gossipDoors)
	for h, q := range best {
		looking.Go(func() error {
			g.look(q, q.stand)
			if !usable(q.stand) && answers[h] == len(g.known[h.log.ID()].peers) {
				h.compared.Store(true) // no peer has anything that counts
			}
			return nil
		})
	}
	_ = looking.Wait() // each has logged its own
}

// usable reports whether a peer is there, and whole.
func usable(s *wire.Stand) bool { return s.Here && !s.Damaged && !s.Hydrating }

// more reports whether there is more to learn from a than from b.
func more(a, b *wire.Stand) bool {
	switch {
	case a.Epoch != b.Epoch:
		return a.Epoch > b.Epoch
	case usable(a) != usable(b):
		return usable(a)
	}
	return a.SCL > b.SCL
}

// look has the segment's watch compare, and does what it says.
func (g *gossiper) look(q question, stand *wire.Stand) {
	st := q.h.log.State()
	own := pull.Told{Epoch: q.h.ident().Epoch, SCL: st.SCL, Hydrating: st.Hydrating}
	peer := pull.Told{Epoch: stand.Epoch, SCL: stand.SCL, Floor: stand.Readable, Usable: usable(stand)}
	v := g.known[q.h.log.ID()].watch.Look(own, peer)
	q.h.lacks.Store(v.UpTo != 0)
	if v.Even {
		q.h.compared.Store(true)
	}
	if v.Learn {
		volume := q.h.ref().Volume
		if err := g.s.reassurer.one(q.h, volume); err != nil && !errors.Is(err, block.NotFound) {
			g.s.log.Info("cannot learn the newest epoch of a volume yet", "segment", q.h.log.ID(), "volume", volume, "err", err)
		}
	}
	if err := q.h.settled(own.Epoch, wire.Progress{Floor: v.Floor}); err != nil {
		g.s.log.Warn("a segment cannot settle what its peer has settled", "segment", q.h.log.ID(), "peer", q.peer.Node, "floor", v.Floor, "err", err)
	}
	if v.UpTo != 0 {
		g.s.exchange.pull(q.h, v.UpTo, nil, nil)
	}
}
