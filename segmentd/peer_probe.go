package segmentd

import (
	"slices"
	"sync"

	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/wire"
)

// prober probes other daemons for the metadata service, which asks because a daemon whose
// heartbeats stop may be alive, with only its path to the service broken.
type prober struct {
	mu struct {
		sync.Mutex
		greeting []wireclient.Peer // probes in progress
		reached  []Reached
	}
}

// Reached is the result of probing another daemon.
type Reached struct {
	wireclient.Peer
	Yes bool
}

// takeResults returns the results since the last call.
func (w *prober) takeResults() (found []Reached) {
	w.mu.Lock()
	defer w.mu.Unlock()
	found, w.mu.reached = w.mu.reached, nil
	return found
}

// begin records that daemon p is being probed. It returns false instead if a probe of p is already
// running, or if the next heartbeat has no room for another result.
func (w *prober) begin(p wireclient.Peer) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.Contains(w.mu.greeting, p) || len(w.mu.greeting)+len(w.mu.reached) >= metadata.MaxAsked {
		return false
	}
	w.mu.greeting = append(w.mu.greeting, p)
	return true
}

func (w *prober) end(found Reached) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.greeting = slices.DeleteFunc(w.mu.greeting, func(p wireclient.Peer) bool { return p == found.Peer })
	w.mu.reached = append(w.mu.reached, found)
}

// probe checks in the background whether the given daemons are reachable. Each result is sent in
// the first heartbeat after it is known. Results must not wait for each other: a responsive daemon
// whose result was held up by an unresponsive one would count as unreachable too (L6).
func (r *reporter) probe(peers []wireclient.Peer) {
	for _, p := range peers {
		if !r.prober.begin(p) {
			continue
		}
		r.s.tasks.Go(func() {
			link, err := r.s.dialPeer(p, wire.Identity{})
			if err == nil {
				link.Close()
			}
			r.prober.end(Reached{p, err == nil})
		})
	}
}
