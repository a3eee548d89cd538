// Package madeup keeps the names that release 7f5571e6 exported under this path. The code is now in
// internal/consoletest.
//
// Deprecated: This package is part of the daemons and has no public replacement. It gains no new
// names.
package madeup

import "github.com/sextantdisk/sextant/internal/consoletest"

// States is [consoletest.States].
var States = consoletest.States
