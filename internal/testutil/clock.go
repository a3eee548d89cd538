package testutil

import (
	"time"

	"github.com/sextantdisk/sextant/internal/clock"
)

// VirtualClock returns a clock that follows the virtual time of a synctest bubble in Elapsed too,
// starting at uptime. clock.Real consults the kernel for that.
func VirtualClock(uptime time.Duration) clock.Clock {
	return virtualClock{clock.Real(), time.Now().Add(-uptime)}
}

type virtualClock struct {
	clock.Clock
	boot time.Time
}

func (c virtualClock) Elapsed() time.Duration { return time.Since(c.boot) }
