// Package keep keeps the names that release 7f5571e6 exported under this path. The code is now in
// internal/backup/retention.
//
// Deprecated: This package is part of the daemons and has no public replacement. It gains no new
// names.
package keep

import "github.com/sextantdisk/sextant/internal/backup/retention"

type (
	// Piece is [retention.Piece].
	Piece = retention.Piece
	// Plan is [retention.Plan].
	Plan = retention.Plan
	// Policy is [retention.Policy].
	Policy = retention.Policy
	// Sieve is [retention.Filter].
	Sieve = retention.Filter
)

// Aliases of functions and variables that have moved, kept for callers of earlier releases.
var (
	DefaultPolicy = retention.DefaultPolicy
	Enough        = retention.Enough
	Next          = retention.Next
)
