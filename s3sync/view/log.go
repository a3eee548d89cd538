package view

import (
	"context"
	"errors"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// Volume is where a volume's packs are.
type Volume struct {
	Store   objstore.Store
	Cluster block.ClusterID
	ID      block.VolumeID
	Keys    *Keys // open encrypted volumes; nil: their data cannot be read
}

// Listed is an object as a listing shows it.
type Listed struct {
	Name pack.Name
	Size block.ByteCount
}

// List returns the volume's objects in a directory, newest first. It ignores unrecognized files.
func (v Volume) List(ctx context.Context, f pack.Folder) ([]Listed, error) {
	l := listing{volume: v, folder: f}
	for !l.done {
		if err := l.next(ctx, objstore.MaxListed); err != nil {
			return nil, err
		}
	}
	return l.found, nil
}

// listing is a directory listing that has been read up to some key.
type listing struct {
	volume Volume
	folder pack.Folder
	found  []Listed // newest first
	after  objstore.Key
	done   bool
}

// next reads up to n more keys.
func (l *listing) next(ctx context.Context, n int) error {
	v := l.volume
	page, err := objstore.First(ctx, v.Store, pack.Root(v.Cluster, v.ID)+string(l.folder)+"/", l.after, n)
	if err != nil {
		return err
	}
	for _, o := range page {
		// The comparison rejects files in subdirectories, such as a NAS keeps for its metadata.
		if name, ok := pack.ParseKey(o.Key); ok && name.Key(v.Cluster, v.ID, l.folder) == o.Key {
			l.found = append(l.found, Listed{name, o.Size})
		}
		l.after = o.Key
	}
	l.done = len(page) < n
	return nil
}

// Open opens a pack. It is read with ctx, later, too.
func (v Volume) Open(ctx context.Context, r *pack.Reader, f pack.Folder, l Listed) (*pack.Pack, error) {
	key := l.Name.Key(v.Cluster, v.ID, f)
	p, err := r.Open(l.Size, func(offset, length block.ByteCount) ([]byte, error) {
		return v.Store.Get(ctx, key, offset, length)
	})
	return v.checked(f, l.Name, p, err)
}

// source is a gateway, for as long as it had the volume.
type source struct {
	epoch  block.VolumeEpoch
	writer pack.Writer
}

func sourceOf(n pack.Name) source { return source{n.Epoch, n.Writer} }

// flying is how many packs of a gateway may be on their way when it ends (K8): so many can be there behind
// one that never came.
const flying = 4

// reached is what counts of the packs that are there.
type reached struct {
	log []Listed // the oldest first
	// lost is a pack that was there once, for others build on it; the zero Name: none is missed. What
	// was written after the log is lost to the backup.
	lost pack.Name
}

// reach finds the packs that count among those that are there, newest first. base is the last one that was
// merged: what is behind it counts, and it alone may be gone. follows reads which pack the first one of an
// epoch follows. If one is gone, or cannot be read, the history ends before it.
func reach(all []Listed, base pack.Name, follows func(Listed) (pack.Name, error)) (r reached, err error) {
	there := map[source][]Listed{} // by number, rising, without a hole
	behind := map[source]int{}     // so many lie behind the first hole
	first := func(s source) pack.Number {
		if s == sourceOf(base) {
			return base.Number + 1
		}
		return 1
	}
	for _, l := range slices.Backward(all) {
		s := sourceOf(l.Name)
		switch next := first(s) + pack.Number(len(there[s])); {
		case l.Name.Number == next:
			there[s] = append(there[s], l)
		case l.Name.Number > next:
			behind[s]++
		}
	}
	lose := func(n pack.Name) {
		if r.lost == (pack.Name{}) {
			r.lost = n
		}
	}
	tried := map[source]bool{}
	for _, l := range all {
		s := sourceOf(l.Name)
		if base != (pack.Name{}) && (l.Name.Epoch < base.Epoch || l.Name.Epoch == base.Epoch && s != sourceOf(base)) {
			break // all of it was merged, or does not count
		}
		if tried[s] {
			continue
		}
		tried[s] = true
		if behind[s] > flying {
			lose(pack.Name{Epoch: s.epoch, Writer: s.writer, Number: first(s) + pack.Number(len(there[s]))})
		}
		if len(there[s]) == 0 {
			continue // its epoch's first pack never came
		}
		var gone pack.Name
		if r.log, gone, err = back(there, s, base, first, follows); err != nil || gone == (pack.Name{}) {
			return r, err
		}
		lose(gone)
	}
	r.log = nil
	return r, nil
}

// back goes from the newest packs of a source back to base; gone is one that is missed on the way.
func back(there map[source][]Listed, s source, base pack.Name, first func(source) pack.Number, follows func(Listed) (pack.Name, error)) (chain []Listed, gone pack.Name, err error) {
	chain = slices.Clone(there[s])
	slices.Reverse(chain)
	for s != sourceOf(base) {
		oldest := chain[len(chain)-1]
		before, err := follows(oldest)
		if Unreadable(err) {
			return nil, oldest.Name, nil
		}
		if err != nil {
			return nil, gone, err
		}
		if before == base {
			break
		}
		if before.Epoch >= s.epoch {
			return nil, gone, block.Errorf(block.Corrupt, "a pack of epoch %d says that it follows pack %v", s.epoch, before)
		}
		s = sourceOf(before)
		n := int(before.Number) - int(first(s)) + 1
		if n < 0 || n > len(there[s]) {
			return nil, pack.Name{Epoch: s.epoch, Writer: s.writer, Number: first(s) + pack.Number(len(there[s]))}, nil
		}
		if mutant.On(mutant.DeposedCounts) {
			n = len(there[s])
		}
		for _, l := range slices.Backward(there[s][:n]) {
			chain = append(chain, l)
		}
	}
	slices.Reverse(chain)
	return chain, gone, nil
}

// Unreadable reports whether an object is gone or damaged: asking again does not help.
func Unreadable(err error) bool {
	return errors.Is(err, block.Corrupt) || errors.Is(err, block.NotFound)
}
