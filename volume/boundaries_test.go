package volume

import (
	"bytes"
	"errors"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/slab"
)

// maxRequest is the largest payload of a client request: nbd.MaxPayload.
const maxRequest = 32 * block.MiB

// sized returns a system with the given volume and group sizes.
func sized(t *testing.T, size, pg block.ByteCount) *system {
	t.Helper()
	s := newSystem(t)
	s.meta.volume.Geometry = block.Geometry{Size: size, PGSize: pg}
	if err := s.meta.volume.Geometry.Check(); err != nil {
		t.Fatal(err)
	}
	return s
}

// TestB1LongestRequestsAtOddOffsets checks that a read or write of the largest payload works at any
// offset, up to the last byte of a volume whose last group has three blocks. Rounded out to whole
// blocks, such a read is larger than any buffer.
func TestB1LongestRequestsAtOddOffsets(t *testing.T) {
	t.Parallel()
	const size = maxRequest + 4*block.MiB + 3*block.Size
	g := sized(t, size, 12*block.MiB).open()
	model := make([]byte, size)
	rand.NewChaCha8([32]byte{1}).Read(model[:maxRequest+512])
	g.write(512, model[512:512+maxRequest])
	clear(model[:512])
	same := func(off, n block.ByteCount) {
		t.Helper()
		if got := g.read(block.Offset(off), int(n)); !bytes.Equal(got, model[off:off+n]) {
			t.Fatalf("%d bytes at %d differ from byte %d on", n, off, differ(got, model[off:off+n]))
		}
	}
	for _, off := range []block.ByteCount{0, 1, 511, 512, block.Size - 1, block.Size, size - maxRequest - 1, size - maxRequest} {
		same(off, maxRequest)
	}
	same(4095, maxRequest-4094)
	same(4095, maxRequest-1)
	copy(model[size-maxRequest+0:], fill('e', int(maxRequest)))
	g.write(block.Offset(size-maxRequest), model[size-maxRequest:])
	same(size-maxRequest-1, maxRequest)
	same(size-maxRequest, maxRequest)
}

// TestB1ReadsOfAllShapes checks that a read returns exactly the requested bytes, wherever it starts
// and ends. Long reads are split into parts.
func TestB1ReadsOfAllShapes(t *testing.T) {
	t.Parallel()
	g := newSystem(t).open()
	model := make([]byte, 4*testPG)
	rand.NewChaCha8([32]byte{2}).Read(model)
	g.write(0, model)
	dice := rand.New(rand.NewPCG(3, 3))
	near := func(n int) int { return n + dice.IntN(5) - 2 }
	for range 400 {
		off := near(2 + dice.IntN(20)*block.Size)
		if dice.IntN(3) == 0 {
			off = near(int(testPG) - dice.IntN(90)*block.Size)
		}
		n := max(1, near([]int{0, 1, 2, 63, 64, 65, 130}[dice.IntN(7)]*block.Size))
		if got := g.read(block.Offset(off), n); !bytes.Equal(got, model[off:off+n]) {
			t.Fatalf("%d bytes at %d differ from byte %d on", n, off, differ(got, model[off:off+n]))
		}
	}
}

// TestB4LongestRangesWithoutPayload checks zeroes, trims and maps of 4 GiB - 1 bytes, the largest
// NBD request, at odd offsets. It covers one large group, many groups, and the end of the largest
// volume.
func TestB4LongestRangesWithoutPayload(t *testing.T) {
	t.Parallel()
	const most = block.ByteCount(math.MaxUint32)
	for name, shape := range map[string]struct{ size, pg, at block.ByteCount }{
		"one group":      {16 * block.GiB, 10 * block.GiB, block.GiB + 1},
		"two groups":     {16 * block.GiB, 10 * block.GiB, 8*block.GiB + 4095},
		"largest groups": {block.MaxVolumeSize, block.MaxPGSize, block.MaxVolumeSize - most},
		"most groups":    {block.MaxVolumeSize, 128 * block.MiB, block.MaxVolumeSize - most},
		"a short end":    {9*block.GiB + 3*block.Size, 128 * block.MiB, 9*block.GiB + 3*block.Size - most},
	} {
		t.Run(name, func(t *testing.T) {
			g := sized(t, shape.size, shape.pg).open()
			first, last := block.Offset(shape.at), block.Offset(shape.at+most-1)
			from, to := first-first%block.Size, last-last%block.Size
			for round, clear := range []func(*Handle, Waiter){
				func(h *Handle, w Waiter) { h.Zero(first, most, true, w) },
				func(h *Handle, w Waiter) { h.Zero(first, most, false, w) },
				func(h *Handle, w Waiter) { h.Trim(first, most, w) },
			} {
				g.write(from, fill('a', block.Size))
				g.write(to, fill('z', block.Size))
				g.must(clear)
				head, tail := fill('a', block.Size), fill('z', block.Size)
				if whole := first == from; round < 2 || whole {
					copy(head[first-from:], fill(0, block.Size))
				}
				if whole := last-to == block.Size-1; round < 2 || whole {
					copy(tail, fill(0, int(last-to)+1))
				}
				g.wantBytes(from, head)
				g.wantBytes(to, tail)
			}
			for at, left := first, most; left > 0; {
				var got []Extent
				g.must(func(h *Handle, w Waiter) { h.Map(at, left, func(e []Extent) { got = e }, w) })
				covered := block.ByteCount(0)
				for _, e := range got {
					covered += e.Length
				}
				if covered == 0 || covered > left {
					t.Fatalf("the map at %d covers %d bytes, but %d were requested", at, covered, left)
				}
				at, left = at+block.Offset(covered), left-covered
			}
		})
	}
}

// TestRangesBeyondTheEnd checks that a range is rejected if it starts or ends beyond the volume, or
// if its end overflows 64 bits.
func TestRangesBeyondTheEnd(t *testing.T) {
	t.Parallel()
	const size = block.MaxVolumeSize
	g := sized(t, size, 128*block.MiB).open()
	for _, r := range []struct {
		off block.Offset
		n   block.ByteCount
	}{
		{block.Offset(size), 1}, {block.Offset(size) - 1, 2}, {0, size + 1}, {math.MaxUint64, 1}, {math.MaxUint64, 2},
		{math.MaxUint64 - 4095, 4096}, {1, math.MaxUint64}, {block.Offset(size) - 512, maxRequest}, {5, 0},
	} {
		for name, op := range map[string]func(*Handle, Waiter){
			"zero": func(h *Handle, w Waiter) { h.Zero(r.off, r.n, true, w) },
			"trim": func(h *Handle, w Waiter) { h.Trim(r.off, r.n, w) },
			"map":  func(h *Handle, w Waiter) { h.Map(r.off, r.n, func([]Extent) { t.Error("told extents") }, w) },
			"read and write": func(h *Handle, w Waiter) {
				if r.n == 0 || r.n > maxRequest {
					w.Done(block.Errorf(block.Invalid, "no such buffer"))
					return
				}
				buf := slab.Get(int(r.n))
				defer buf.Release()
				read := newTestWaiter()
				h.Read(r.off, buf, read)
				if err := read.err(t); !errors.Is(err, block.Invalid) {
					t.Errorf("read of %d+%d: %v", r.off, r.n, err)
				}
				h.Write(r.off, buf, w)
			},
		} {
			w := newTestWaiter()
			op(g.h, w)
			g.h.Kick()
			if err := w.err(t); !errors.Is(err, block.Invalid) {
				t.Errorf("%s of %d+%d: %v", name, r.off, r.n, err)
			}
		}
	}
}

// TestR10PartialBlocksCountTowardAdmission checks the memory charged for partial blocks, which
// makes an unaligned zeroing request wait for admission like a write.
func TestR10PartialBlocksCountTowardAdmission(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		off  block.Offset
		n    block.ByteCount
		want block.ByteCount
	}{
		{0, block.Size, 0}, {0, 1, 1}, {1, 1, 1}, {1, block.Size - 1, 1}, {1, block.Size, 2}, {4095, 2, 2},
		{1, 2*block.Size - 1, 1}, {0, block.Size + 1, 1}, {4095, maxRequest, 2}, {block.Size, maxRequest, 0},
	} {
		if got := edgeBytes(c.off, c.n); got != c.want*block.Size {
			t.Errorf("%d+%d: %d bytes for edges, want %d blocks", c.off, c.n, got, c.want)
		}
	}
}
