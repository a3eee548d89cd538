package cli

import "time"

// SetProbeTimeout sets how long a command may spend on a hint or a suggestion.
func SetProbeTimeout(d time.Duration) { probeTimeout = d }

// SetElectionTimeout sets the election timeout of 'sextant metadata'.
func SetElectionTimeout(d time.Duration) { memberTiming.Election = d }
