package volume

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// A daemon falls silent in the middle of a reply, while the gateway gets no CPU for ten seconds. The
// read goes to another copy when the gateway itself has waited for a second, and not by way of the
// connection's own deadline (L4).
func TestR15ReplyThatStopsHalfwayIsAbandoned(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	mood := newPausableClock()
	g := s.openOn(mood)
	p := fill('a', 32*block.Size) // the relay forwards at most half of it at a time
	g.write(0, p)
	g.awaitComplete(0, all...)
	silent := g.prefer(2)
	g.v.hedgeBudget.tokens.Store(0)
	d := silent.deadline.Load()

	gate := make(chan struct{})
	defer close(gate)
	var forwarded atomic.Int64
	stop := func(chunk []byte) {
		if len(chunk) > block.Size && forwarded.Add(int64(len(chunk))) > 64<<10 {
			<-gate
		}
	}
	s.nodes[2].relay.spit.Store(&stop)
	began := time.Now()
	w, got := g.h.startRead(0, len(p))
	eventually(t, "the reply to stop", func() bool { return silent.midReply.Load() != 0 || !w.pending() })
	mood.slept.Store(int64(10 * rehedgeDelay))
	if err := w.err(t); err != nil || differ(got.Bytes(), p) >= 0 {
		t.Fatalf("the read failed, or returned other bytes: %v", err)
	}
	if why := d.cause(nil); why == nil || !strings.Contains(why.Error(), "halfway") {
		t.Errorf("the connection ended because of: %v", why)
	}
	if ran := time.Since(began); ran < rehedgeDelay-maxWatchStep { // the pause counts as one step
		t.Errorf("the reply was abandoned when the gateway had run for %v", ran)
	}
}
