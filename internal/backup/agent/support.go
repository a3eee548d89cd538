package agent

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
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

// byVolume returns a map's values in the order of their keys, so that requests do not depend on map order.
func byVolume[T any](m map[block.VolumeID]T) []T {
	all := make([]T, 0, len(m))
	for _, id := range slices.SortedFunc(maps.Keys(m), func(a, b block.VolumeID) int { return bytes.Compare(a[:], b[:]) }) {
		all = append(all, m[id])
	}
	return all
}
