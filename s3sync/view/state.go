package view

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/sextantdisk/sextant/s3sync/pack"
)

// State is what counts of a volume in the store.
type State struct {
	Manifest *pack.Manifest // the newest one; nil: nothing was merged yet
	Log      []Listed       // the gateways' packs behind it, the oldest first
	// Lost is a pack that is gone or damaged: the history ends before it. The zero Name: there is none.
	Lost pack.Name
}

// Find reads which packs count.
func (v Volume) Find(ctx context.Context, r *pack.Reader) (s State, err error) {
	return newPacks(r).find(ctx, v)
}

func (p *Packs) find(ctx context.Context, v Volume) (s State, err error) {
	var all []Listed
	tasks, both := errgroup.WithContext(ctx)
	tasks.Go(func() (err error) { s.Manifest, err = v.manifest(both, p.reader); return err })
	tasks.Go(func() (err error) { all, err = v.List(both, pack.Log); return err })
	if err := tasks.Wait(); err != nil {
		return State{}, err
	}
	var base pack.Name
	if s.Manifest != nil {
		base = s.Manifest.Log
	}
	follows := func(l Listed) (pack.Name, error) {
		first, err := p.open(ctx, v, pack.Log, l)
		if err != nil {
			return pack.Name{}, err
		}
		return first.Follows, nil
	}
	p.openFirst(ctx, v, all, base)
	found, err := reach(all, base, follows)
	if err == nil && s.Manifest != nil && (len(found.log) == 0 || found.lost != pack.Name{}) {
		// The last pack is never merged. If none is left the list may be older than the manifest.
		if all, err = v.List(ctx, pack.Log); err == nil {
			found, err = reach(all, base, follows)
		}
	}
	s.Log, s.Lost = found.log, found.lost
	return s, err
}
