package agent

import (
	"context"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
)

// lack is what the backup of a volume lacks.
type lack int

const (
	nothing lack = iota
	latest       // what somebody wrote last
	groups       // some groups, or all: that may take hours
)

// tendAtOnce is how many volumes are backed up side by side that lack the same.
const tendAtOnce = 2

// turns are those of volumes that nobody uses. Those that lack little do not wait for those that lack much, and one that
// cannot be saved now does not hold up the others.
type turns struct {
	clock  clock.Clock
	tasks  sync.WaitGroup
	places map[lack]chan struct{}

	mu    sync.Mutex
	given map[block.VolumeID]bool      // who waits for a turn, or has it
	rests map[block.VolumeID]time.Time // who gets none until then
}

func newTurns(c clock.Clock) *turns {
	return &turns{
		clock:  c,
		places: map[lack]chan struct{}{latest: make(chan struct{}, tendAtOnce), groups: make(chan struct{}, tendAtOnce)},
		given:  map[block.VolumeID]bool{}, rests: map[block.VolumeID]time.Time{},
	}
}

// has reports whether a volume needs no turn now: it waits for one already, or rests.
func (t *turns) has(id block.VolumeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.clock.Now().Before(t.rests[id]) {
		return true
	}
	delete(t.rests, id)
	return t.given[id]
}

// give has a volume take its turn as soon as there is a place.
func (t *turns) give(ctx context.Context, id block.VolumeID, lacks lack, take func()) {
	t.mu.Lock()
	t.given[id] = true
	t.mu.Unlock()
	t.tasks.Go(func() {
		defer func() {
			t.mu.Lock()
			delete(t.given, id)
			t.mu.Unlock()
		}()
		select {
		case <-ctx.Done():
		case t.places[lacks] <- struct{}{}:
			defer func() { <-t.places[lacks] }()
			take()
		}
	})
}

// rest gives a volume no turn for a while.
func (t *turns) rest(id block.VolumeID, d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rests[id] = t.clock.Now().Add(d)
}
