package segmentd

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/wire"
)

// These tests overflow the daemon's capped lists, and the files that store them.

// If the disk has no room for the list of suspect files, a restart still reports the damage.
func TestS4UnsavedDamageIsReportedAfterARestart(t *testing.T) {
	t.Parallel()
	for _, savedBefore := range []bool{false, true} {
		recs := numbered(2, 4)
		d := holding(t, shortLists, recs)
		d.pass("the writes are proved durable", time.Second, func() bool { return d.LogStats().Batches > len(recs)+1 })
		if savedBefore {
			testutil.Must(t, (&scrubRecord{ScrubState: ScrubState{Format: scrubFormat}}).write(d.disk, "/data"))
		}
		d.faults.Add(faultfs.Rule{Ops: faultfs.Write, Pattern: scrubFile + "*", Err: syscall.ENOSPC})
		d.rotAll(recs)
		if err := d.segments.all()[0].log.Verify(1); block.KindOf(err) != block.Corrupt {
			t.Fatal(err)
		}
		testutil.Must(t, d.Close())
		d = d.restarted(unchanged)
		if d.undamaged() {
			t.Fatal("no damage is reported after the restart")
		}
		_, peer := peerWith(t, recs...)
		d.reg.set(func() { d.reg.peers = append(d.reg.peers, peer) })
		d.pass("no damage is reported", time.Second, d.undamaged)
		d.holds(recs)
		testutil.Must(t, d.Close())
		if !d.restarted(unchanged).undamaged() {
			t.Error("the repaired disk counts as damaged after another restart")
		}
	}
}

func TestS4EveryFileOfALargeDiskCanBeSuspect(t *testing.T) {
	t.Parallel()
	recs := numbered(1, 4)
	d := holding(t, shortLists, recs)
	testutil.Must(t, d.Close())
	d.rotAll(recs)
	rec := scrubRecord{ScrubState: ScrubState{Format: scrubFormat, Passes: 7}}
	for f := range uint32(30_000) {
		rec.Suspects = append(rec.Suspects, f+1)
	}
	d = d.restarted(func(disk *memfs.FS) { testutil.Must(t, rec.write(disk, "/data")) })
	if d.undamaged() || d.Scrub().Passes != 7 {
		t.Errorf("%d damaged locations, scrub %+v", d.Report().Unmended, d.Scrub())
	}
}

func TestCreationBeyondTheLimitIsRetried(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.dial()
	d.segments.creating.Add(maxCreations)
	c.send(join(1))
	c.refused(block.Unavailable)
	d.segments.creating.Add(-1)
	c.send(join(1))
	c.ack()
}

// The metadata service knows the last start that it admitted, which is the first in the list, or one of
// the latest if its reply was lost.
func TestD2FullListKeepsTheAdmittedStart(t *testing.T) {
	t.Parallel()
	var id Identity
	for i := range 2 * maxFormerStarts {
		id.Former = append(id.Former, StartID{1, byte(i)})
	}
	all := slices.Clone(id.Former)
	id.beginStart()
	if len(id.Former) != maxFormerStarts || id.Former[0] != all[0] || id.Former[maxFormerStarts-1] != all[len(all)-1] {
		t.Errorf("the list is %x", id.Former)
	}
}

func TestR20GatewayOvertakesQueuedPulls(t *testing.T) {
	t.Parallel()
	donor, c := copyOn(t, memfs.New(0), 10), copyOn(t, memfs.New(0), 4)
	donor.write(1, 20)
	top, x := lsn(1, 20), &c.Server.peerTraffic
	h, _ := c.Server.segments.find(c.id)
	x.gossipTurn <- struct{}{} // another segment's pull is ahead in the queue
	x.queuePull(h, top)
	c.send((&wire.Ping{Identity: c.ident()}).Append(nil, 1))
	if a := c.ack(); a.CatchingUp || !h.awaitsPull() {
		t.Fatalf("while queued, the gateway sees %+v, and awaitsPull is %v", a, h.awaitsPull())
	}
	if a := c.pulledFrom(top, donor); a.SCL != top || h.awaitsPull() {
		t.Fatalf("SCL %v, awaitsPull %v", a.SCL, h.awaitsPull())
	}
	<-x.gossipTurn
	eventually(t, "the obsolete pull ends", func() bool { return h.queuedUpTo.Load() == 0 && len(x.pullSlots) == 0 })
	sameDigests(t, top, c, donor)
}

func TestR20PullsBeyondTheLimitWait(t *testing.T) {
	t.Parallel()
	donor, d := copyOn(t, memfs.New(0), 100), copyOn(t, memfs.New(0), 99).daemon
	donor.write(1, 20)
	top, x := lsn(1, 20), &d.Server.peerTraffic
	d.reg.set(func() { d.reg.peers, d.reg.noGossip = peersOf(donor), true })
	for range maxCatchUps {
		x.pullSlots <- struct{}{}
	}
	var waiting []*replica
	for i := range byte(maxCatchUps + 2) {
		h, _ := d.Server.segments.find(joined(t, d, 20+i).id)
		x.queuePull(h, top)
		if i%2 == 0 {
			x.pull(h, top, &peersOf(donor)[0], func() {})
		}
		waiting = append(waiting, h)
	}
	if slices.ContainsFunc(waiting, func(h *replica) bool { return h.log.SCL() != 0 || !h.awaitsPull() }) {
		t.Fatal("a pull has run without a slot, or was dropped")
	}
	<-x.pullSlots
	for _, h := range waiting {
		eventually(t, "the segment catches up", func() bool { return h.log.SCL() == top })
	}
}
