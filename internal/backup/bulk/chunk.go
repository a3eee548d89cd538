package bulk

import (
	"context"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// Cached returns a range if it is in the cache, by itself or as part of a whole small pack. It
// never waits.
func (o Object) Cached(offset, length block.ByteCount) ([]byte, bool) {
	x := extent{offset, length}
	if o.check(x) != nil {
		return nil, false
	}
	for _, in := range []extent{{0, o.size}, x} {
		e := o.cache().find(o.id(), in)
		if e == nil {
			continue
		}
		select {
		case <-e.ready:
			if e.err == nil {
				return e.data[offset-in.offset:][:length], true
			}
		default:
		}
	}
	return nil, false
}

// Direct returns a function that reads for a waiting client. It uses the cache, adds nothing to it,
// and never waits behind bulk requests.
func (o Object) Direct(ctx context.Context) pack.Fetch {
	return func(offset, length block.ByteCount) ([]byte, error) {
		if b, ok := o.Cached(offset, length); ok {
			return b, nil
		}
		return o.read(ctx, extent{offset, length}, false)
	}
}

// Urgent reads a chunk for a waiting client, and caches it. It never waits behind bulk requests: an
// extent enters the cache only when its request starts.
func (o Object) Urgent(ctx context.Context, chunk pack.Span) ([]byte, error) {
	if b, ok := o.Cached(chunk.Offset, chunk.Length); ok {
		return b, nil
	}
	x := extent{chunk.Offset, chunk.Length}
	if err := o.check(x); err != nil {
		return nil, err
	}
	return o.cached(ctx, x)
}

// Fill reads a chunk as a bulk request. The volume needs live of its blocks, and the chunk stays
// cached until Fill has been asked for that many. Chunks with scattered blocks are thus not pushed
// out by the sequential data between them.
func (o Object) Fill(ctx context.Context, chunk pack.Span, live block.Count) (b []byte, err error) {
	x := extent{chunk.Offset, chunk.Length}
	b, ok := o.Cached(x.offset, x.length)
	if !ok {
		err = o.withSlot(ctx, func() (err error) {
			if o.small() {
				b, err = o.read(ctx, x, true)
			} else {
				b, err = o.Urgent(ctx, chunk)
			}
			return err
		})
	}
	n := block.Count(0)
	for _, w := range chunk.Wants {
		n += w.Count
	}
	o.cache().consume(o.id(), x, n, live)
	return b, err
}
