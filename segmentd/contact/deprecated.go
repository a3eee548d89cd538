// Package contact keeps the names that release 7f5571e6 exported under this path. The code is now in
// internal/wireclient.
//
// Deprecated: This package is part of the daemons and has no public replacement. It gains no new
// names.
package contact

import "github.com/sextantdisk/sextant/internal/wireclient"

type (
	// Call is [wireclient.Call].
	Call = wireclient.Call
	// Comparison is [wireclient.Comparison].
	Comparison = wireclient.Comparison
	// Conn is [wireclient.Conn].
	Conn = wireclient.Conn
	// Copy is [wireclient.Copy].
	Copy = wireclient.Copy
	// Peer is [wireclient.Peer].
	Peer = wireclient.Peer
)

// DialTimeout is [wireclient.DialTimeout].
const DialTimeout = wireclient.DialTimeout

// Aliases that keep code written for earlier releases compiling.
var (
	Connect = wireclient.Connect
	Refusal = wireclient.Refusal
)
