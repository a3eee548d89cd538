package volume

import (
	"slices"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/wire"
)

// zoneOf returns the zone of node k.
func (m *fakeMetadata) zoneOf(k int) block.Zone {
	return block.Zone("xyz"[k%max(m.verify, m.zones, 1):][:1])
}

// TestE10NoSingleCopyIsTrusted gives one node an old version of a block with a valid tag, or
// zeroes, in place of the latest write. Clients must get the other nodes' data, and the node must
// be reported to the metadata service.
func TestE10NoSingleCopyIsTrusted(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		zones  int
		zeroes bool
	}{{3, false}, {3, true}, {1, false}} {
		s := newEncrypted(t)
		s.meta.verify = c.zones
		g := s.open()
		g.write(0, fill('a', 2*block.Size))
		g.awaitComplete(0, all...)
		old := s.logged(0)
		const liar = 2
		s.nodes[liar].relay.to.Store("")
		s.nodes[liar].relay.cut()
		want := fill('b', 2*block.Size)
		g.write(0, want)
		g.awaitComplete(0, 0)
		records := s.logged(0)
		r, before := records[len(records)-1], old[len(old)-1]
		r.Payload, r.Sums, r.Seals = before.Payload, before.Sums, before.Seals
		if c.zeroes {
			r = logstore.Record{Type: logstore.TypeZero, LSN: r.LSN, Prev: r.Prev, Block: r.Block, Count: r.Count}
		}
		if err := s.log(0, liar).Enqueue([]logstore.Record{r}).Wait(); err != nil {
			t.Fatal(err)
		}
		s.nodes[liar].relay.to.Store(s.nodes[liar].daemon.Addr().String())
		g.awaitComplete(0, all...)
		g.prefer(liar)
		g.wantBytes(0, want)
		g.prefer(liar)
		g.wantMap(0, want)
		eventually(t, "the metadata service to learn of the node", func() (reported bool) {
			s.meta.set(func() { reported = s.meta.counters[metadata.CounterLies+"n2"] > 0 })
			return reported
		})
		s.meta.set(func() {
			for name := range s.meta.counters {
				if node, lies := strings.CutPrefix(name, metadata.CounterLies); lies && node != "n2" {
					t.Errorf("other nodes were blamed: %s", name)
				}
			}
		})
	}
}

// TestE10RepliesAreCompared checks that replies differ if only one of them has data for a block, or
// if their cipher metadata differs.
func TestE10RepliesAreCompared(t *testing.T) {
	t.Parallel()
	metas := func(n ...byte) (all []block.CipherMeta) {
		for _, x := range n {
			all = append(all, block.CipherMeta{x})
		}
		return all
	}
	data, zero, hole := wire.RunData, wire.RunZero, wire.RunHole
	one := wire.Data{Runs: []wire.Run{{Count: 2, Kind: data}, {Count: 3, Kind: zero}, {Count: 1, Kind: data}}, Seals: metas(1, 2, 3)}
	for _, c := range []struct {
		d  wire.Data
		at block.Index // 0 if they are equal
	}{
		{one, 0},
		{wire.Data{Runs: []wire.Run{{Count: 1, Kind: data}, {Count: 1, Kind: data}, {Count: 1, Kind: hole},
			{Count: 2, Kind: zero}, {Count: 1, Kind: data}}, Seals: metas(1, 2, 3)}, 0},
		{wire.Data{Runs: one.Runs, Seals: metas(1, 2, 4)}, 12},
		{wire.Data{Runs: one.Runs, Seals: metas(1, 3, 3)}, 8},
		{wire.Data{Runs: []wire.Run{{Count: 6, Kind: hole}}}, 7},
		{wire.Data{Runs: []wire.Run{{Count: 3, Kind: data}, {Count: 2, Kind: zero}, {Count: 1, Kind: data}}, Seals: metas(1, 2, 5, 3)}, 9},
	} {
		for _, turned := range []bool{false, true} {
			a, b := &one, &c.d
			if turned {
				a, b = b, a
			}
			if at, differ := firstDifference(7, a, b); differ != (c.at != 0) || differ && at != c.at {
				t.Errorf("%v and %v differ at %d: %v", a, b, at, differ)
			}
		}
	}
	if !slices.Equal(one.Seals, metas(1, 2, 3)) {
		t.Error("the answer was changed")
	}
}

// A map with more runs than fit in one reply is verified and returned in parts.
func TestE10FragmentedMapIsVerified(t *testing.T) {
	t.Parallel()
	const blocks = wire.MaxMapRuns + 100
	s := newEncrypted(t)
	s.meta.verify = 3
	s.meta.volume.Geometry = block.Geometry{Size: 32 * block.MiB, PGSize: 32 * block.MiB}
	g := s.open()
	var writes []*testWaiter
	for b := 0; b < blocks; b += 2 {
		writes = append(writes, g.h.startWrite(block.Offset(b*block.Size), fill('a', block.Size)))
	}
	for _, w := range writes {
		if err := w.err(t); err != nil {
			t.Fatal(err)
		}
	}
	g.awaitComplete(0, all...)
	for b := 0; b < blocks; {
		var got []Extent
		g.must(func(h *Handle, w Waiter) {
			h.Map(block.Offset(b*block.Size), block.ByteCount((blocks-b)*block.Size), func(e []Extent) { got = e }, w)
		})
		if len(got) == 0 {
			t.Fatalf("the map from block %d is empty", b)
		}
		for _, e := range got {
			if e.Length != block.Size || e.Zero != (b%2 == 1) {
				t.Fatalf("block %d is mapped as %+v", b, e)
			}
			b++
		}
	}
}

// Only the part of a map that both copies have sent is confirmed.
func TestE10MapEndsWithTheShorterReply(t *testing.T) {
	t.Parallel()
	long := wire.Data{Runs: []wire.Run{{Count: 2, Kind: wire.RunData}, {Count: 5, Kind: wire.RunHole}, {Count: 1, Kind: wire.RunData}}}
	short := wire.Data{Runs: []wire.Run{{Count: 2, Kind: wire.RunData}, {Count: 1, Kind: wire.RunZero}, {Count: 2, Kind: wire.RunHole}}}
	end, differ := firstDifference(7, &long, &short)
	want := []wire.Run{{Count: 2, Kind: wire.RunData}, {Count: 3, Kind: wire.RunHole}}
	if got := runsUpTo(long.Runs, end-7); differ || !slices.Equal(got, want) {
		t.Errorf("confirmed %v (differ: %v), want %v", got, differ, want)
	}
}
