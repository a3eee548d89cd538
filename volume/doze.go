package volume

import (
	"sync/atomic"
	"time"
)

// dozeAfter is for how long there is nothing to look at before a goroutine that looks
// from time to time goes to sleep: waking it costs more than a look.
const dozeAfter = time.Second

// doze lets a goroutine sleep that looks at something from time to time, while there
// is nothing to look at: a gateway at rest costs nothing.
type doze struct {
	asleep atomic.Bool
	call   chan struct{}
}

func newDoze() doze { return doze{call: make(chan struct{}, 1)} }

// wake is called by whoever has made something to look at.
func (d *doze) wake() {
	if d.asleep.Load() && d.asleep.CompareAndSwap(true, false) {
		select {
		case d.call <- struct{}{}:
		default: // an earlier sleeper left without taking its call
		}
	}
}

// sleep returns when there is something to look at, or when done is closed. What
// came just before it is found by busy, and what comes later calls wake.
func (d *doze) sleep(done <-chan struct{}, busy func() bool) {
	d.asleep.Store(true)
	if busy() && d.asleep.CompareAndSwap(true, false) {
		return
	}
	select {
	case <-d.call:
	case <-done:
	}
}
