package segmentd

import (
	"slices"
	"sync"

	"github.com/sextantdisk/sextant/segmentd/contact"
	"github.com/sextantdisk/sextant/wire"
)

// A daemon that the metadata service does not hear may live: only its way there may be broken. So
// other daemons are asked whether they reach it.

// reachedMax bounds the results in one heartbeat. The leader refuses more (metadata.MaxAsked).
const reachedMax = 64

// witness is what this daemon is asked, and what it has found.
type witness struct {
	mu struct {
		sync.Mutex
		greeting []contact.Peer // under way
		reached  []Reached
	}
}

// Reached says whether another daemon answers this one.
type Reached struct {
	contact.Peer
	Yes bool
}

// take gives what was found since the last time.
func (w *witness) take() (found []Reached) {
	w.mu.Lock()
	defer w.mu.Unlock()
	found, w.mu.reached = w.mu.reached, nil
	return found
}

// begin reports whether a greeting of p may begin: none is under way, and its result fits
// into the next heartbeat.
func (w *witness) begin(p contact.Peer) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.Contains(w.mu.greeting, p) || len(w.mu.greeting)+len(w.mu.reached) >= reachedMax {
		return false
	}
	w.mu.greeting = append(w.mu.greeting, p)
	return true
}

func (w *witness) end(found Reached) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.greeting = slices.DeleteFunc(w.mu.greeting, func(p contact.Peer) bool { return p == found.Peer })
	w.mu.reached = append(w.mu.reached, found)
}

// askAround greets these daemons in the background. Each result goes into the first heartbeat
// after it: if a silent daemon delayed the others, they would count as unreachable, too (L6).
func (r *reporter) askAround(peers []contact.Peer) {
	for _, p := range peers {
		if !r.witness.begin(p) {
			continue
		}
		r.s.spawn(func() {
			link, err := r.s.dialPeer(p, wire.Identity{})
			if err == nil {
				link.Close()
			}
			r.witness.end(Reached{p, err == nil})
		})
	}
}
