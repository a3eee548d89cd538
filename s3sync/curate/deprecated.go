// Package curate keeps the names that release 7f5571e6 exported under this path. The code is now in
// internal/backup/compactor.
//
// Deprecated: This package is part of the daemons and has no public replacement. It gains no new
// names.
package curate

import "github.com/sextantdisk/sextant/internal/backup/compactor"

type (
	// Config is [compactor.Config].
	Config = compactor.Config
	// Curator is [compactor.Compactor].
	Curator = compactor.Compactor
)

// New is [compactor.New].
var New = compactor.New
