package segmentd

import (
	"bytes"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/invariant"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/wire"
)

// TestR1HelloForAnotherDaemonIsRefused checks that a HELLO for another cluster, disk or node is
// refused with the reason, and that the connection is closed (trap T27).
func TestR1HelloForAnotherDaemonIsRefused(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	for name, spoil := range map[string]func(*wire.Hello){
		"cluster": func(h *wire.Hello) { h.Cluster[9]++ },
		"disk":    func(h *wire.Hello) { h.Disk[9]++ },
		"node":    func(h *wire.Hello) { h.Node = "n2" },
	} {
		t.Run(name, func(t *testing.T) {
			c := d.connect()
			h := d.hello()
			spoil(&h)
			c.send(append(h.Append(nil, 1), join(1)...))
			if m := c.refused(block.Mismatch); !strings.Contains(m.Message, "n1") {
				t.Errorf("refusal %q does not identify the node", m.Message)
			}
			c.ended()
		})
	}
	if len(d.Store().Segments()) != 0 {
		t.Error("a message after a refused handshake was executed")
	}
}

// TestR1MessageForAnotherSegmentChangesNothing checks that each message's full identity is verified.
// A mismatch is refused, and the connection stays open.
func TestR1MessageForAnotherSegmentChangesNothing(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	other := ident(9)
	other.Volume[9]++
	w := wire.Write{Identity: other, Records: []wire.Record{opening(lsn(9, 1), lsn(1, 1))}}
	c.send(w.Append(nil, wire.TypeWrite, 1))
	c.refused(block.Mismatch)
	j := wire.Join{Identity: other}
	c.send(j.Append(nil, 1))
	c.refused(block.Mismatch)
	r := wire.Read{Identity: other, Count: 1}
	c.send(r.Append(nil, wire.TypeRead, 1))
	c.refused(block.Mismatch)

	unknown := ident(1)
	unknown.Segment[9]++
	unknown.Cluster[9]++
	j = wire.Join{Identity: unknown}
	c.send(j.Append(nil, 1))
	c.refused(block.Mismatch)
	unknown.Cluster = cluster
	for _, frame := range [][]byte{
		(&wire.Ping{Identity: unknown}).Append(nil, 1),
		(&wire.Read{Identity: unknown, Count: 1}).Append(nil, wire.TypeRead, 1),
		(&wire.Read{Identity: unknown, Count: 1}).Append(nil, wire.TypeMap, 1),
		(&wire.Write{Identity: unknown, Records: []wire.Record{opening(5, 4)}}).Append(nil, wire.TypeWrite, 1),
		(&wire.Fetch{Identity: unknown}).Append(nil, 1),
		(&wire.CatchUp{Identity: unknown}).Append(nil, 1),
		append((&wire.Mend{Identity: unknown, Count: 1, Sums: []block.Sum{0}}).Append(nil, 1), data(0, 1)...),
	} {
		c.send(frame)
		c.refused(block.NotFound)
	}
	c.send(ping(1, wire.Progress{Stamp: 5}))
	if a := c.ack(); a.SCL != lsn(1, 1) || a.Epoch != 1 || a.Stamp != 5 {
		t.Errorf("the segment is at %v of epoch %d", a.SCL, a.Epoch)
	}
	if len(d.Store().Segments()) != 1 {
		t.Error("a segment was made")
	}
}

// TestR2PromiseIsDurableBeforeItIsAnswered checks that while the flush is blocked, no reply that
// relies on the promise is sent, even on another connection. Once the reply has been sent, the
// promise survives a power failure.
func TestR2PromiseIsDurableBeforeItIsAnswered(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	other := d.dial()
	release := d.stall()
	flushes := d.faults.Calls(faultfs.Sync)
	c.send(join(2))
	d.flushing(flushes)
	other.send(ping(2, wire.Progress{}))
	c.expectNoReply()
	other.expectNoReply()

	before := d.afterCrash().dial()
	before.send(ping(1, wire.Progress{}))
	if a := before.ack(); a.Epoch != 1 {
		t.Fatalf("the promise of epoch %d was durable before its flush: the test proves nothing", a.Epoch)
	}

	release()
	if a := c.ack(); a.Epoch != 2 {
		t.Fatalf("joined in epoch %d", a.Epoch)
	}
	after := d.afterCrash().dial()
	after.send(ping(1, wire.Progress{}))
	if m := after.refused(block.Fenced); m.Epoch != 2 {
		t.Errorf("after a crash it has promised %d", m.Epoch)
	}
	if a := other.ack(); a.Epoch != 2 {
		t.Errorf("the other connection got epoch %d", a.Epoch)
	}
}

// TestR2WriteRaisesThePromise checks that a WRITE with a higher epoch raises the promise, which
// becomes durable with its records.
func TestR2WriteRaisesThePromise(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	c.send(records(3, opening(lsn(3, 1), lsn(1, 1))))
	if a := c.ack(); a.Epoch != 3 || a.SCL != lsn(3, 1) {
		t.Fatalf("acknowledged %v of epoch %d", a.SCL, a.Epoch)
	}
	for _, x := range []*daemon{d, d.afterCrash()} {
		c := x.dial()
		c.send(records(2, opening(lsn(2, 1), lsn(1, 1))))
		if m := c.refused(block.Fenced); m.Epoch != 3 {
			t.Errorf("promised %d", m.Epoch)
		}
	}
}

// TestR2ConfigIsKept checks that a higher membership epoch survives a crash.
func TestR2ConfigIsKept(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	id := ident(1)
	id.Member = 7
	c.send((&wire.Ping{Identity: id}).Append(nil, 1))
	if a := c.ack(); a.Member != 7 {
		t.Fatalf("membership epoch %d", a.Member)
	}
	c = d.afterCrash().dial()
	c.send(ping(1, wire.Progress{}))
	if m := c.refused(block.Stale); m.Member != 7 {
		t.Errorf("after a crash it knows membership epoch %d", m.Member)
	}
}

// TestR2FenceIsOrderedWithWrites checks that a fence follows all writes admitted before it, so that
// its reply covers them, and that later writes are refused (trap T4).
func TestR2FenceIsOrderedWithWrites(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	former, successor := d.opened(), d.dial()
	release := d.stall()
	flushes := d.faults.Calls(faultfs.Sync)
	former.send(records(1, record(lsn(1, 2), lsn(1, 1), 0, data('a', 1))))
	d.flushing(flushes)
	successor.send(join(2))
	h, _ := d.segments.find(mine)
	eventually(t, "the fence to be admitted", func() bool { return h.identity().Epoch == 2 })
	successor.expectNoReply()
	release()
	if a := successor.ack(); a.SCL != lsn(1, 2) || a.Epoch != 2 {
		t.Fatalf("the fence was answered with %v of epoch %d: an admitted write is missing", a.SCL, a.Epoch)
	}
	// Only the successor may count the writes admitted before the fence. The former writer gets a
	// Fenced refusal instead of an ack.
	if m := former.refused(block.Fenced); m.Epoch != 2 {
		t.Errorf("the fence overtook a write, and its writer got epoch %d", m.Epoch)
	}
	former.send(records(1, record(lsn(1, 3), lsn(1, 2), 0, data('b', 1))))
	if m := former.refused(block.Fenced); m.Epoch != 2 {
		t.Errorf("refused by epoch %d", m.Epoch)
	}
	successor.send(ping(2, wire.Progress{}))
	if a := successor.ack(); a.SCL != lsn(1, 2) {
		t.Errorf("after the fence the segment has %v", a.SCL)
	}
}

// TestR2EnqueueRequiresTheLock checks that no other message can be enqueued between a message's
// admission and its own enqueuing (trap T4). The window is too short for a test to hit, so
// enqueueLocked asserts that the lock is held, in builds that check invariants.
func TestR2EnqueueRequiresTheLock(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	d.opened()
	rep := d.Server.segments.all()[0]
	panics := func(locked bool) (did bool) {
		defer func() { did = recover() != nil }()
		if locked {
			rep.mu.Lock()
			defer rep.mu.Unlock()
		}
		_ = rep.enqueueLocked([]logstore.Op{{Segment: rep.log, Promise: 1}}).Wait()
		return false
	}
	if panics(true) || panics(false) != invariant.Enabled {
		t.Fatal("enqueueLocked does not check that the lock is held")
	}
}

// TestR2NothingSlipsBehindAFence has one gateway write as fast as it can while the next one fences
// it. The SCL in the reply to the fence must be final every time.
func TestR2NothingSlipsBehindAFence(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	last := d.opened()
	end := lsn(1, 1)
	for e := block.VolumeEpoch(1); e < 40; e++ {
		writer, next := last, d.dial()
		stop, stopped := make(chan struct{}), make(chan struct{})
		go func() { // abandons its writes in flight when it is fenced
			defer close(stopped)
			for prev := end; ; prev++ {
				select {
				case <-stop:
					return
				default:
				}
				trim := wire.Record{Type: wire.RecordTrim, LSN: prev + 1, Prev: prev, Count: 1}
				if _, err := writer.nc.Write(records(e, trim)); err != nil {
					return
				}
			}
		}()
		next.send(join(e + 1))
		point := next.ack().SCL
		next.send(ping(e+1, wire.Progress{}))
		if a := next.ack(); a.SCL != point {
			t.Fatalf("epoch %d: fenced at %v, and then %v came", e, point, a.SCL)
		}
		close(stop)
		writer.nc.Close()
		<-stopped
		end = lsn(e+1, 1)
		next.send(records(e+1, opening(end, point)))
		if a := next.ack(); a.SCL != end {
			t.Fatalf("EPOCH_OPEN after %v acknowledged as %v", point, a.SCL)
		}
		last = next
	}
}

// TestR6AckComesAfterFdatasync checks that no ack is sent while the flush is blocked, and that an
// acknowledged record survives a power failure.
func TestR6AckComesAfterFdatasync(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	release := d.stall()
	flushes := d.faults.Calls(faultfs.Sync)
	c.send(records(1, record(lsn(1, 2), lsn(1, 1), 7, data('a', 2))))
	d.flushing(flushes)
	c.expectNoReply()
	other := d.dial() // the record is not readable yet either
	other.send(read(1, lsn(1, 2), 7, 1))
	other.refused(block.Behind)
	x := d.afterCrash().dial()
	x.send(ping(1, wire.Progress{}))
	if a := x.ack(); a.SCL != lsn(1, 1) {
		t.Fatalf("durable before its flush up to %v: the test proves nothing", a.SCL)
	}
	release()
	if a := c.ack(); a.SCL != lsn(1, 2) {
		t.Fatalf("acknowledged %v", a.SCL)
	}
	x = d.afterCrash().dial()
	x.send(read(1, lsn(1, 2), 7, 2))
	if _, p := x.answer(); !bytes.Equal(p, data('a', 2)) {
		t.Error("acknowledged bytes are not there after a crash")
	}
}

// TestR6OneAckForAllOfARound checks that the messages that arrive during a flush get one cumulative
// ack, with the newest stamp.
func TestR6OneAckForAllOfARound(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	release := d.stall()
	flushes := d.faults.Calls(faultfs.Sync)
	c.send(records(1, record(lsn(1, 2), lsn(1, 1), 0, data('a', 1))))
	d.flushing(flushes)
	var rest []byte
	for n := block.Seq(3); n < 8; n++ {
		rest = append(rest, records(1, record(lsn(1, n), lsn(1, n-1), 0, data('b', 1)))...)
	}
	c.send(append(rest, ping(1, wire.Progress{Stamp: 99})...))
	release()
	if a := c.ack(); a.SCL != lsn(1, 2) {
		t.Fatalf("first ack %v", a.SCL)
	}
	if a := c.ack(); a.SCL != lsn(1, 7) || a.Stamp != 99 {
		t.Fatalf("second ack %v with stamp %d, want one for all five", a.SCL, a.Stamp)
	}
	c.expectNoReply()
}

// TestR6OnlyTheChainIsAcknowledged checks that a record after a gap is stored but not acknowledged.
// Once the gap is filled, both records are acknowledged.
func TestR6OnlyTheChainIsAcknowledged(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	c.send(records(1, record(lsn(1, 3), lsn(1, 2), 0, data('b', 1))))
	if a := c.ack(); a.SCL != lsn(1, 1) || !a.Gap {
		t.Fatalf("acknowledged %v, gap %v", a.SCL, a.Gap)
	}
	c.send(records(1, record(lsn(1, 2), lsn(1, 1), 0, data('a', 1))))
	if a := c.ack(); a.SCL != lsn(1, 3) || a.Gap {
		t.Fatalf("acknowledged %v, gap %v", a.SCL, a.Gap)
	}
}

// TestR6FailedFlushIsNeverAcknowledged checks that a failed flush stops the log permanently (S3),
// and that durable data can still be read.
func TestR6FailedFlushIsNeverAcknowledged(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	c.send(records(1, record(lsn(1, 2), lsn(1, 1), 0, data('a', 1))))
	c.ack()
	remove := d.faults.Add(faultfs.Rule{Ops: faultfs.Sync | faultfs.SyncMeta, Err: block.Errorf(block.Unknown, "disk error")})
	c.send(records(1, record(lsn(1, 3), lsn(1, 2), 0, data('b', 1))))
	c.ended() // so that the gateway notices immediately
	remove()
	c = d.dial()
	c.send(records(1, record(lsn(1, 3), lsn(1, 2), 0, data('b', 1))))
	c.refused(block.Unavailable)
	c.send(read(1, lsn(1, 2), 0, 1))
	if _, p := c.answer(); !bytes.Equal(p, data('a', 1)) {
		t.Error("what was durable cannot be read")
	}
	if r := d.Report(); r.Failed == "" || len(r.Segments) != 1 || r.Segments[0].State != "disk-failed" {
		t.Errorf("report %+v", r)
	}
}

// TestR11ReadsAtAReadPoint checks that a read returns the newest version at or below the read
// point, with its runs and checksums. The read point must be within [floor, SCL].
func TestR11ReadsAtAReadPoint(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	zero := wire.Record{Type: wire.RecordZero, LSN: lsn(1, 4), Prev: lsn(1, 3), Block: 1, Count: 1}
	c.send(records(1,
		record(lsn(1, 2), lsn(1, 1), 0, data('a', 2)),
		record(lsn(1, 3), lsn(1, 2), 0, data('b', 1)), zero))
	c.ack()
	for _, x := range []struct {
		at   block.LSN
		want []byte
		runs int
	}{
		{lsn(1, 1), nil, 1},
		{lsn(1, 2), data('a', 2), 2},
		{lsn(1, 3), append(data('b', 1), data('a', 1)...), 2},
		{lsn(1, 4), data('b', 1), 3},
	} {
		c.send(read(1, x.at, 0, 3))
		got, p := c.answer()
		if !bytes.Equal(p, x.want) || len(got.Runs) != x.runs {
			t.Errorf("at %v: %d bytes in runs %v", x.at, len(p), got.Runs)
		}
		if err := wire.VerifyBlocks(p, got.Sums); err != nil {
			t.Errorf("at %v: %v", x.at, err)
		}
	}
	c.send(read(1, lsn(1, 5), 0, 1))
	c.refused(block.Behind)
	m := wire.Read{Identity: ident(1), At: lsn(1, 4), Block: 0, Count: 4}
	c.send(m.Append(nil, wire.TypeMap, 5))
	h, meta := c.next()
	var runs wire.Data
	if err := runs.Decode(meta, h.Type, h.PayloadLen); err != nil || h.Type != wire.TypeRuns {
		t.Fatalf("%v: %v", h.Type, err)
	}
	want := []wire.Run{{Count: 1, Kind: wire.RunData}, {Count: 1, Kind: wire.RunZero}, {Count: 2, Kind: wire.RunHole}}
	if len(runs.Runs) != 3 || runs.Runs[0] != want[0] || runs.Runs[1] != want[1] || runs.Runs[2] != want[2] {
		t.Errorf("map %v, want %v", runs.Runs, want)
	}
	m.At = lsn(1, 9)
	c.send(m.Append(nil, wire.TypeMap, 5))
	c.refused(block.Behind)
}

// TestR12ReaderMustHaveJoined checks that reads are refused both for an epoch that has not joined
// this segment, and for a fenced one.
func TestR12ReaderMustHaveJoined(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	c.send(read(2, lsn(1, 1), 0, 1))
	c.refused(block.Unavailable)
	c.send(join(2))
	c.ack()
	c.send(read(1, lsn(1, 1), 0, 1))
	c.refused(block.Fenced)
}

// TestR13FloorMovesWithTheWriter checks that the floor in a message takes effect once the chain has
// reached it, and that reads below it are refused.
func TestR13FloorMovesWithTheWriter(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	c.send(records(1, record(lsn(1, 2), lsn(1, 1), 0, data('a', 1)), record(lsn(1, 3), lsn(1, 2), 0, data('b', 1))))
	c.ack()
	c.send(ping(1, wire.Progress{Floor: lsn(1, 9), Committed: lsn(1, 9)}))
	if a := c.ack(); a.Floor > lsn(1, 3) {
		t.Fatalf("floor %v is above all that is here", a.Floor)
	}
	c.send(ping(1, wire.Progress{Floor: lsn(1, 3), Committed: lsn(1, 3)}))
	if a := c.ack(); a.Floor != lsn(1, 3) {
		t.Fatalf("floor %v", a.Floor)
	}
	c.send(read(1, lsn(1, 2), 0, 1))
	c.refused(block.Stale)
	c.send(read(1, lsn(1, 3), 0, 1))
	if _, p := c.answer(); !bytes.Equal(p, data('b', 1)) {
		t.Error("the newest version cannot be read")
	}
}

// TestB3DamagedOnArrivalIsRefused checks that a record whose payload fails its checksum is refused
// and counted, and does not reach the log.
func TestB3DamagedOnArrivalIsRefused(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	frame := records(1, record(lsn(1, 2), lsn(1, 1), 0, data('a', 2)))
	frame[len(frame)-1] ^= 1
	c.send(frame)
	c.refused(block.Corrupt)
	if n := d.Counters().CorruptOnArrival.Load(); n != 1 {
		t.Errorf("counted %d", n)
	}
	c.send(ping(1, wire.Progress{}))
	if a := c.ack(); a.SCL != lsn(1, 1) || a.Gap {
		t.Errorf("ack %+v", a)
	}
}

// TestB3CorruptBlockIsRefusedThenRepaired checks that data that is corrupt on disk is never sent. A
// MEND from the gateway rewrites the block, but only if it carries the correct data.
func TestB3CorruptBlockIsRefusedThenRepaired(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.opened()
	c.send(records(1, record(lsn(1, 2), lsn(1, 1), 5, data('a', 2))))
	c.ack()
	d.rot(data('a', 1))
	c.send(read(1, lsn(1, 2), 5, 2))
	c.refused(block.Corrupt)
	if r := d.Report(); len(r.Segments) != 1 || r.Segments[0].State != "bad-blocks" || r.Segments[0].BadBlocks != 1 {
		t.Errorf("report %+v", r)
	}
	repair := func(payload []byte, sum block.Sum) []byte {
		m := wire.Mend{Identity: ident(1), At: lsn(1, 2), Block: 5, Count: 2, Sums: []block.Sum{sum, block.Checksum(payload[block.Size:])}}
		return append(m.Append(nil, 6), payload...)
	}
	c.send(repair(data('a', 2), 123)) // damaged in transit
	c.refused(block.Corrupt)
	c.send(repair(data('b', 2), block.Checksum(data('b', 1)))) // not the data that was stored here
	c.ack()
	c.send(read(1, lsn(1, 2), 5, 2))
	c.refused(block.Corrupt)
	c.send(repair(data('a', 2), block.Checksum(data('a', 1))))
	c.ack()
	c.send(read(1, lsn(1, 2), 5, 2))
	if _, p := c.answer(); !bytes.Equal(p, data('a', 2)) {
		t.Error("the repaired block does not read back")
	}
	if d.Counters().Mended.Load() == 0 {
		t.Error("nothing was counted as repaired")
	}
	id := ident(2)
	m := wire.Mend{Identity: id, Block: 5, Count: 1, Sums: []block.Sum{block.Checksum(data('a', 1))}}
	c.send(append(m.Append(nil, 6), data('a', 1)...))
	c.refused(block.Unavailable) // epoch 2 has not joined
}

// TestHomeIsKeptWarm checks that new writes are prefetched into memory on a reader's home segment,
// but not after a one-off read.
func TestHomeIsKeptWarm(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	var asked atomic.Int64
	d.faults.Add(faultfs.Rule{Ops: faultfs.WillNeed, Pattern: "log-*", Advice: func(_ vfs.Offset, n int) { asked.Add(int64(n)) }})
	c := d.opened()
	c.send(records(1, record(lsn(1, 2), lsn(1, 1), 5, data('a', 2))))
	c.ack()
	m := wire.Read{Identity: ident(1), At: lsn(1, 2), Block: 5, Count: 2}
	c.send(m.Append(nil, wire.TypeRead, 4))
	c.answer()
	c.send(records(1, record(lsn(1, 3), lsn(1, 2), 50, data('b', 4))))
	c.ack()
	m.Home = true
	c.send(m.Append(nil, wire.TypeRead, 4))
	c.answer()
	c.send(records(1, record(lsn(1, 4), lsn(1, 3), 70, data('c', 1))))
	c.ack()
	d.pass("a write is kept in the page cache", 50*time.Millisecond, func() bool { return asked.Load() != 0 })
	if n := asked.Load(); n != block.Size {
		t.Errorf("%d bytes were kept in the page cache, want only the block written after the home read", n)
	}
}
