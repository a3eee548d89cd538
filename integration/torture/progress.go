package torture

import (
	"errors"
	"fmt"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// limits are the times that the oracles allow.
type limits struct {
	// grace is how long clients may stall after a fault.
	grace time.Duration
	// stall is how long a write and a read may take after the grace period.
	stall time.Duration
	// steady is how long each client must be seen working without a stall.
	steady time.Duration
	// report is how long status may take to notice a fault.
	report time.Duration
	// burstFactor is how long a burst may take, as a multiple of the time that its uplink needs.
	burstFactor int
	// downAfter is the value of the cluster's setting down-after.
	downAfter string
}

// promised has the limits for a machine that runs nothing else, and busy those for a machine whose
// processors are shared. Those only detect that a client is not served at all: the faults last, and
// so does an outage that they cause.
var (
	promised = limits{grace: 30 * time.Second, stall: 5 * time.Second, steady: 15 * time.Second, report: 10 * time.Second, burstFactor: 2, downAfter: "default"}
	busy     = limits{grace: recoveryMax, stall: recoveryMax / 2, steady: 5 * time.Second, report: 20 * time.Second, burstFactor: 8, downAfter: "10s"}
)

// A round is one write and one read of a client. end is zero while it is in flight.
type round struct {
	begin, end time.Time
	err        error
}

// A demand is what an oracle asks of one client.
type demand struct {
	// since is when the demand begins. Stalls that end before graceEnd are allowed.
	since, graceEnd time.Time
	// frozen is when the faults were in place. Earlier rounds prove nothing.
	frozen time.Time
	// recovering allows errors until the first success, because the client had no quorum before.
	recovering bool
	// reopened counts the operator's commands that reopened the volume (R30). Each may disconnect
	// the client once, but no request may get an error reply.
	reopened int
}

// check checks a client's rounds against the demand. met reports whether the client has been
// working steadily for long enough. An error is a violation.
func (d demand) check(rounds []round, l limits, now time.Time) (met bool, err error) {
	var waiting, steady time.Time // zero if not waiting, or not yet served
	recovering, disconnects := d.recovering, d.reopened
	for _, r := range rounds {
		end := r.end
		if end.IsZero() {
			end = now
		}
		if end.Before(d.since) {
			continue
		}
		if waiting.IsZero() {
			waiting = later(r.begin, d.since)
		}
		if r.err != nil && !recovering {
			if disconnects == 0 || !errors.Is(r.err, block.Closed) {
				return false, fmt.Errorf("failed %v into the phase: %w", end.Sub(d.since).Round(time.Second), r.err)
			}
			disconnects, steady, met = disconnects-1, time.Time{}, false
		}
		if stall := end.Sub(waiting); stall > l.stall {
			if end.After(d.graceEnd) {
				return false, fmt.Errorf("completed no write and read for %v, until %v into the phase", stall.Round(time.Second), end.Sub(d.since).Round(time.Second))
			}
			steady, met = time.Time{}, false
		}
		if r.err != nil || r.end.IsZero() {
			continue
		}
		waiting = time.Time{}
		if r.begin.Before(d.frozen) {
			continue
		}
		if steady.IsZero() {
			steady = end
		}
		recovering, met = false, end.Sub(steady) >= l.steady
	}
	return met, nil
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
