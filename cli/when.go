package cli

import (
	"time"

	"github.com/sextantdisk/sextant/internal/times"
)

// parseTime parses the time of a restore point. Error kind: Invalid.
func parseTime(s string, now time.Time) (time.Time, error) { return times.ParsePoint(s, now) }
