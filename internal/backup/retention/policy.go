package retention

import (
	"time"

	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// Policy says how far back a volume can be restored: to any second, to the end of each day, and to
// the end of each week. Days and weeks end at midnight UTC.
type Policy struct {
	All, Days, Weeks time.Duration
}

// DefaultPolicy keeps every second for a week, each day for a month, and each week for a quarter.
var DefaultPolicy = Policy{All: 7 * day, Days: 30 * day, Weeks: 90 * day}

const day = 24 * time.Hour

// week returns the number of weeks from the first Monday of Unix time to t, in UTC.
func week(t time.Time) int64 { return (t.Unix() - 4*86400) / (7 * 86400) }

func dayOf(t time.Time) int64 { return t.Unix() / 86400 }

// Longest returns the longest of the three retention periods.
func (p Policy) Longest() time.Duration { return max(p.All, p.Days, p.Weeks) }

// Expires returns the last time at which the policy needs restore point m, which was the volume's
// state until end. Age counts from the end, so that a volume that was idle for a year can still be
// restored to the second before it was overwritten (K36).
func (p Policy) Expires(m pack.Moment, end time.Time) time.Time {
	retention := p.All
	if dayOf(m.Taken()) != dayOf(end) {
		retention = max(retention, p.Days)
	}
	if week(m.Taken()) != week(end) {
		retention = max(retention, p.Weeks)
	}
	if mutant.On(mutant.AgeFromStart) {
		end = m.Time
	}
	return end.Add(retention)
}

// Keep returns the unexpired restore points. The input must be in order, and each point complete. A
// point's age counts from when the next one superseded it, so the last is always kept.
func (p Policy) Keep(points []pack.Moment, now time.Time) []pack.Moment {
	var kept []pack.Moment
	for i, m := range points {
		if i == len(points)-1 || !now.After(p.Expires(m, points[i+1].Time)) {
			kept = append(kept, m)
		}
	}
	return kept
}
