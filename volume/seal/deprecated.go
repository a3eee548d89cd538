// Package seal keeps the names that release 7f5571e6 exported under this path. The code is now in
// internal/crypt.
//
// Deprecated: This package is part of the daemons and has no public replacement. It gains no new
// names.
package seal

import "github.com/sextantdisk/sextant/internal/crypt"

type (
	// Cipher is [crypt.Cipher].
	Cipher = crypt.Cipher
	// Count is [crypt.Count].
	Count = crypt.Count
	// Draw is [crypt.Draw].
	Draw = crypt.Draw
	// Nonces is [crypt.Nonces].
	Nonces = crypt.Nonces
	// Room is [crypt.Scratch].
	Room = crypt.Scratch
)

// Aliases that keep code written for earlier releases compiling.
const (
	MaxCount    = crypt.MaxCount
	MaxDraw     = crypt.MaxDraw
	ReopenCount = crypt.ReopenCount
)

// New is [crypt.New].
var New = crypt.New
