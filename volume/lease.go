package volume

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/volume/quorum"
)

// leaseLoop renews the volume's lease periodically. Each renewal reports the volume's health to the
// metadata service. The reply reports changes, such as a larger size or a takeover by another
// gateway.
func (v *Volume) leaseLoop() {
	timer := v.cfg.Pool.cfg.Clock.NewTimer(0)
	defer timer.Stop()
	defer v.pauses.expect(0, 0)
	reachable := true
	for turn := 0; ; turn++ {
		select {
		case <-v.ctx.Done():
			return
		case <-timer.C():
		}
		began := v.now()
		v.pauses.expect(began, began+metadata.LeaseFor)
		err := v.renewLease()
		switch {
		case err == nil:
			reachable = true
			v.leaseWaiters.resume()
		case v.ctx.Err() != nil:
			return
		case errors.Is(err, block.Fenced):
			v.end(block.Wrap(block.Fenced, err, "volume %s", v.info.Name))
			return
		case errors.Is(err, block.NotFound):
			v.end(block.Errorf(block.Closed, "volume %s was deleted", v.info.Name))
			return
		case reachable:
			reachable = false
			v.log.Warn("cannot renew the volume's lease; reads continue while a read quorum of segments answers, "+
				"but reads of ranges that were never written wait", "err", err)
		}
		if err != nil {
			v.pingCopies(turn)
		}
		v.leaseWaiters.failTimedOut()
		now, next := v.now(), renewalAfter(began)
		v.pauses.expect(now, max(now, next))
		timer.Reset(next - now)
	}
}

// renewalAfter returns the time of the renewal that follows one started at began. All volumes of a
// gateway renew their leases at the same instant, so that one call can serve them all.
func renewalAfter(began pg.Time) pg.Time {
	return (began/metadata.RenewEvery + 1) * metadata.RenewEvery
}

func (v *Volume) renewLease() error {
	ctx, cancel := context.WithTimeout(v.ctx, metadata.LeaseFor)
	defer cancel()
	sent := v.now()
	report := metadata.LeaseReport{Volume: v.info.ID, Epoch: v.epoch, Gateway: v.cfg.Gateway,
		Changing: v.reconfigurer.inProgress(), Clients: v.clients.reportedNames(), Access: v.clients.accessInForce(), Served: v.clients.served()}
	report.Unattended = v.clients.unattended.Load() && len(report.Clients) == 0
	report.Unhealthy, report.WentBack = v.unhealthy()
	report.Lacking, report.Reached = v.incompleteGroups(), v.cfg.Pool.reachability()
	report.Traffic = v.counters.Traffic.takeReport(sent, v.info.ID)
	report.Counters = make(map[string]uint64)
	if v.cfg.Notes != nil {
		maps.Copy(report.Counters, v.cfg.Notes())
	}
	if v.currentOrigin().failing() {
		report.Counters[metadata.CounterOriginFails] = 1
	}
	if v.backup != nil {
		if late, behind, ok := v.backup.Late(); ok {
			report.Counters[metadata.CounterBackupLate], report.Counters[metadata.CounterBackupBehind] = uint64(late/time.Second), uint64(behind)
			if v.backup.Refused() {
				report.Counters[metadata.CounterBackupRefused] = 1
			}
			if token, point, at := v.backup.Taken(); token != 0 {
				report.Counters[metadata.CounterMomentToken] = uint64(token)
				report.Counters[metadata.CounterMoment], report.Counters[metadata.CounterMomentTime] = uint64(point), uint64(at.UnixNano())
			}
		}
	}
	v.encryptor.report(report.Counters)
	reply, err := v.cfg.Metadata.RenewLease(ctx, report)
	if err != nil {
		return err
	}
	v.confirmed.Store(int64(sent))
	v.groups.grow(reply.Size)
	v.limiter.set(reply.Limits)
	v.lowOnSpace.Store(reply.Crowded)
	v.clients.applyAccess(reply.Access)
	v.clients.receiveAttachments(reply.Access.Last(), reply.Roll)
	v.encryptor.updateKeys(reply.Keys)
	if reply.Wanted {
		signal(v.clients.wanted)
	}
	if v.backup != nil {
		v.backup.Want(!reply.Unsaved)
		if reply.Moment != 0 {
			v.backup.Take(reply.Moment)
		}
	}
	v.cfg.Pool.asked.Store(&reply.Ask)
	v.reconfigurer.enqueue(reply.Changing)
	v.reconfigurer.placeAgain(reply.Misplaced)
	return nil
}

// pingCopies pings the copies of one open group if the volume has clients. It is called when the
// lease cannot be renewed. The pinged daemons then tell the metadata service that this gateway
// still serves the volume (L13). Each call picks the next group, so that no particular daemons have
// to be reachable.
func (v *Volume) pingCopies(turn int) {
	if len(v.clients.connected()) == 0 {
		return
	}
	var open []*group
	v.groups.each(func(g *group) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.mu.machine.Phase() == pg.Open {
			open = append(open, g)
		}
	})
	if len(open) == 0 {
		return
	}
	g := open[turn%len(open)]
	var b outbox
	for m, l := range g.membership.Load().links {
		if l != nil {
			g.stepFromLink(&b, l, pg.Input{Kind: pg.Ping, Member: quorum.Member(m)})
		}
	}
	b.run()
}
