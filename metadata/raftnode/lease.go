package raftnode

import (
	"context"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/takeover"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/steward"
)

// lease is a gateway's hold on a volume. It is a courtesy to the holder (no
// other gateway opens the volume by accident), not what keeps data safe:
// that is the epoch (R2, R3) and the read lease at the segments (R14).
//
// Not taken: probing the holder's address, for the leader may reach a gateway that its clients cannot.
type lease struct {
	gateway   metadata.GatewayID
	epoch     block.VolumeEpoch
	renewed   time.Time
	sign      sign // of the last renewal
	unhealthy []metadata.SegmentHealth
	counters  map[string]uint64
	traffic   *metadata.Traffic // as it was told last
	clients   []string          // as in metadata.LeaseReport
	served    []metadata.Served
	// unattended: the volume is open for no client. Any may have it.
	unattended bool
	// lacking are the groups with copies that are not complete, and more if there are others;
	// nil: it does not tell.
	lacking map[block.PGIndex]metadata.Lack
	more    bool
	// access is what all its clients go by; nil: a gateway of before knows of no lists.
	access *metadata.AccessNumber
	// level is the one that the gateway knows. Renewals carry it from level 7 on.
	level uint32
	// displaced is passed on from each lease of the volume to the next.
	displaced takeover.History
}

// asker is who wants a volume.
type asker struct {
	gateway metadata.GatewayID
	client  string           // that has named itself, or empty
	caller  *metadata.Served // that client's identity; nil if the gateway does not send it
}

// servesOnly reports whether a gateway serves nobody, or nobody but a client that now asks elsewhere: it
// cannot reach that gateway any more, so the volume may follow it (A7).
func (l *lease) servesOnly(client string) bool {
	return l.unattended || client != "" && !slices.ContainsFunc(l.clients, func(c string) bool { return !follows(client, c) })
}

// sign numbers the openings and renewals that this process has seen, from 1.
type sign uint64

// unused reports whether the gateway that has a volume served no client when it renewed its
// lease last. A keeper never does, which a new leader knows, too.
func (s *soft) unused(v metadata.Volume) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	l, known := s.mu.leases[v.ID]
	return v.Keeper || known && l.epoch == v.Epoch && len(l.clients) == 0
}

// grant notes that a volume was opened, or that its lease was renewed, if
// the lead is still the one under which that was decided.
func (s *soft) grant(t term, id block.VolumeID, l lease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old, known := s.mu.leases[id]; s.mu.term != t || known && old.epoch > l.epoch {
		return
	}
	if l.traffic == nil && s.mu.leases[id].epoch == l.epoch {
		l.traffic = s.mu.leases[id].traffic
	}
	l.succeed(s.mu.leases[id], s.clock.Now(), s.leaseFor)
	s.mu.signs++
	l.renewed, l.sign = s.clock.Now(), s.mu.signs
	s.mu.leases[id] = l
	s.returnedLocked(id, l.clients)
	s.tellLocked(id)
}

// wants reports whether somebody waits for a volume.
func (s *soft) wants(id block.VolumeID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.awaited[id] != nil
}

// tellLocked has those look again who wait for news of a volume.
func (s *soft) tellLocked(id block.VolumeID) {
	if news := s.mu.awaited[id]; news != nil {
		delete(s.mu.awaited, id)
		close(news)
	}
}

// release forgets the lease of an epoch that said goodbye, or of a volume
// that was deleted (at whatever epoch it is).
func (s *soft) release(id block.VolumeID, epoch block.VolumeEpoch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.leases[id].epoch <= epoch {
		delete(s.mu.leases, id)
		s.tellLocked(id)
	}
}

// signs counts the signs of life of all leases so far: what is granted later
// has a higher number.
func (s *soft) signs() sign {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.signs
}

// held says whether a volume is, or may be, held by another gateway than
// that of who, who asked when there were that many signs of life. It is free with
// nil and no wait; it is held with an error of kind Held: its owner has been
// heard since. If wait is not zero, only time can tell: the lease is alive, but
// its owner may be dead; or that serves nobody, and gives the volume up now, unless a
// client comes (A7); or this lead is younger than a lease, and the owner, if
// it lives, has not yet renewed here. Then news is closed when it does,
// or says goodbye.
func (s *soft) held(v metadata.Volume, who asker, asked sign, patient bool) (wait time.Duration, news <-chan struct{}, err error) {
	if v.State == metadata.Closed || v.Gateway == who.gateway || v.Keeper { // who waits never waits for a keeper (H2)
		return 0, nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	since := s.mu.since
	if l, known := s.mu.leases[v.ID]; known && l.epoch == v.Epoch {
		if l.sign > asked && l.servesOnly(who.client) {
			err := l.yieldTo(who, v, s.clock.Now())
			s.mu.leases[v.ID] = l
			return 0, nil, err
		}
		if l.sign > asked && (len(l.clients) > 0 || !patient) {
			return 0, nil, block.Errorf(block.Held, "volume %s is held by gateway %s (%s), which is alive: it has just renewed its lease. Connect to that one, or stop it: its lease ends %v after the last renewal. A gateway that runs with --force takes the volume over%s",
				v.Name, v.Gateway, v.Description, s.leaseFor, l.namesake(who.client))
		}
		since = l.renewed
	}
	wait = s.leaseFor - s.clock.Now().Sub(since)
	if wait <= 0 {
		return 0, nil, nil
	}
	if s.mu.awaited[v.ID] == nil {
		s.mu.awaited[v.ID] = make(chan struct{})
	}
	return wait, s.mu.awaited[v.ID], nil
}

// free waits until it is clear whether another gateway than asker, who asked
// when there were that many signs of life, holds the volume that look gives: a
// living owner is heard within a renewal's time, a dead one's lease runs out. One that serves nobody
// has half as long again to give the volume up to another gateway: less than an attempt of a call lasts.
// Error kinds: Held; those of look.
func (s *soft) free(ctx context.Context, who asker, asked sign, look func() (metadata.Volume, error)) (metadata.Volume, error) {
	for began := s.clock.Now(); ; {
		v, err := look()
		if err != nil {
			return v, err
		}
		wait, news, err := s.held(v, who, asked, who.gateway != "" && s.clock.Now().Sub(began) < s.leaseFor*3/2)
		if wait == 0 || err != nil {
			return v, err
		}
		t := s.clock.NewTimer(wait)
		select {
		case <-t.C():
		case <-news:
			t.Stop()
		case <-ctx.Done():
			t.Stop()
			return v, ctx.Err()
		}
	}
}

// describeLease puts into v what is known of its lease.
func (s *soft) describeLease(v *metadata.Volume) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l, known := s.mu.leases[v.ID]
	known = known && l.epoch == v.Epoch
	w := s.writerLocked(v)
	v.AccessWaits = steward.RevocationPending(v, w)
	if !known || v.State == metadata.Closed {
		return
	}
	v.LeaseAge = s.clock.Now().Sub(l.renewed)
	v.Leased = v.LeaseAge < s.leaseFor
	if v.Leased && l.access != nil && !w.Confirmed {
		v.AccessWaits = true // its gateway would still refuse a client that was just added
	}
}

// reported is a volume with what its gateway told last, if it still holds it. Nobody may change that.
func (s *soft) reported(v metadata.Volume) (vs metadata.VolumeStatus) {
	vs.Volume = v
	s.mu.Lock()
	defer s.mu.Unlock()
	l, known := s.mu.leases[v.ID]
	if !known || l.epoch != v.Epoch {
		return vs
	}
	vs.Unhealthy, vs.Counters, vs.Traffic, vs.Former = l.unhealthy, l.counters, l.traffic, l.access == nil
	return vs
}

// pulls are what nodes say of their copies that take from peers. Each node is asked for once.
type pulls map[block.NodeID]map[block.SegmentID]*metadata.SegmentReport

func (p pulls) of(s *soft, id block.NodeID) map[block.SegmentID]*metadata.SegmentReport {
	if p[id] == nil {
		p[id] = make(map[block.SegmentID]*metadata.SegmentReport)
		reports, _ := s.copies(id)
		for i := range reports {
			if r := &reports[i]; r.Rate > 0 {
				p[id][r.Segment] = r
			}
		}
	}
	return p[id]
}

// estimated are copies with how long they take until they are complete, as far as their nodes tell.
func (p pulls) estimated(s *soft, unhealthy []metadata.SegmentHealth) []metadata.SegmentHealth {
	all := slices.Clone(unhealthy)
	for i := range all {
		if r := p.of(s, all[i].Node)[all[i].Segment]; r != nil {
			all[i].ETA = r.ETA(all[i].Lag)
		}
	}
	return all
}

// told are volumes with what their gateways have told of their copies.
func (s *soft) told(volumes []metadata.Volume) []steward.Volume {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]steward.Volume, 0, len(volumes))
	for _, v := range volumes {
		l, known := s.mu.leases[v.ID]
		t := steward.Volume{Volume: v}
		if known && l.epoch == v.Epoch && v.Leased && v.State == metadata.Open && l.lacking != nil {
			t.Told, t.Lacking, t.More = true, l.lacking, l.more
		}
		w := s.writerLocked(&v)
		t.Idle = !t.Told && steward.MayRepair(&v, w)
		all = append(all, t)
	}
	return all
}

// lackingOf is what a gateway tells of its copies, by group.
func lackingOf(told *metadata.Lacking) (groups map[block.PGIndex]metadata.Lack, more bool) {
	if told == nil {
		return nil, false
	}
	groups = make(map[block.PGIndex]metadata.Lack, len(told.Groups))
	for _, g := range told.Groups {
		groups[g.PG] = g.Lack
	}
	return groups, told.More
}
