package view

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/seeds"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// TestK9LostPack deletes or truncates a pack that later packs depend on. Earlier points can still
// be restored, and the lost pack is reported. The next gateway continues after the intact part,
// with restore point numbers that were never used.
func TestK9LostPack(t *testing.T) {
	seeds.Check(t, func(t *rapid.T) {
		w := &world{t: t, volume: newVolume(t, 2), state: map[place]byte{}, states: map[pack.MomentNumber]map[place]byte{}}
		var names []pack.Name
		before := map[pack.Name]pack.MomentNumber{} // the last restore point before each pack
		follows := pack.Name{}
		for e := range block.VolumeEpoch(3) {
			for n := range pack.Number(3) {
				name := pack.Name{Epoch: e + 1, Number: n + 1, Writer: pack.Writer(e) + 1}
				before[name] = w.point
				w.write(name, follows, true)
				names, follows = append(names, name), name
			}
		}
		lost := names[rapid.IntRange(0, 5).Draw(t, "lost")] // later epochs depend on it
		key := lost.Key(w.volume.Cluster, w.volume.ID, pack.Log)
		if err := w.volume.Store.Delete(t.Context(), key); err != nil {
			t.Fatal(err)
		}
		if rapid.Bool().Draw(t, "cut short") {
			if err := w.volume.Store.Put(t.Context(), key, []byte("short")); err != nil {
				t.Fatal(err)
			}
		}
		h, err := Read(t.Context(), w.volume)
		if err != nil {
			t.Fatal(err)
		}
		if h.Lost().Err == nil {
			t.Fatalf("pack %v is gone, but that is not reported", lost)
		}
		for _, m := range h.Moments() {
			if m.Number > before[lost] {
				t.Fatalf("restore point %d is offered, and pack %v is gone, from restore point %d on", m.Number, lost, before[lost]+1)
			}
			v, err := h.View(m)
			if err != nil {
				t.Fatal(err)
			}
			w.compare(v, w.states[m.Number])
		}
		end, err := FindEnd(t.Context(), w.volume)
		if err != nil || end.Moment <= w.point || len(end.Positions) > 0 {
			t.Fatalf("the next gateway continues from %+v, %v; there were restore points up to %d", end, err, w.point)
		}
	})
}

// TestDamageLeavesOtherBlocksReadable corrupts one byte of a pack. A reader that uses Despite learns which
// blocks are lost, and reads all others correctly. No reader gets stale data.
func TestDamageLeavesOtherBlocksReadable(t *testing.T) {
	found := 0
	seeds.Check(t, func(t *rapid.T) {
		w := &world{t: t, volume: newVolume(t, 2), state: map[place]byte{}, states: map[pack.MomentNumber]map[place]byte{}}
		var last, name pack.Name
		for n := range pack.Number(4) {
			name = pack.Name{Epoch: 1, Number: n + 1, Writer: 1}
			w.write(name, last, true)
			last = name
		}
		all, _, err := w.volume.Store.List(t.Context(), "", "")
		if err != nil {
			t.Fatal(err)
		}
		bad := all[rapid.IntRange(0, len(all)-1).Draw(t, "object")]
		object, err := w.volume.Store.Get(t.Context(), bad.Key, 0, bad.Size)
		if err != nil {
			t.Fatal(err)
		}
		rotten := slices.Clone(object)
		rotten[rapid.IntRange(0, len(object)-1).Draw(t, "byte")] ^= 1
		if err := errors.Join(w.volume.Store.Delete(t.Context(), bad.Key), w.volume.Store.Put(t.Context(), bad.Key, rotten)); err != nil {
			t.Fatal(err)
		}
		h, err := Read(t.Context(), w.volume)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range h.Moments() {
			v, err := h.View(m)
			if err != nil {
				t.Fatal(err)
			}
			lost := map[place]bool{}
			got := maps.Clone(w.states[m.Number])
			v = v.Despite(func(g Gap) {
				for i := range block.Index(g.Count) {
					lost[place{g.Group, g.Block + i}] = true
				}
			})
			for g := range block.PGIndex(3) {
				err := v.Group(g, func(first block.Index, p []byte) error {
					for i := range block.Index(len(p) / block.Size) {
						at := place{g, first + i}
						if want := w.states[m.Number][at]; want == 0 || !bytes.Equal(p[i*block.Size:][:block.Size], data(want, at)) {
							t.Fatalf("restore point %d: block %v is wrong", m.Number, at)
						}
						delete(got, at)
					}
					return nil
				})
				if err != nil {
					t.Fatal(err)
				}
			}
			for at, fill := range got {
				if fill != 0 && !lost[at] {
					t.Fatalf("restore point %d: block %v is neither returned nor reported as lost", m.Number, at)
				}
			}
			found += len(lost)
		}
	})
	if found == 0 {
		t.Error("no damage was ever met")
	}
}
