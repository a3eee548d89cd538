// Package places keeps the names that release 7f5571e6 exported under this path. The code is now in
// logstore/internal/blockmap.
//
// Deprecated: This package is part of the daemons and has no public replacement. It gains no new
// names.
package places

import "github.com/sextantdisk/sextant/logstore/internal/blockmap"

type (
	// Blocks is [blockmap.Blocks].
	Blocks = blockmap.Blocks
	// Kind is [blockmap.Kind].
	Kind = blockmap.Kind
	// Near is [blockmap.Near].
	Near = blockmap.Near
	// Place is [blockmap.Location].
	Place = blockmap.Location
	// Reader is [blockmap.Reader].
	Reader = blockmap.Reader
	// Recent is [blockmap.Recent].
	Recent = blockmap.Recent
	// Saved is [blockmap.Saved].
	Saved = blockmap.Saved
	// SavedLeaf is [blockmap.SavedLeaf].
	SavedLeaf = blockmap.SavedLeaf
	// Settled is [blockmap.Settled].
	Settled = blockmap.Settled
	// Version is [blockmap.Version].
	Version = blockmap.Version
	// Wide is [blockmap.Wide].
	Wide = blockmap.Wide
)

// Aliases of blockmap's constants, kept because a release exported them from this package.
const (
	Data       = blockmap.Data
	Encrypted  = blockmap.Encrypted
	LeafBlocks = blockmap.LeafBlocks
	LeafBytes  = blockmap.LeafBytes
	Neighbours = blockmap.Neighbours
	Never      = blockmap.Never
	Trimmed    = blockmap.Trimmed
	Zero       = blockmap.Zero
)

// Aliases of blockmap's functions, kept because a release exported them from this package.
var (
	At     = blockmap.At
	Of     = blockmap.Of
	WideAt = blockmap.WideAt
)
