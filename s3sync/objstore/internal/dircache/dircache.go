package dircache

import "context"

// Key identifies a cached listing: a directory, and the prefix that its entries match.
type Key struct{ Dir, Prefix string }

// Cache holds sorted directory entries, so that a paged listing reads each directory once.
type Cache map[Key][]string

type contextKey struct{}

// With returns a context with an empty Cache, which the pages of one listing share.
func With(ctx context.Context) context.Context { return context.WithValue(ctx, contextKey{}, Cache{}) }

// From returns the listing's cache, or a new one if ctx has none.
func From(ctx context.Context) Cache {
	if c, ok := ctx.Value(contextKey{}).(Cache); ok {
		return c
	}
	return Cache{}
}
