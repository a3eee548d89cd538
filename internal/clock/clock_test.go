package clock_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/clock"
)

func fired(t *testing.T, tm clock.Timer) bool {
	t.Helper()
	select {
	case <-tm.C():
		return true
	default:
		return false
	}
}

func TestFakeFiresOnlyWhatIsDueInOrder(t *testing.T) {
	f := clock.NewFake(time.Time{})
	late, early := f.NewTimer(2*time.Second), f.NewTimer(time.Second)
	f.Advance(time.Second - 1)
	if fired(t, early) || fired(t, late) {
		t.Fatal("a timer fired before its deadline")
	}
	f.Advance(1)
	if !fired(t, early) || fired(t, late) {
		t.Fatal("at one second exactly the early timer must have fired, the late one not")
	}
	f.Advance(time.Hour)
	if at := <-late.C(); !at.Equal(f.Now().Add(-time.Hour + time.Second)) {
		t.Fatalf("the late timer's tick says %v, not its deadline", at)
	}
}

func TestFakeStopAndResetLeaveNoStaleTick(t *testing.T) {
	f := clock.NewFake(time.Time{})
	tm := f.NewTimer(time.Second)
	f.Advance(time.Second)
	if tm.Stop() {
		t.Fatal("Stop says that a fired timer was running")
	}
	if fired(t, tm) {
		t.Fatal("a tick survived Stop")
	}
	tm.Reset(time.Second)
	f.Advance(time.Second)
	if tm.Reset(time.Minute) || fired(t, tm) {
		t.Fatal("a tick survived Reset")
	}
	if !tm.Stop() || f.Running() != 0 {
		t.Fatal("Stop did not stop a running timer")
	}
}

func TestFakeZeroTimerFiresAtOnce(t *testing.T) {
	f := clock.NewFake(time.Time{})
	if !fired(t, f.NewTimer(0)) || !fired(t, f.NewTimer(-1)) {
		t.Fatal("a timer that is due already must fire at once")
	}
}

func TestFakeAwaitRunning(t *testing.T) {
	f := clock.NewFake(time.Time{})
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	done := make(chan struct{})
	go func() {
		<-f.After(time.Second)
		close(done)
	}()
	if err := f.AwaitRunning(ctx, 1); err != nil {
		t.Fatal(err)
	}
	f.Advance(time.Second)
	<-done
	short, stop := context.WithCancel(ctx)
	stop()
	if f.AwaitRunning(short, 1) == nil {
		t.Fatal("AwaitRunning returned nil with no timer running")
	}
}

func TestFakeAwaitDue(t *testing.T) {
	f := clock.NewFake(time.Time{})
	f.NewTimer(time.Second)
	f.Advance(time.Second / 2)
	if err := f.AwaitDue(t.Context(), time.Second/2); err != nil {
		t.Fatal(err)
	}
	short, stop := context.WithCancel(t.Context())
	stop()
	if f.AwaitDue(short, time.Second) == nil {
		t.Fatal("AwaitDue returned nil with no timer due then")
	}
}

func TestRealMovesForward(t *testing.T) {
	c := clock.Real()
	before := c.Now()
	tm := c.NewTimer(time.Millisecond)
	<-tm.C()
	<-c.After(time.Millisecond)
	if d := c.Now().Sub(before); d < 2*time.Millisecond {
		t.Fatalf("two timers of 1 ms took %v", d)
	}
	if tm.Reset(time.Hour) || !tm.Stop() {
		t.Fatal("Reset or Stop of a real timer returned the wrong state")
	}
}

func TestSleepEndsWithTheTimerOrTheContext(t *testing.T) {
	f := clock.NewFake(time.Unix(1, 0))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	slept := make(chan bool, 1)
	go func() { slept <- clock.Sleep(ctx, f, time.Hour) }()
	if err := f.AwaitDue(ctx, time.Hour); err != nil {
		t.Fatal(err)
	}
	f.Advance(time.Hour)
	if !<-slept {
		t.Error("Sleep returned false after the time had passed")
	}
	cancel()
	if clock.Sleep(ctx, f, time.Hour) {
		t.Error("Sleep returned true, but the context had ended and no time had passed")
	}
}

func TestEveryRepeatsUntilTheContextEnds(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	calls := 0
	clock.Every(ctx, time.Millisecond, func() {
		if calls++; calls == 3 {
			cancel()
		}
	})
	if calls < 3 {
		t.Errorf("Every returned after %d calls, before the context ended", calls)
	}
}

func TestWaitAndSleepOrWakeEndEarly(t *testing.T) {
	f, wake := clock.NewFake(time.Unix(0, 0)), make(chan struct{})
	close(wake)
	if !clock.SleepOrWake(t.Context(), f, time.Hour, wake) {
		t.Error("SleepOrWake returned false after a wake-up")
	}
	if err := clock.Wait(t.Context(), f, 0); err != nil {
		t.Errorf("Wait after its timer fired: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := clock.Wait(ctx, f, time.Hour); !errors.Is(err, context.Canceled) || f.Running() != 0 {
		t.Errorf("Wait with a canceled context: %v, and %d timers still run", err, f.Running())
	}
}

func TestWithTimeoutFollowsItsClock(t *testing.T) {
	f := clock.NewFake(time.Unix(0, 0))
	ctx, cancel := clock.WithTimeout(t.Context(), f, time.Minute)
	defer cancel()
	if f.Advance(time.Minute - 1); f.Running() != 1 || ctx.Err() != nil {
		t.Fatal("the timeout came early")
	}
	f.Advance(1)
	<-ctx.Done()
	if err := context.Cause(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the cause is %v", err)
	}
}
