package retention

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/sextantdisk/sextant/internal/seeds"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

func TestK36IdleStateSurvivesOverwrite(t *testing.T) {
	now := time.Date(2026, 12, 18, 14, 0, 0, 0, time.UTC)
	points := []pack.Moment{
		{Number: 1, Time: now.Add(-100 * day)},
		{Number: 2, Time: now.Add(-5 * time.Minute)},
		{Number: 3, Time: now.Add(-4 * time.Minute)},
	}
	if kept := DefaultPolicy.Keep(points, now.Add(89*day)); kept[0].Number != 1 {
		t.Error("the state at the end of a week within retention was dropped")
	}
	if kept := DefaultPolicy.Keep(points, now.Add(91*day)); len(kept) != 1 {
		t.Errorf("%d points remain after the longest retention, want 1", len(kept))
	}
}

// stateAt returns the number of the point that a restore to t uses, or 0.
func stateAt(points []pack.Moment, t time.Time) (n pack.MomentNumber) {
	for _, m := range points {
		if !m.Time.After(t) {
			n = m.Number
		}
	}
	return n
}

// TestK36PromisedTimesKeepTheirPoint applies the policy repeatedly to a growing history.
func TestK36PromisedTimesKeepTheirPoint(t *testing.T) {
	pauses := []time.Duration{time.Second, time.Hour, 11 * time.Hour, day, 3 * day, 8 * day, 100 * day}
	periods := rapid.SampledFrom([]time.Duration{0, time.Minute, day, 7 * day, 30 * day, 90 * day})
	seeds.Check(t, func(t *rapid.T) {
		p := Policy{All: periods.Draw(t, "all"), Days: periods.Draw(t, "days"), Weeks: periods.Draw(t, "weeks")}
		now := time.Unix(1e9, 0).UTC()
		var all, kept []pack.Moment
		for n := range pack.MomentNumber(40) {
			m := pack.Moment{Number: n + 1, Time: now}
			all, kept = append(all, m), append(kept, m)
			now = now.Add(rapid.SampledFrom(pauses).Draw(t, "pause"))
			kept = p.Keep(kept, now)

			promised := []time.Time{now.Add(-p.All)}
			for _, m := range all {
				if now.Sub(m.Time) <= p.All {
					promised = append(promised, m.Time)
				}
			}
			for end := now.Truncate(day).Add(-1); now.Sub(end) <= p.Longest(); end = end.Add(-day) {
				if now.Sub(end) <= p.Days || end.Weekday() == time.Sunday && now.Sub(end) <= p.Weeks {
					promised = append(promised, end)
				}
			}
			for _, at := range promised {
				if got, want := stateAt(kept, at), stateAt(all, at); got != want {
					t.Fatalf("%v ago restores point %d, want %d", now.Sub(at), got, want)
				}
			}
		}
	})
}
