package agent

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/clock"
)

// withTimeout is context.WithTimeout on an injected clock. The cancel function waits for the timer's goroutine.
func withTimeout(parent context.Context, c clock.Clock, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	timer, done := c.NewTimer(d), make(chan struct{})
	go func() {
		defer close(done)
		defer timer.Stop()
		select {
		case <-timer.C():
			cancel(context.DeadlineExceeded)
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		cancel(nil)
		<-done
	}
}

// random is a source of random numbers that is safe for concurrent use.
type random struct {
	mu sync.Mutex
	r  *rand.Rand
}

func newRandom(source rand.Source) *random {
	if source == nil {
		source = rand.NewPCG(rand.Uint64(), rand.Uint64())
	}
	return &random{r: rand.New(source)}
}

// duration returns a duration in [0, limit).
func (r *random) duration(limit time.Duration) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Duration(r.r.Int64N(int64(limit)))
}

func (r *random) shuffle(n int, swap func(i, j int)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.r.Shuffle(n, swap)
}
