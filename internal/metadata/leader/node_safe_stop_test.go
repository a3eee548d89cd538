package leader

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
)

func wantStop(h *metadata.Heartbeat) { h.WantsStop = true }

func newCaughtUpCase(t *testing.T) *missingCase {
	m := newMissingCase(t)
	for _, d := range m.daemons {
		d.Beat(nil)
	}
	return m
}

func TestU24ConcurrentRequestsLeaveAQuorum(t *testing.T) {
	virtual(t, func(t *testing.T) {
		m := newCaughtUpCase(t)
		var permitted, refusedMaintenance atomic.Int32
		var asking sync.WaitGroup
		for _, d := range m.daemons {
			asking.Go(func() {
				d.Beat(wantStop) // the reply is lost
				if d.Beat(wantStop).MayStop {
					permitted.Add(1)
				} else if errors.Is(m.c.MaintainNode(within(t), d.Reg.Node, time.Hour), block.Held) {
					refusedMaintenance.Add(1)
				}
			})
		}
		asking.Wait()
		if permitted.Load() != 2 || refusedMaintenance.Load() != 4 {
			t.Errorf("%d nodes may stop, and %d were refused maintenance; want 2 and 4", permitted.Load(), refusedMaintenance.Load())
		}
	})
}

func TestU24OnlyWritableCompleteCopiesCount(t *testing.T) {
	virtual(t, func(t *testing.T) {
		beat := func(change func(*metadata.Heartbeat)) func(*daemon) {
			return func(d *daemon) { d.Beat(change) }
		}
		for name, impair := range map[string]func(*daemon){
			"exited":        beat(func(h *metadata.Heartbeat) { h.Goodbye = true }),
			"not caught up": beat(func(h *metadata.Heartbeat) { h.CheckCaughtUp = true }),
			"failed":        beat(func(h *metadata.Heartbeat) { h.Health.Failed = "I/O error" }),
			"full":          beat(func(h *metadata.Heartbeat) { h.Health.Fullness = metadata.DiskFull }),
			"maintenance":   func(d *daemon) { testutil.Must(t, d.Client.MaintainNode(within(t), d.Reg.Node, time.Hour)) },
		} {
			disks := newCaughtUpCase(t).daemons
			impair(disks[0])
			impair(disks[1])
			if reply := disks[2].Beat(wantStop); reply.MayStop || !strings.Contains(reply.Needed, "would have 3 complete copies") {
				t.Errorf("%s: may stop: %v, reason: %q", name, reply.MayStop, reply.Needed)
			}
			if reply := disks[2].Beat(func(h *metadata.Heartbeat) { h.WantsStop, h.Health.Failed = true, "I/O error" }); !reply.MayStop {
				t.Errorf("%s: a failed disk must wait: %s", name, reply.Needed)
			}
		}
	})
}

func TestU24VolumeWithoutRedundancyDelaysNoStop(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, _, c := startOnFakeClock(t)
		disk, single := newDaemon(t, c, "a1"), spec("v", block.MiB)
		single.Quorum = metadata.Quorum{Copies: 1, Write: 1, Read: 1}
		v, err := c.CreateVolume(within(t), single)
		testutil.Must(t, err)
		_, err = c.EnsurePG(within(t), v.ID, open(t, c, "v", "g1").Volume.Epoch, 0)
		testutil.Must(t, err)
		if reply := disk.Beat(wantStop); !reply.MayStop {
			t.Error(reply.Needed)
		}
	})
}
