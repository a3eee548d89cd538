package leader

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/metadata"
)

// TestEachChangeCausesOneEvent checks that each change causes one event, and that recorded events are not
// repeated.
func TestEachChangeCausesOneEvent(t *testing.T) {
	nodes := []metadata.Node{{ID: "a1", Up: true}, {ID: "a2", Up: true}}
	members := []metadata.Member{{ID: "m1"}, {ID: "m2"}, {ID: "m3"}}
	var recorded []metadata.Event
	step := func(name string, want ...string) {
		t.Helper()
		var got []string
		all := changedConditions(recorded, conditions(nodes, members), time.Unix(int64(len(recorded)), 0))
		for _, e := range all {
			got = append(got, e.Subject+" "+e.What)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: %q, not %q", name, got, want)
		}
		recorded = append(recorded, all...)
	}
	step("all is well")
	nodes[0].Up, members[2].Condition.Away = false, true
	step("two are down", "member m3 is down", "node a1 is down")
	for i := range recorded {
		recorded[i] = recorded[i].Legacy() // as a released leader stored them
	}
	step("they still are")
	nodes[0].Up, members[2].Condition.Away = true, false
	step("they are back", "member m3 is back", "node a1 is back")
	step("they still are")
	nodes[1].Health.Failed = strings.Repeat("é", 300)
	step("a disk fails", "node a2 "+truncateEvent("its disk has failed: "+nodes[1].Health.Failed))
	step("it still has")
}

// TestEventsAreCommitted checks that events are committed, so that the next leader has them.
func TestEventsAreCommitted(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk, n, c := startOnFakeClock(t)
		newDaemon(t, c, "a1")
		clk.Advance(time.Minute)
		n.commitEvents(t.Context())
		n.commitEvents(t.Context())
		events, err := c.Events(within(t))
		if err != nil || len(events) != 1 || events[0].Subject != "node a1" || events[0].Code != metadata.EventDown || time.Since(events[0].At) > time.Minute {
			t.Fatalf("%+v, %v", events, err)
		}
		if news, err := c.EventsAfter(within(t), events[0].At); err != nil || len(news) != 0 {
			t.Errorf("after the last event there is %+v, %v", news, err)
		}
		if all, err := c.EventsAfter(within(t), time.Time{}); err != nil || len(all) != 1 {
			t.Errorf("all events: %+v, %v", all, err)
		}
	})
}
