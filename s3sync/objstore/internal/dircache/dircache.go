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
