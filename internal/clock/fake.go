package clock

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Fake is a clock that stands still until Advance moves it.
type Fake struct {
	mu struct {
		sync.Mutex
		now     time.Time
		elapsed time.Duration // total time added by Advance and Suspend
		running []*fakeTimer  // sorted by deadline, then by start order
		changed chan struct{} // closed and replaced when running changes
	}
}

// NewFake returns a clock set to start. If start is zero, it uses a fixed date in 2026.
func NewFake(start time.Time) *Fake {
	if start.IsZero() {
		start = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)
	}
	f := &Fake{}
	f.mu.now = start
	f.mu.changed = make(chan struct{})
	return f
}

// Now returns the time as of the last Advance.
func (f *Fake) Now() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.now
}

// Elapsed returns the total time added by Advance and Suspend.
func (f *Fake) Elapsed() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.elapsed
}

// Suspend simulates suspending the machine for d: Elapsed advances, but Now and the timers do not.
func (f *Fake) Suspend(d time.Duration) {
	if d < 0 {
		panic("clock: cannot move a fake clock backwards")
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.elapsed += d
}

// NewTimer returns a timer that fires during the Advance call that reaches its deadline.
func (f *Fake) NewTimer(d time.Duration) Timer {
	t := &fakeTimer{clock: f, c: make(chan time.Time, 1)}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.startLocked(t, d)
	return t
}

// After is shorthand for NewTimer(d).C().
func (f *Fake) After(d time.Duration) <-chan time.Time { return f.NewTimer(d).C() }

// Advance moves the clock forward by d, which must not be negative, and fires the timers that
// become due.
func (f *Fake) Advance(d time.Duration) {
	if d < 0 {
		panic("clock: cannot move a fake clock backwards")
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	end := f.mu.now.Add(d)
	for len(f.mu.running) > 0 && !f.mu.running[0].due.After(end) {
		t := f.mu.running[0]
		f.mu.elapsed += t.due.Sub(f.mu.now)
		f.mu.now = t.due
		f.stopLocked(t)
		t.c <- t.due // cannot block: the channel is drained when a timer starts
	}
	f.mu.elapsed += end.Sub(f.mu.now)
	f.mu.now = end
}

// Running returns the number of pending timers.
func (f *Fake) Running() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.mu.running)
}

// AwaitRunning waits until at least n timers are pending. A test calls it before Advance, to be
// sure that the goroutine under test has armed its timer.
func (f *Fake) AwaitRunning(ctx context.Context, n int) error {
	return f.await(ctx, func() bool { return len(f.mu.running) >= n })
}

// AwaitDue waits until some timer is due exactly d from now. A test that knows a goroutine's
// interval can thus wait for it to arm its timer, regardless of other timers.
func (f *Fake) AwaitDue(ctx context.Context, d time.Duration) error {
	return f.await(ctx, func() bool {
		return slices.ContainsFunc(f.mu.running, func(t *fakeTimer) bool { return t.due.Equal(f.mu.now.Add(d)) })
	})
}

// await waits until done returns true. It calls done with the lock held.
func (f *Fake) await(ctx context.Context, done func() bool) error {
	for {
		f.mu.Lock()
		enough, changed := done(), f.mu.changed
		f.mu.Unlock()
		if enough {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (f *Fake) startLocked(t *fakeTimer, d time.Duration) {
	select {
	case <-t.c: // discard a stale tick that was never received
	default:
	}
	if d <= 0 {
		t.c <- f.mu.now
		return
	}
	t.due = f.mu.now.Add(d)
	at, _ := slices.BinarySearchFunc(f.mu.running, t, func(r, t *fakeTimer) int {
		if r.due.After(t.due) {
			return 1
		}
		return -1
	})
	f.mu.running = slices.Insert(f.mu.running, at, t)
	f.notifyLocked()
}

func (f *Fake) stopLocked(t *fakeTimer) bool {
	at := slices.Index(f.mu.running, t)
	if at < 0 {
		return false
	}
	f.mu.running = slices.Delete(f.mu.running, at, at+1)
	f.notifyLocked()
	return true
}

func (f *Fake) notifyLocked() {
	close(f.mu.changed)
	f.mu.changed = make(chan struct{})
}

type fakeTimer struct {
	clock *Fake
	c     chan time.Time
	due   time.Time // guarded by clock.mu
}

func (t *fakeTimer) C() <-chan time.Time { return t.c }

func (t *fakeTimer) Stop() bool {
	t.clock.mu.Lock()
	defer t.clock.mu.Unlock()
	running := t.clock.stopLocked(t)
	select {
	case <-t.c:
	default:
	}
	return running
}

func (t *fakeTimer) Reset(d time.Duration) bool {
	t.clock.mu.Lock()
	defer t.clock.mu.Unlock()
	running := t.clock.stopLocked(t)
	t.clock.startLocked(t, d)
	return running
}
