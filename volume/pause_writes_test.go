package volume

import (
	"sync"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
)

func TestK56PauseHoldsNewWrites(t *testing.T) {
	t.Parallel()
	g := newSystem(t).open()
	before, after := fill(1, block.Size), fill(2, block.Size)
	for _, hangUp := range []bool{false, true} {
		h, w := g.v.NewHandle(), newTestWaiter()
		g.write(0, after)
		batched, data := newTestWaiter(), buffer(before)
		h.Write(0, data, batched)
		data.Release()

		resume := (&Tap{v: g.v}).PauseWrites()
		var client sync.WaitGroup
		client.Go(func() {
			data := buffer(after)
			defer data.Release()
			h.Write(0, data, w)
			h.Kick()
		})
		testutil.Must(t, batched.err(t))
		g.wantBytes(0, before)
		if !w.pending() {
			t.Error("a write completed during the pause")
		}
		w.gone.Store(hangUp)
		resume()
		client.Wait()
		if err := w.err(t); (err != nil) != hangUp {
			t.Fatalf("client disconnected: %v; the write returned %v", hangUp, err)
		}
		g.wantBytes(0, map[bool][]byte{false: after, true: before}[hangUp])
	}
}
