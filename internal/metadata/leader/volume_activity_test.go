package leader

import (
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/metadata/metadatatest"
	"github.com/sextantdisk/sextant/metadata"
)

func TestH36ActivityNeedsALease(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk, _, c := startOnFakeClock(t)
		if _, err := c.CreateVolume(within(t), metadatatest.Spec("v", 1<<20)); err != nil {
			t.Fatal(err)
		}
		check := func(clients string, writesPerSecond float64) { // -1 means unknown
			t.Helper()
			st, err := c.Status(within(t))
			if err != nil {
				t.Fatal(err)
			}
			v, rate := st.Volumes[0], -1.0
			if v.Recent != nil {
				rate = float64(v.Recent.Writes.Count()) / v.Recent.Over.Seconds()
			}
			if v.Volume.Connected.String() != clients || rate != writesPerSecond {
				t.Errorf("got clients %q and %v writes/s, want %q and %v", v.Volume.Connected, rate, clients, writesPerSecond)
			}
		}
		check("none", -1)
		opened, err := tryOpen(t, c, "g", false)
		if err != nil {
			t.Fatal(err)
		}
		report := func(after time.Duration, writes uint64) {
			t.Helper()
			clk.Advance(after)
			r := metadata.LeaseReport{Volume: opened.Volume.ID, Epoch: opened.Volume.Epoch, Gateway: "g", Access: new(metadata.AccessNumber),
				Served: []metadata.Served{{Caller: metadata.Caller{Certificate: "web\x1b1"}, Address: "192.0.2.7:5", Right: metadata.MayRead}}}
			if writes > 0 {
				r.Traffic = &metadata.Traffic{Writes: metadata.Requests{Time: time.Duration(writes), Took: [metadata.LatencyClasses]uint64{writes}}}
			}
			if _, err := c.RenewLease(within(t), r); err != nil {
				t.Fatal(err)
			}
		}
		const web = "web?1 at 192.0.2.7:5 (read-only)"
		report(0, 1000)
		check(web, -1)
		report(5*time.Second, 1500)
		check(web, 100)
		report(time.Second, 0)    // without totals
		report(time.Second, 1200) // out of order
		check(web, 100)
		report(3*time.Second, 1500)
		check(web, 0)
		clk.Advance(metadata.LeaseFor)
		check("unknown", -1)
		if opened, err = tryOpen(t, c, "g", false); err != nil {
			t.Fatal(err)
		}
		report(time.Second, 9000) // the totals of a new epoch are unrelated
		check(web, -1)
	})
}
