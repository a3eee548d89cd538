package segmentd

import (
	"bytes"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/wire"
)

// reading opens another connection, for reads.
func (d *daemon) reading() *caller {
	d.t.Helper()
	c, h := d.connect(), d.hello()
	h.Purpose = wire.ForReads
	c.send(h.Append(nil, 9))
	c.next()
	return c
}

// TestS3FailedDiskRefusesRequests checks the effects of one failed flush. Gateways and the metadata
// service are notified immediately. Every request whose reply would report an SCL is refused, with
// the node, directory and error. Reads still work.
func TestS3FailedDiskRefusesRequests(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c, idle, reads := d.opened(), d.dial(), d.reading()
	c.send(records(1, record(lsn(1, 2), lsn(1, 1), 5, data('a', 2))))
	c.ack()
	d.faults.Add(faultfs.Rule{Ops: faultfs.Sync, Times: 1, Err: syscall.EIO})
	c.send(records(1, record(lsn(1, 3), lsn(1, 2), 5, data('b', 2))))
	idle.ended()
	eventually(t, "the failure to be reported", func() bool {
		return d.reg.get(func() bool {
			n := len(d.reg.reports)
			return n > 0 && strings.Contains(d.reg.reports[n-1].Failed, "input/output error")
		})
	})
	for name, frame := range map[string][]byte{
		"join": join(1), "ping": ping(1, wire.Progress{}), "write": records(1, record(lsn(1, 3), lsn(1, 2), 5, data('b', 2))),
	} {
		again := d.dial()
		again.send(frame)
		why := again.refused(block.Unavailable).Message
		for _, part := range []string{"n1", "/data", "input/output error"} {
			if !strings.Contains(why, part) {
				t.Errorf("%s is refused with %q, without %q", name, why, part)
			}
		}
	}
	reads.send(read(1, lsn(1, 2), 5, 2))
	if _, p := reads.answer(); !bytes.Equal(p, data('a', 2)) {
		t.Error("a read on the failed disk gives something else")
	}
	if r := d.Report(); len(r.Segments) != 1 || r.Segments[0].State != "disk-failed" {
		t.Errorf("report %+v", r)
	}
	// Status says that the disk has failed, and what to do. The report must add only the cause.
	if why := d.Report().Failed; !strings.HasSuffix(why, "input/output error") || strings.Contains(why, "failed") || strings.Contains(why, "replace") {
		t.Errorf("the reported cause is %q", why)
	}
}

// TestS3HungFlushFailsTheDisk checks that a flush that never returns counts as a failure, not
// as slowness.
func TestS3HungFlushFailsTheDisk(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	release, calls := d.stall(), d.faults.Calls(faultfs.Sync)
	c.send(records(1, record(lsn(1, 2), lsn(1, 1), 5, data('a', 2))))
	d.flushing(calls)
	d.clock.Advance(logstore.DeadFlush - time.Second)
	again := d.dial()
	again.send(ping(1, wire.Progress{}))
	again.ack()
	eventually(t, "the disk to fail", func() bool { d.clock.Advance(watchEvery); return d.Failed() != nil })
	again.ended()
	release()
	if why := d.Failed().Error(); !strings.Contains(why, "flush has not returned") {
		t.Errorf("it failed because %s", why)
	}
}

// TestS3PausedProcessIsNoDiskFailure checks that a daemon that was paused for longer than the flush
// timeout checks the flush once more before it fails the disk.
func TestS3PausedProcessIsNoDiskFailure(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	release, calls := d.stall(), d.faults.Calls(faultfs.Sync)
	c.send(records(1, record(lsn(1, 2), lsn(1, 1), 5, data('a', 2))))
	d.flushing(calls)
	eventually(t, "no request for a second check", func() bool { return len(d.Server.disk.checkNow) == 0 })
	d.clock.Advance(2 * logstore.DeadFlush)
	if err := d.clock.AwaitDue(t.Context(), watchEvery); err != nil { // the first check has run
		t.Fatal(err)
	}
	if err := d.Failed(); err != nil {
		t.Fatalf("the disk was failed at the first check: %v", err)
	}
	release()
	c.ack()
	if err := d.Failed(); err != nil {
		t.Error(err)
	}
}

// TestS3UnreadableLogIsReported checks that a daemon with an unreadable disk keeps running. It
// registers, refuses requests, and reports the reason.
func TestS3UnreadableLogIsReported(t *testing.T) {
	t.Parallel()
	first := daemonOn(t, memfs.New(0))
	first.opened()
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	d := prepare(t, first.disk)
	d.faults.Add(faultfs.Rule{Ops: faultfs.Read, Pattern: "log-*", Err: syscall.EIO})
	d.start()
	c := d.dial()
	c.send(join(1))
	if why := c.refused(block.Unavailable).Message; !strings.Contains(why, "/data") || !strings.Contains(why, "input/output error") {
		t.Errorf("refused with %q", why)
	}
	c.send(read(1, lsn(1, 1), 5, 2))
	c.refused(block.Unavailable)
	if r := d.Report(); r.Folder != "/data" || !strings.Contains(r.Failed, "input/output error") || r.Capacity == 0 {
		t.Errorf("report %+v", r)
	}
	if d.Err() != nil || d.LogStats() != (logstore.Stats{}) {
		t.Errorf("ended with %v, log %+v", d.Err(), d.LogStats())
	}
}

// TestS3AcksReportAFullDisk checks that acks report a full disk from 90% of live data, and stop
// doing so once space is freed, without a restart. A full log still accepts a trim.
func TestS3AcksReportAFullDisk(t *testing.T) {
	t.Parallel()
	d := prepare(t, memfs.New(0))
	d.cfg.Clock, d.cfg.Store.Clock = clock.Real(), clock.Real()
	d.cfg.Capacity = 8 * block.MiB // a single file, so there is nothing to clean
	d.cfg.Store.Capacity, d.cfg.Store.FileSize = d.cfg.Capacity, d.cfg.Capacity
	d.start()
	c := d.opened()
	n := block.Seq(1)
	for full := false; !full; n++ {
		c.send(records(1, record(lsn(1, n+1), lsn(1, n), block.Index(n)*32, data('a', 32))))
		a := c.ack()
		if a.SCL != lsn(1, n+1) {
			t.Fatalf("record %d was not taken: %+v", n+1, a)
		}
		full = a.Full
		if d.Store().Space().Level == logstore.SpaceFull { // the file has room for only a few more
			eventually(t, "the daemon to notice", d.Server.disk.fullness.full.Load)
		}
	}
	if space := d.Store().Space(); space.Level != logstore.SpaceFull || d.Report().Space.Level != logstore.SpaceFull {
		t.Fatalf("after %d records: %+v", n, space)
	}
	c.send(records(1, wire.Record{Type: wire.RecordTrim, LSN: lsn(1, n+1), Prev: lsn(1, n), Block: 0, Count: block.Count(n) * 16}))
	if a := c.ack(); a.SCL != lsn(1, n+1) {
		t.Fatalf("the trim was not taken: %+v", a)
	}
	eventually(t, "room again", func() bool {
		c.send(ping(1, wire.Progress{Floor: lsn(1, n+1), Committed: lsn(1, n+1)}))
		return !c.ack().Full
	})
}

// TestS3LongShortageCountsAsFull checks that a log that refuses records counts as full only if the
// shortage lasts, and no space is freed.
func TestS3LongShortageCountsAsFull(t *testing.T) {
	t.Parallel()
	now := time.Unix(1000, 0)
	none := logstore.Space{Capacity: 64 * block.MiB, Level: logstore.SpaceWarn}
	some := none
	some.Free = none.Capacity / freeSpaceDivisor
	var r fullness
	says := func(step string, after time.Duration, space logstore.Space, want bool) {
		t.Helper()
		if r.update(now.Add(after), space); r.full.Load() != want {
			t.Errorf("%s: full is %v", step, r.full.Load())
		}
	}
	r.recordRefusal(now, block.Errorf(block.Unavailable, "something else"))
	says("another refusal", time.Hour, none, false)
	r.recordRefusal(now, block.Errorf(block.NoSpace, "no file"))
	says("at once", 0, none, false)
	r.recordRefusal(now.Add(shortageGrace/2), block.Errorf(block.NoSpace, "no file"))
	says("for long", shortageGrace, none, true)
	says("something is free", shortageGrace, some, false)
	says("and stays so", 2*shortageGrace, none, false)
	r.recordRefusal(now, block.Errorf(block.NoSpace, "no file"))
	large := logstore.Space{Capacity: block.TiB, Free: block.GiB}
	says("only the ends of files are free", shortageGrace, large, true)
	large.Room = true
	says("cleaning has freed a file, and rests", shortageGrace, large, false)
	some.Level = logstore.SpaceFull
	says("much is live", 2*shortageGrace, some, true)
}
