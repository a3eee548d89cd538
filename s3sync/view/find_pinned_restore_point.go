package view

import (
	"context"
	"errors"
	"slices"

	"github.com/sextantdisk/sextant/internal/backup/packchain"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// A reset, a copy of the cluster, or a late object of a lost cluster can cut a pinned restore point
// off from the history. The point is then found in the history as it was before (K32). A pin is
// given as a Moment with Number, Time and, if it is known, LSN.

// Origin returns the view of restore point o of volume v, from which another volume was created. It
// also finds a point that was cut off. Error kind: NotFound.
func (p *Packs) Origin(ctx context.Context, v Volume, o pack.Origin) (*View, error) {
	return p.origin(ctx, v, o, 0)
}

func (p *Packs) origin(ctx context.Context, v Volume, o pack.Origin, depth int) (*View, error) {
	h, m, err := p.pinned(ctx, v, pack.Moment{Number: o.Moment, Time: o.Time, LSN: o.LSN}, depth)
	if err != nil {
		return nil, err
	}
	return h.view(h.layerOf(m.Number), m)
}

// Pinned returns a pinned restore point and a history that has it. That is an earlier history if the
// point was cut off. It is for use within this module. Error kind: NotFound.
func (v Volume) Pinned(ctx context.Context, pin pack.Moment) (*History, pack.Moment, error) {
	return NewPacks().pinned(ctx, v, pin, 0)
}

func (p *Packs) pinned(ctx context.Context, v Volume, pin pack.Moment, depth int) (h *History, m pack.Moment, err error) {
	if h, err = p.history(ctx, v, depth, false); err == nil {
		m, err = h.Resolve(pin.Number, pin.Time, pin.LSN)
	}
	if !errors.Is(err, block.NotFound) {
		return h, m, err
	}
	lost, failed := p.searchEarlier(ctx, v, []pack.Moment{pin}, depth, func(in *History, found pack.Moment) { h, m = in, found })
	if failed != nil || len(lost) == 0 {
		err = failed
	}
	return h, m, err
}

// CutOff looks for the pinned restore points that v's history h lacks. h may be nil. CutOff returns
// the objects of the points that it finds, and the pins that are lost. It is for use within this module.
func (v Volume) CutOff(ctx context.Context, h *History, pins []pack.Moment) (needed map[objstore.Key]bool, lost []pack.Moment, err error) {
	if h != nil {
		if pins, err = h.resolveAll(pins, func(*History, pack.Moment) {}); err != nil {
			return nil, nil, err
		}
	}
	layers := map[*History]int{}
	lost, err = NewPacks().searchEarlier(ctx, v, pins, 0, func(h *History, m pack.Moment) { layers[h] = max(layers[h], h.layerOf(m.Number)+1) })
	needed = map[objstore.Key]bool{}
	for h, n := range layers {
		if h.manifest != nil {
			needed[h.manifest.Name.Key(v.Cluster, v.ID, pack.Manifests)] = true
		}
		for _, l := range h.layers[:n] {
			for _, f := range l.files {
				needed[f.Name.Key(v.Cluster, v.ID, f.folder)] = true
			}
		}
	}
	return needed, lost, err
}

// resolveAll passes the pinned points that h has to found, and returns the other pins. It reads each
// run's restore points at most once.
func (h *History) resolveAll(pins []pack.Moment, found func(*History, pack.Moment)) (missing []pack.Moment, err error) {
	points, scanned := map[pack.MomentNumber]pack.Moment{}, map[int]bool{-1: true}
	for _, pin := range pins {
		points[pin.Number] = pack.Moment{}
	}
	for _, pin := range pins {
		if i := h.layerOf(pin.Number); !scanned[i] {
			scanned[i], err = true, h.scan(h.layers[i], func(m pack.Moment) {
				if _, pinned := points[m.Number]; pinned {
					points[m.Number] = m
				}
			})
		}
		switch m := points[pin.Number]; {
		case err != nil && !Unreadable(err):
			return nil, err
		case m.Number != 0 && isPoint(m, pin.Time, pin.LSN):
			found(h, m)
		default:
			missing = append(missing, pin)
		}
	}
	return missing, nil
}

// searchEarlier is resolveAll for the histories that v had before. It tries the two newest manifests,
// the last one of each earlier compactor, and then none. It continues each with every session that
// may have a pin.
func (p *Packs) searchEarlier(ctx context.Context, v Volume, pins []pack.Moment, depth int, found func(*History, pack.Moment)) ([]pack.Moment, error) {
	inexact := func(pin pack.Moment) bool { return pin.Time.IsZero() } // a number alone does not identify a point
	lost := slices.DeleteFunc(slices.Clone(pins), func(pin pack.Moment) bool { return !inexact(pin) })
	if pins = slices.DeleteFunc(slices.Clone(pins), inexact); len(pins) == 0 {
		return lost, nil
	}
	manifests, err := v.List(ctx, pack.Manifests)
	if err != nil {
		return nil, err
	}
	sessions, err := p.sessionsWith(ctx, v, pins)
	if err != nil {
		return nil, err
	}
	sessions = append(sessions, pack.Name{}) // no log packs, for a point in a run
	for i := range len(manifests) + 1 {
		if 1 < i && i < len(manifests) && packchain.SameSession(manifests[i-1].Name, manifests[i].Name) {
			continue
		}
		for _, last := range sessions {
			h, err := p.history(ctx, v.without(manifests[:i], last), depth, false)
			if err == nil {
				pins, err = h.resolveAll(pins, found)
			}
			if err != nil && !Unreadable(err) || len(pins) == 0 {
				return lost, err
			}
		}
	}
	return append(lost, pins...), nil
}

// sessionsWith returns a pack of each session whose restore points span the number of a pin, newest
// first.
func (p *Packs) sessionsWith(ctx context.Context, v Volume, pins []pack.Moment) (sessions []pack.Name, err error) {
	log, err := v.List(ctx, pack.Log)
	oldest := map[sessionID]Listed{}
	for _, l := range log {
		oldest[sessionOf(l.Name)] = l
	}
	for _, newest := range log {
		start, unseen := oldest[sessionOf(newest.Name)]
		if delete(oldest, sessionOf(newest.Name)); !unseen {
			continue
		}
		first, err1 := p.open(ctx, v, pack.Log, start)
		last, err2 := p.open(ctx, v, pack.Log, newest)
		// If either cannot be read, the search tries the session, and reports any failure of the store.
		if err1 != nil || err2 != nil || slices.ContainsFunc(pins, func(pin pack.Moment) bool {
			return first.FirstMoment() <= pin.Number && slices.ContainsFunc(last.Moments, func(m pack.Moment) bool { return pin.Number <= m.Number })
		}) {
			sessions = append(sessions, newest.Name)
		}
	}
	return sessions, err
}

// without returns v without its newest manifests, and with a log that ends with the session of last.
// A copy of a cluster can write packs with the same epoch, so those are hidden too.
func (v Volume) without(manifests []Listed, last pack.Name) Volume {
	root := pack.Root(v.Cluster, v.ID)
	logs, after := root+string(pack.Log)+"/", map[string]objstore.Key{}
	if last.Epoch < block.MaxVolumeEpoch {
		after[logs] = pack.Name{Epoch: last.Epoch + 1}.Key(v.Cluster, v.ID, pack.Log) // number 0 sorts after every pack of the epoch
	}
	if n := len(manifests); n > 0 {
		after[root+string(pack.Manifests)+"/"] = manifests[n-1].Name.Key(v.Cluster, v.ID, pack.Manifests)
	}
	v.Store = packchain.Without(&skipping{v.Store, after}, logs, func(n pack.Name) bool { return n.Epoch == last.Epoch && n.Writer != last.Writer })
	return v
}

// skipping is a store whose listings of some directories begin after a key.
type skipping struct {
	objstore.Store
	after map[string]objstore.Key
}

func (s *skipping) List(ctx context.Context, prefix string, after objstore.Key) ([]objstore.Object, bool, error) {
	return s.Store.List(ctx, prefix, max(after, s.after[prefix]))
}
