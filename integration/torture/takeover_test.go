//go:build system

package torture

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/seeds"
	"github.com/sextantdisk/sextant/internal/vfs/vfstest"
)

// counters has a holder's last value in each group.
type counters [firstGroups]uint64

// holder is a machine that writes rising values to its own block of each group. It does not know when
// it has lost the volume, and keeps trying at both gateways.
type holder struct {
	number int
	conn   atomic.Pointer[stamp.Conn]
	acked  [firstGroups]atomic.Uint64
	left   counters // what its successor read first
}

func (h *holder) name() string { return fmt.Sprint("web", h.number) }

func (h *holder) blockIn(group int) block.Offset {
	return blocksOf(group) + block.Offset(h.number*block.Size)
}

func (h *holder) write(ctx context.Context, w *Environment) {
	p, value := make([]byte, block.Size), uint64(0)
	// Every other holder starts at its predecessor's gateway.
	for try := h.number / 2; pause(ctx, 4*dialWait) == nil; try++ {
		dialing, cancel := context.WithTimeout(ctx, 2*ioTimeout)
		c, err := stamp.Dial(dialing, w.Cluster.URI(try%gateways, volumeName+"/"+h.name()))
		if cancel(); err != nil {
			continue
		}
		stop := context.AfterFunc(ctx, c.Abandon)
		for h.conn.Store(c); err == nil; {
			value++
			binary.LittleEndian.PutUint64(p, value)
			if err = c.Write(p, h.blockIn(int(value%firstGroups))); err == nil {
				h.acked[value%firstGroups].Store(value)
			}
		}
		stop()
		c.Abandon()
	}
}

// read returns the values that another holder has left in the volume.
func (h *holder) read(t *testing.T, of *holder) (found counters) {
	t.Helper()
	p := make([]byte, block.Size)
	for g := range found {
		await(t, "readable for "+h.name(), func() bool { c := h.conn.Load(); return c != nil && c.Read(p, of.blockIn(g)) == nil })
		found[g] = binary.LittleEndian.Uint64(p)
	}
	return found
}

// TestU3TakeoversUnderFaults moves an exclusive volume from one writer to the next during a chapter of
// random faults. What each successor reads first must contain every write that its predecessor ever had
// acknowledged, and must be unchanged after the faults have ended.
func TestU3TakeoversUnderFaults(t *testing.T) {
	t.Parallel()
	for _, s := range seeds.For(t, cmp.Or(*seed, 1), 1) {
		t.Run(fmt.Sprint(s), func(t *testing.T) { takeoversUnderFaults(t, s) })
	}
}

func takeoversUnderFaults(t *testing.T, s uint64) {
	w := startEnvironment(t, Config{Seed: s, Binary: cluster.Build(t), Dir: t.TempDir(), Small: vfstest.Ext4(t, smallDisk)})
	chapter := (&planner{seed: s}).next(defaultChapter)
	t.Logf("repeat the plan with -torture.seed %d\n%v", s, chapter)
	ctx, cancel := context.WithCancel(t.Context())
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer cancel()

	var all []*holder
	takeOver := func() {
		h := &holder{number: len(all)}
		tasks.Go(func() { h.write(ctx, w) }) // it does not wait for the command (U5)
		await(t, "held by "+h.name(), func() bool {
			_, err := w.Cluster.Sextant(ctx, "volume", "hold", volumeName, h.name(), "--force")
			return err == nil
		})
		if len(all) > 0 {
			former := all[len(all)-1]
			former.left = h.read(t, former)
		}
		await(t, "written by "+h.name(), func() bool { return h.acked[0].Load() > 0 })
		all = append(all, h)
	}
	takeOver()
	healed := make(chan error, 1)
	tasks.Go(func() { healed <- (&injector{env: w, moveTo: func(int) {}, say: t.Logf}).run(ctx, chapter) })
	for len(healed) == 0 && pause(ctx, time.Second) == nil {
		takeOver()
	}
	if err := cmp.Or(<-healed, w.settle(ctx, recoveryMax)); err != nil {
		t.Fatal(err)
	}
	takeOver()

	last := all[len(all)-1]
	for _, h := range all[:len(all)-1] {
		if now := last.read(t, h); now != h.left {
			t.Errorf("writes of %s took effect after the takeover: %v became %v", h.name(), h.left, now)
		}
		for g, left := range h.left {
			if acked := h.acked[g].Load(); acked > left {
				t.Errorf("%s had value %d acknowledged in group %d, but its successor read %d", h.name(), acked, g, left)
			}
		}
	}
	t.Logf("%d takeovers", len(all)-1)
}
