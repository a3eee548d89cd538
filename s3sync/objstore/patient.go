package objstore

import (
	"context"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
)

// patient is a store whose requests are repeated.
type patient struct {
	Store
	clock  clock.Clock
	within time.Duration
	failed func(error)
}

// Patient gives a store that repeats requests which may be granted later, for some time. failed
// is as in Again.
func Patient(s Store, c clock.Clock, within time.Duration, failed func(error)) Store {
	return &patient{s, c, within, failed}
}

// again does something for as long as the store is patient. Its own requests have ctx, so that
// one that has begun in time may end.
func (p *patient) again(ctx context.Context, do func() error) error {
	enough, cancel := context.WithCancel(ctx)
	defer cancel()
	end := p.clock.Elapsed() + p.within
	return Again(enough, p.clock, func(err error) {
		if p.clock.Elapsed() > end {
			cancel()
		}
		if p.failed != nil {
			p.failed(err)
		}
	}, do)
}

// Put is Store's.
func (p *patient) Put(ctx context.Context, k Key, data []byte) error {
	return p.again(ctx, func() error { return p.Store.Put(ctx, k, data) })
}

// Get is Store's.
func (p *patient) Get(ctx context.Context, k Key, offset, length block.ByteCount) (b []byte, err error) {
	err = p.again(ctx, func() (err error) { b, err = p.Store.Get(ctx, k, offset, length); return err })
	return b, err
}

// List is Store's.
func (p *patient) List(ctx context.Context, prefix string, after Key) (found []Object, more bool, err error) {
	err = p.again(ctx, func() (err error) { found, more, err = p.Store.List(ctx, prefix, after); return err })
	return found, more, err
}

// ListUpTo implements Lister.
func (p *patient) ListUpTo(ctx context.Context, prefix string, after Key, limit int) (found []Object, more bool, err error) {
	err = p.again(ctx, func() (err error) { found, more, err = listPage(ctx, p.Store, prefix, after, limit); return err })
	if len(found) > limit {
		found, more = found[:limit], true
	}
	return found, more, err
}

// ListDirs implements Lister.
func (p *patient) ListDirs(ctx context.Context, prefix string) (dirs []string, err error) {
	err = p.again(ctx, func() (err error) { dirs, err = Dirs(ctx, p.Store, prefix); return err })
	return dirs, err
}

// Delete is Store's.
func (p *patient) Delete(ctx context.Context, k Key) error {
	return p.again(ctx, func() error { return p.Store.Delete(ctx, k) })
}
