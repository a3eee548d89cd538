package volume

import (
	"bytes"
	"errors"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/volume/pg"
)

// wantDropped checks that a change was dropped because its client had disconnected.
func (w *testWaiter) wantDropped(t *testing.T, what string) {
	t.Helper()
	if err := w.err(t); !errors.Is(err, block.Closed) {
		t.Errorf("%s of a disconnected client: %v, want it dropped", what, err)
	}
}

// change starts a change without payload.
func (h *Handle) change(f func(h *Handle, w Waiter)) *testWaiter {
	w := newTestWaiter()
	f(h, w)
	h.Kick()
	return w
}

// TestD12DisconnectWhileWaitingForAdmission checks that a write waiting for admission is dropped if
// its client disconnects, whether that is noticed during the wait or on admission. Its bytes are
// released, and a connected client proceeds.
func TestD12DisconnectWhileWaitingForAdmission(t *testing.T) {
	t.Parallel()
	g := newSystem(t).open()
	g.write(0, fill('.', 2*block.Size))
	for name, early := range map[string]bool{"while it waits": true, "when there is room": false} {
		v := g.v
		if !v.pending.try(maxPendingBytes) {
			t.Fatal("no room in an idle volume")
		}
		dead, alive := newTestWaiter(), newTestWaiter()
		returned := make(chan struct{}, 2)
		for i, w := range []*testWaiter{dead, alive} {
			go func() {
				h, b := v.NewHandle(), buffer(fill('a'+byte(i), block.Size))
				h.Write(block.Offset(i*block.Size), b, w)
				h.Kick()
				b.Release()
				returned <- struct{}{}
			}()
		}
		eventually(t, "both to wait", func() bool { return v.pending.waiters.Load() == 2 })
		dead.gone.Store(true)
		if early {
			dead.wantDropped(t, name)
		}
		v.pending.release(maxPendingBytes)
		if !early {
			dead.wantDropped(t, name)
		}
		if err := alive.err(t); err != nil {
			t.Errorf("%s: the connected client: %v", name, err)
		}
		<-returned
		<-returned
		g.wantBytes(0, append(fill('.', block.Size), fill('b', block.Size)...))
		eventually(t, "all room to be free", func() bool { return v.pending.used.Load() == 0 })
	}
}

// TestA6EditOfAReplacedClient covers a partial-block write, which reads the block before it gets an
// LSN. In the meantime its client reconnects and writes the same bytes again.
func TestA6EditOfAReplacedClient(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('.', block.Size))
	g.awaitComplete(0, all...)
	var release []func()
	for _, n := range s.nodes {
		release = append(release, n.stallIO(faultfs.Read))
	}
	dead := g.h.startWrite(10, []byte("older"))
	dead.cut.Store(true)
	newer := g.v.NewHandle().startWrite(10, []byte("newer"))
	for _, r := range release {
		r()
	}
	dead.wantDropped(t, "a write")
	if err := newer.err(t); err != nil {
		t.Fatal(err)
	}
	want := fill('.', block.Size)
	copy(want[10:], "newer")
	g.wantBytes(0, want)
	late := newTestWaiter()
	late.cut.Store(true)
	b := buffer(fill('x', block.Size))
	h := g.v.NewHandle()
	h.Write(0, b, late)
	h.Kick()
	b.Release()
	late.wantDropped(t, "a write that did not wait")
	g.wantBytes(0, want)
}

// TestD12DisconnectWhileWaitingForPlacement checks that a change waiting for its group to be placed
// is dropped if its client disconnects, and that a newer write still completes.
func TestD12DisconnectWhileWaitingForPlacement(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	s.meta.set(func() { s.meta.err = block.Errorf(block.Unavailable, "no nodes") })
	write := g.h.startWrite(0, fill('a', block.Size))
	edit := g.h.startWrite(2*block.Size+5, fill('a', 7))
	newer := g.v.NewHandle().startWrite(block.Size, fill('b', block.Size))
	eventually(t, "the placement request", func() (asked bool) { s.meta.set(func() { asked = s.meta.ensure > 0 }); return asked })
	write.gone.Store(true)
	edit.gone.Store(true)
	s.meta.set(func() { s.meta.err = nil })
	write.wantDropped(t, "a write")
	edit.wantDropped(t, "a write of a part of a block")
	if err := newer.err(t); err != nil {
		t.Error(err)
	}
	g.wantBytes(0, append(append(fill(0, block.Size), fill('b', block.Size)...), fill(0, block.Size)...))
}

// TestD12DisconnectWhileGroupOpens checks the same for a change that waits for its group to open
// while too few copies are up.
func TestD12DisconnectWhileGroupOpens(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	g := s.open()
	g.write(0, fill('.', 5*block.Size))
	g.close()
	for _, n := range s.nodes[:3] {
		n.kill()
	}
	g = s.open()
	var dead []*testWaiter
	var newer *testWaiter
	for i, f := range []func(h *Handle, w Waiter){
		func(h *Handle, w Waiter) { b := buffer(fill('a', block.Size)); h.Write(0, b, w); b.Release() },
		func(h *Handle, w Waiter) { h.Zero(block.Size, block.Size, true, w) },
		func(h *Handle, w Waiter) { h.Trim(2*block.Size, block.Size, w) },
		func(h *Handle, w Waiter) { b := buffer(fill('a', 7)); h.Write(3*block.Size+9, b, w); b.Release() },
	} {
		dead = append(dead, g.h.change(f))
		if i == 0 { // a newer write that overlaps it
			newer = g.v.NewHandle().startWrite(0, []byte("newer"))
		}
	}
	for _, w := range dead {
		if !w.pending() {
			t.Fatal("a write completed without a quorum")
		}
		w.gone.Store(true)
	}
	for _, n := range s.nodes[:3] {
		n.start()
	}
	for _, w := range dead {
		w.wantDropped(t, "a change")
	}
	if err := newer.err(t); err != nil {
		t.Error(err)
	}
	g.wantBytes(0, append([]byte("newer"), fill('.', 5*block.Size-5)...))
}

// TestD12NewerWaitsForOlder checks that a write that arrives just after its group was placed does
// not overtake the writes that waited for the placement. Reads can already use the group.
func TestD12NewerWaitsForOlder(t *testing.T) {
	t.Parallel()
	g := newSystem(t).open()
	placed, resume := make(chan struct{}), make(chan struct{})
	older := newTestWaiter()
	o := g.v.newWriteOp(older, 0)
	if g.v.groups.place(0, func(b *outbox, x *group, err error) {
		if err != nil {
			t.Error(err)
			return
		}
		close(placed)
		<-resume
		buf := buffer(fill('o', block.Size))
		g.v.writeBlocks(b, o, x, block.Piece{Length: block.Size}, buf.Bytes(), buf)
		x.step(b, pg.Input{Kind: pg.Collect})
		o.pieceDone(b, nil)
		buf.Release()
	}) != nil {
		t.Fatal("the group is there already")
	}
	<-placed
	newer := g.v.NewHandle().startWrite(0, fill('n', block.Size))
	zero := g.v.NewHandle().change(func(h *Handle, w Waiter) { h.Zero(0, 100, true, w) })
	if !newer.pending() || !zero.pending() {
		t.Error("a newer change did not wait")
	}
	g.wantBytes(0, fill(0, block.Size))
	close(resume)
	for _, w := range []*testWaiter{older, newer, zero} {
		if err := w.err(t); err != nil {
			t.Error(err)
		}
	}
	g.wantBytes(0, append(fill(0, 100), fill('n', block.Size-100)...))
	if g.v.groups.unplaced(0) {
		t.Error("the group is not placed")
	}
	eventually(t, "changes to find the group at once", func() bool { return g.v.groups.writable(0) != nil })
}

// TestD12PromptWritesSkipDisconnectCheck checks that changes that did not wait never check the
// client's socket, which would cost a system call.
func TestD12PromptWritesSkipDisconnectCheck(t *testing.T) {
	t.Parallel()
	g := newSystem(t).open()
	g.write(0, fill('.', 64*block.Size))
	for i := range 100 {
		w := g.h.startWrite(block.Offset(i%64*block.Size), bytes.Repeat([]byte{byte(i) + 1}, block.Size))
		if err := w.err(t); err != nil {
			t.Fatal(err)
		}
		if n := w.asked.Load(); n != 0 {
			t.Fatalf("a write that did not wait checked %d times whether its client is connected", n)
		}
	}
}
