// Package dircache lets the pages of one listing share the directories that they have read.
//
// A file system returns names in no order, so each page of a directory store would otherwise read
// and sort the whole directory. The cache travels in the context, which takes it through any
// wrapper of the store and ends it with the listing: a new listing never sees stale names.
//
// A cache is used by one request at a time. The package starts no goroutines.
package dircache

import "context"

// Key names the entries of a directory that match a listing's prefix.
type Key struct{ Dir, Prefix string }

// Cache holds sorted entries.
type Cache map[Key][]string

type contextKey struct{}

// With returns a context for the pages of one listing.
func With(ctx context.Context) context.Context { return context.WithValue(ctx, contextKey{}, Cache{}) }

// From returns the listing's cache, or a new one if ctx has none.
func From(ctx context.Context) Cache {
	if c, ok := ctx.Value(contextKey{}).(Cache); ok {
		return c
	}
	return Cache{}
}
