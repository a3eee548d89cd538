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
