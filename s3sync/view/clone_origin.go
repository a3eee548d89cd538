package view

import (
	"context"
	"errors"

	"github.com/sextantdisk/sextant/internal/backup/chain"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// lateEpochs is how many of the newest epochs Origin tries ignoring. Their packs may have reached
// the store only after another volume was created from a restore point.
const lateEpochs = 4

// Origin returns the view of restore point o of volume v, from which another volume was created.
// Error kind: NotFound.
//
// If v's cluster was lost, no metadata service protects the point any more. A pack or manifest that
// was still being uploaded can then arrive late, and exclude the point from the history. In that
// case Origin finds the point in the history as it was before that object arrived (K37).
func (p *Packs) Origin(ctx context.Context, v Volume, o pack.Origin) (*View, error) {
	return p.origin(ctx, v, o, 0)
}

func (p *Packs) origin(ctx context.Context, v Volume, o pack.Origin, depth int) (*View, error) {
	resolve := func(v Volume) (*History, pack.Moment, error) {
		h, err := p.history(ctx, v, depth, false)
		if err != nil {
			return nil, pack.Moment{}, err
		}
		m, err := h.Resolve(o.Moment, o.Time, o.LSN)
		return h, m, err
	}
	h, m, err := resolve(v)
	if errors.Is(err, block.NotFound) && !o.Time.IsZero() { // a number alone does not identify a point
		earlier, failed := v.earlier(ctx)
		if failed != nil {
			return nil, failed
		}
		for _, was := range earlier {
			if h, m, failed = resolve(was); !Unreadable(failed) {
				err = failed
				break
			}
		}
	}
	if err != nil {
		return nil, err
	}
	return h.view(h.layerOf(m.Number), m)
}

// earlier returns variants of v that hide its newest objects: first the newest manifest, and then
// more and more of the newest epochs. A copy of a cluster can write packs with the same epoch. So
// before a whole epoch is hidden, one variant hides only the writer whose pack is listed first.
func (v Volume) earlier(ctx context.Context) ([]Volume, error) {
	var all []Volume
	root := pack.Root(v.Cluster, v.ID)
	logs, manifests := root+string(pack.Log)+"/", root+string(pack.Manifests)+"/"
	hide := func(after map[string]objstore.Key) {
		was := v
		was.Store = &skipping{v.Store, after}
		all = append(all, was)
	}
	newest, err := v.firstPack(ctx, manifests, "")
	if err != nil {
		return nil, err
	}
	if newest != (pack.Name{}) {
		hide(map[string]objstore.Key{manifests: newest.Key(v.Cluster, v.ID, pack.Manifests)})
	}
	var skipped map[string]objstore.Key
	for range lateEpochs {
		if newest, err = v.firstPack(ctx, logs, skipped[logs]); err != nil || newest == (pack.Name{}) {
			return all, err
		}
		leading, was := newest, v
		was.Store = chain.Without(&skipping{v.Store, skipped}, logs, func(n pack.Name) bool { return chain.SameSession(n, leading) })
		all = append(all, was)
		end := pack.Name{Epoch: newest.Epoch} // number 0 sorts after every pack of the epoch
		skipped = map[string]objstore.Key{logs: end.Key(v.Cluster, v.ID, pack.Log), manifests: end.Key(v.Cluster, v.ID, pack.Manifests)}
		hide(skipped)
	}
	return all, nil
}

// firstPack returns the first name in a directory after a key, or the zero Name.
func (v Volume) firstPack(ctx context.Context, dir string, after objstore.Key) (pack.Name, error) {
	for o, err := range objstore.All(ctx, v.Store, dir, after) {
		if n, ok := pack.ParseKey(o.Key); ok || err != nil {
			return n, err
		}
	}
	return pack.Name{}, nil
}

// skipping is a store whose listings of some directories begin after a key.
type skipping struct {
	objstore.Store
	after map[string]objstore.Key
}

func (s *skipping) List(ctx context.Context, prefix string, after objstore.Key) ([]objstore.Object, bool, error) {
	return s.Store.List(ctx, prefix, max(after, s.after[prefix]))
}
