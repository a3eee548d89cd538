package segmentd

import (
	"sync/atomic"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/wire"
)

var mineRef = SegmentRef{Volume: volume, Segment: mine}

// gone checks that the segment is neither served nor in the log.
func (d *daemon) gone() {
	d.t.Helper()
	if _, ok := d.segments.find(mine); ok {
		d.t.Error("the segment is served")
	}
	if _, ok := d.Store().Segment(mine); ok {
		d.t.Error("the segment is in the log")
	}
}

// awaitDropped has the doomed segments dropped without a heartbeat, and waits until n are to be reported.
func (d *daemon) awaitDropped(n int) {
	d.t.Helper()
	eventually(d.t, "the drops", func() bool {
		select {
		case d.reporter.diskOrders <- Orders{}:
		default:
		}
		return len(d.segments.unreported()) == n
	})
}

// askHeld blocks the registry's Placed calls until answer is called. asked counts the calls.
func (d *daemon) askHeld() (asked *atomic.Int32, answer func()) {
	asked, gate := new(atomic.Int32), make(chan struct{})
	d.reg.set(func() {
		d.reg.placed = func(SegmentRef, block.VolumeEpoch) error {
			asked.Add(1)
			<-gate
			return nil
		}
	})
	return asked, func() { close(gate) }
}

// TestR28DroppedSegmentIsNotRecreated covers a partitioned writer that joins a segment after it was
// dropped. The segment must not be re-created empty under its old id.
func TestR28DroppedSegmentIsNotRecreated(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.dial()
	c.send(join(1))
	c.ack()
	eventually(t, "the first heartbeat, which must not report the drop", func() bool { return d.reg.heard() > 0 })
	d.segments.doom([]SegmentRef{mineRef})
	d.awaitDropped(1)
	// The metadata service does not know of the drop yet, and still lists the segment.
	c.send(join(1))
	c.refused(block.NotFound)
	d.gone()
	d.segments.reported(1)
	var marked SegmentRef
	d.reg.set(func() {
		d.reg.placed = func(ref SegmentRef, _ block.VolumeEpoch) error {
			marked = ref
			return block.Errorf(block.NotFound, "no such volume")
		}
	})
	c.send(join(1))
	c.refused(block.NotFound)
	d.gone()
	if marked != mineRef {
		t.Errorf("asked about %v", marked)
	}
	after := d.afterCrash()
	after.reg.set(func() { after.reg.placed = d.reg.placed })
	c = after.dial()
	c.send(join(1))
	c.refused(block.NotFound)
	after.gone()
}

// TestR28DroppedDuringCreation covers a drop order that overtakes the metadata service's earlier
// permission to create the segment.
func TestR28DroppedDuringCreation(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	asked, answer := d.askHeld()
	c := d.dial()
	c.send(join(1))
	eventually(t, "the question", func() bool { return asked.Load() == 1 })
	d.segments.doom([]SegmentRef{mineRef})
	answer()
	c.refused(block.NotFound)
	d.gone()
}

// The drop order arrives while the new segment is being written to the log.
func TestR28DroppedWhileItIsWritten(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	c := d.dial()
	eventually(t, "the first heartbeat, which must not report the drop", func() bool { return d.reg.heard() > 0 })
	release, before := d.stall(), d.faults.Calls(faultfs.Sync)
	c.send(join(1))
	d.flushing(before)
	d.segments.doom([]SegmentRef{mineRef})
	d.segments.dropDoomed()
	if early := d.segments.unreported(); len(early) > 0 {
		t.Errorf("%v is reported as dropped, but is about to appear in the log", early)
	}
	release()
	c.refused(block.NotFound)
	d.awaitDropped(1)
	d.gone()
}

// TestR24FencedWriterMakesNoSegment covers a fenced writer on a daemon that has promised nothing to
// the successor yet. Only the metadata service knows of the fence.
func TestR24FencedWriterMakesNoSegment(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	d.reg.set(func() {
		d.reg.placed = func(_ SegmentRef, e block.VolumeEpoch) error {
			if e < 2 {
				return block.Errorf(block.Fenced, "the volume is at epoch 2")
			}
			return nil
		}
	})
	c := d.dial()
	c.send(join(1))
	c.refused(block.Fenced)
	d.gone()
	c.send(join(2))
	if a := c.ack(); a.Epoch != 2 {
		t.Errorf("created with a promise of epoch %d", a.Epoch)
	}
}

// A slow metadata service delays only the segment that is being created. Every writer that joined
// that segment gets a reply, whatever its epoch.
func TestCreationBlocksNoOtherRequest(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	other := wire.Join{Identity: ident(1)}
	other.Segment = block.SegmentID{9}
	c := d.dial()
	c.send(other.Append(nil, 7))
	c.ack()
	asked, answer := d.askHeld()
	c.send(join(1))
	second := d.dial()
	second.send(join(2))
	eventually(t, "the question", func() bool { return asked.Load() == 1 })
	p := wire.Ping{Identity: other.Identity}
	c.send(p.Append(nil, 7))
	c.ack()
	answer()
	// If the second JOIN is handled first, the first writer is fenced.
	h, meta := c.next()
	if h.Type == wire.TypeRefuse {
		var m wire.Refuse
		if err := m.Decode(meta); err != nil || m.Kind != block.Fenced || m.Epoch != 2 {
			t.Errorf("first JOIN: %+v, %v", m, err)
		}
	}
	if a := second.ack(); a.Epoch != 2 {
		t.Errorf("second JOIN: epoch %d", a.Epoch)
	}
}
