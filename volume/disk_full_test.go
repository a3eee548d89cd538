package volume

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// limitCapacity restarts all nodes with a log of limited capacity.
func (s *system) limitCapacity(capacity block.ByteCount) {
	for _, n := range s.nodes {
		n.kill()
		n.capacity = capacity
		n.start()
	}
}

// try writes p at off and returns the result.
func (g *gateway) try(off block.Offset, p []byte) error {
	w := newTestWaiter()
	buf := buffer(p)
	defer buf.Release()
	g.h.Write(off, buf, w)
	g.h.Kick()
	return w.err(g.t)
}

// fillUp writes long pieces sequentially until the disks are full, and returns the offset that it
// reached.
func (g *gateway) fillUp(size block.ByteCount) block.Offset {
	const piece = 256 * block.KiB
	for off := block.ByteCount(0); off < size; off += piece {
		err := g.try(block.Offset(off), fill('a', int(piece)))
		if errors.Is(err, block.NoSpace) {
			return block.Offset(off)
		}
		if err != nil {
			g.t.Fatal(err)
		}
	}
	g.t.Fatal("the disks are never full")
	return 0
}

// TestT29OverwritesSucceedOnFullDisks checks that on full disks existing blocks can be overwritten
// any number of times, in whole or in part. Writes to new blocks are refused, except for a few
// short ones, and a trim makes room.
func TestT29OverwritesSucceedOnFullDisks(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.limitCapacity(20 * block.MiB)
	s.meta.volume.Geometry = block.Geometry{Size: 64 * block.MiB, PGSize: 32 * block.MiB}
	g := s.open()
	end := g.fillUp(30 * block.MiB)
	t.Logf("full after %v", block.ByteCount(end))
	r := rand.New(rand.NewPCG(1, 1))
	for i := range 1200 {
		off := block.Offset(r.IntN(int(end)/block.Size)) * block.Size
		n := block.Size
		if i%3 == 0 {
			off, n = off+5, 100
		}
		if err := g.try(off, fill(byte(i|1), n)); err != nil {
			t.Fatalf("overwrite %d: %v", i, err)
		}
	}
	if err := g.try(end+block.Offset(block.MiB), fill('b', 256<<10)); !errors.Is(err, block.NoSpace) {
		t.Fatalf("a long write to new blocks: %v", err)
	}
	short, err := 0, error(nil)
	for ; err == nil; short++ {
		err = g.try(end+block.Offset(2*block.MiB)+block.Offset(short*block.Size), fill('c', block.Size))
	}
	if want := int(32 * block.MiB / newBlockShare / block.Size); !errors.Is(err, block.NoSpace) || short > want+1 { // fewer if the disks are critical
		t.Fatalf("short write %d to new blocks: %v; at most %d should be accepted", short, err, want)
	}
	if err := g.try(0, fill('d', 64<<10)); err != nil {
		t.Fatalf("an overwrite after that: %v", err)
	}
	g.must(func(h *Handle, w Waiter) { h.Trim(0, block.ByteCount(end)/2, w) })
	for start := clock.Real().Now(); ; {
		if err = g.try(end, fill('e', 256<<10)); err == nil {
			break
		}
		if clock.Real().Now().Sub(start) > testTimeout {
			t.Fatalf("after a trim: %v", err)
		}
	}
}

// TestH47CriticalDisksEndShortWrites checks both limits on short writes to new blocks: the group's share,
// and the disks' margin. Overwrites go on.
func TestH47CriticalDisksEndShortWrites(t *testing.T) {
	t.Parallel()
	s := newScripted(t)
	s.v.info.Geometry.PGSize = 32 * block.MiB
	s.full(true, 0, 1, 2, 3, 4, 5)
	fits := func(runs ...wire.Run) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.fitsLocked(runs, 1)
	}
	short := 0
	for fits() {
		short++
	}
	if want := int(s.v.info.Geometry.PGSize / newBlockShare / block.Size); short != want {
		t.Fatalf("%d short writes to new blocks are accepted, want %d", short, want)
	}
	s.mu.fresh = 0
	for i := range quorum.Member(3) {
		if !fits() {
			t.Fatalf("a short write is refused with %d critical disks", i)
		}
		s.input(pg.Input{Kind: pg.Acked, Member: i, Ack: &wire.Ack{
			Identity: wire.Identity{Epoch: 1}, SCL: s.mu.machine.Tail(), Stamp: wire.Stamp(1 << 62), Full: true, Critical: true,
		}})
	}
	if fits() || !fits(wire.Run{Kind: wire.RunData, Count: 1}) {
		t.Error("with three critical disks, only overwrites must be accepted")
	}
}

// TestL9GatewayReportsIntactCopies checks that a full copy is intact, and a damaged or unreachable one is not.
func TestL9GatewayReportsIntactCopies(t *testing.T) {
	t.Parallel()
	s := newScripted(t)
	ms := s.membership.Load()
	for i := range ms.members {
		ms.members[i] = metadata.Segment{ID: block.SegmentID{byte(i + 1)}, Hydrated: true}
	}
	ms.cfg.Segments, ms.cfg.Sets = ms.members, [][]int{{0, 1, 2, 3, 4, 5}}
	s.full(true, 0)
	s.input(pg.Input{Kind: pg.Down, Member: 1})
	s.input(pg.Input{Kind: pg.Acked, Member: 2, Ack: &wire.Ack{Identity: wire.Identity{Epoch: 1}, Stamp: wire.Stamp(1 << 62), Damaged: true}})
	if l, _ := s.incompleteCopies(); l.Copies != 0b000111 || l.Intact != 0b111001 {
		t.Errorf("incomplete %06b, intact %06b", l.Copies, l.Intact)
	}
}

// TestD12DisconnectDuringOverwriteCheck covers a write to full disks, which waits for a segment to say
// whether its blocks exist. Its client disconnects, so it must not replace acknowledged data.
func TestD12DisconnectDuringOverwriteCheck(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.limitCapacity(20 * block.MiB)
	s.meta.volume.Geometry = block.Geometry{Size: 64 * block.MiB, PGSize: 32 * block.MiB}
	g := s.open()
	g.fillUp(30 * block.MiB)
	g.write(0, fill('n', block.Size))
	dead, buf := newTestWaiter(), buffer(fill('o', block.Size))
	defer buf.Release()
	dead.gone.Store(true) // the gateway looks only after a wait
	g.h.Write(0, buf, dead)
	g.h.Kick()
	dead.wantDropped(t, "an overwrite")
	g.wantBytes(0, fill('n', block.Size))
}
