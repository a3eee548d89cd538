package upload

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/uplink"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/s3sync/keep"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/volume"
)

// Plan is where volumes are backed up to, and how.
type Plan struct {
	Store objstore.Store // nil: nowhere
	// Unable is why there is no Store though there should be one: a person has to see to it.
	Unable error
	// Every is how old the data of a pack gets before it is stored; 0: DefaultEvery.
	Every time.Duration
	Keep  keep.Policy // how long moments are kept; the zero Policy: keep.DefaultPolicy
	// Waits bounds the data that waits to be merged, for stores that are small; 0: 1 GiB.
	Waits block.ByteCount
	// Spare: the store takes only what its disk has to spare. If that is not enough the backup
	// ends, and nobody needs to see to it.
	Spare bool
}

// Config is what an archive needs.
type Config struct {
	// Plan gives the plan as of now. While it fails the last one counts.
	Plan   func() (Plan, error)
	Clock  clock.Clock
	Logger *slog.Logger
	// Uplink connects the archive to the backup agent. Only this module can set it.
	Uplink uplink.Options
}

// Defaults and bounds.
const (
	DefaultEvery = 5 * time.Second
	// momentEvery is how often a moment is taken while anything is committed.
	momentEvery = time.Second
	// packBytes is how much data makes a pack, at least, if it comes faster.
	packBytes = 16 * block.MiB
	// waitingBytes bounds the data of a volume that waits to be stored, packs on their way
	// included (K6).
	waitingBytes = 128 * block.MiB
	// putsAtOnce is how many packs of a volume are on their way (K8).
	putsAtOnce = 4
	// confirmWithin is how long a pack waits for the metadata service to confirm its last
	// moment.
	confirmWithin = 10 * time.Second
	// planEvery is how often it is looked whether the plan has changed, while a volume is open.
	planEvery = 5 * time.Second
)

// Archive backs up the volumes of a gateway.
type Archive struct {
	cfg    Config
	ctx    context.Context //nolint:containedctx // the one background context of the service
	cancel context.CancelFunc
	tasks  sync.WaitGroup
	// curating has a place for the one volume that is being merged.
	curating chan struct{}
	plan     atomic.Pointer[Plan]

	mu struct {
		sync.Mutex
		lines    map[*line]bool
		sessions map[*session]bool
		begun    uint64 // how many sessions
		watching bool   // somebody looks whether the plan has changed
	}
}

// New makes one. It asks nothing of a store before a volume is opened.
func New(cfg Config) *Archive {
	o := &cfg.Uplink
	if o.Rand == nil {
		o.Rand = rand.Uint64
	}
	o.PackBytes, o.WaitingBytes, o.PlanEvery = cmp.Or(o.PackBytes, packBytes), cmp.Or(o.WaitingBytes, waitingBytes), cmp.Or(o.PlanEvery, planEvery)
	a := &Archive{cfg: cfg, curating: make(chan struct{}, 1)}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	a.mu.lines, a.mu.sessions = map[*line]bool{}, map[*session]bool{}
	a.plan.Store(&Plan{})
	return a
}

// look reads the plan anew.
func (a *Archive) look() {
	p, err := a.cfg.Plan()
	if err != nil {
		a.cfg.Logger.Debug("whether there is a backup cannot be read now", "err", err)
		return
	}
	if p.Every == 0 {
		p.Every = DefaultEvery
	}
	if p.Keep == (keep.Policy{}) {
		p.Keep = keep.DefaultPolicy
	}
	a.plan.Store(&p)
}

// Opened begins the backup of a volume.
func (a *Archive) Opened(t *volume.Tap) volume.Backup { return a.open(t) }

func (a *Archive) open(t uplink.Volume) *line {
	l := newLine(a, t)
	a.mu.Lock()
	a.mu.lines[l] = true
	watched := a.mu.watching
	a.mu.watching = true
	a.mu.Unlock()
	if watched {
		l.follow()
	} else {
		go a.watch()
	}
	return l
}

// watch has each line follow the plan, as long as there are any.
func (a *Archive) watch() {
	for {
		a.look()
		a.mu.Lock()
		lines := slices.Collect(maps.Keys(a.mu.lines))
		a.mu.watching = len(lines) > 0 && a.ctx.Err() == nil
		on := a.mu.watching
		a.mu.Unlock()
		if !on {
			return
		}
		for _, l := range lines {
			l.follow()
		}
		select {
		case <-a.ctx.Done():
		case <-a.cfg.Clock.After(a.cfg.Uplink.PlanEvery):
		}
	}
}

// begin begins to store a volume somewhere. behind is nil, or where the packs end of which the store has lost
// some.
func (a *Archive) begin(l *line, to objstore.Store, behind *written) *session {
	s := newSession(a, l, to)
	s.behind = behind
	a.mu.Lock()
	defer a.mu.Unlock()
	before := make(chan struct{})
	close(before)
	s.before = before
	for x := range a.mu.sessions {
		if x.tap.Volume().ID == s.tap.Volume().ID {
			s.before = x.done
		}
	}
	a.mu.sessions[s] = true
	a.mu.begun++
	s.number = a.mu.begun
	a.tasks.Go(s.curate)
	a.tasks.Go(s.watch)
	a.tasks.Go(func() {
		s.run()
		a.mu.Lock()
		delete(a.mu.sessions, s)
		a.mu.Unlock()
	})
	return s
}

// Confirm renews the leases of all volumes now. So the metadata service hears at once which moments are stored, and
// tells who waits for one.
func (a *Archive) Confirm() {
	a.mu.Lock()
	lines := slices.Collect(maps.Keys(a.mu.lines))
	a.mu.Unlock()
	for _, l := range lines {
		_ = l.tap.Confirm() // if it fails the next renewal does it
	}
}

// Hurry has the packs of an open volume stored at once, or as the plan says.
func (a *Archive) Hurry(id block.VolumeID, on bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for l := range a.mu.lines {
		if l.tap.Volume().ID == id {
			l.hurried.Store(on)
		}
	}
}

// Status tells how the backup of each volume does that is open, or was a moment ago.
func (a *Archive) Status() []Status {
	all := a.sessions()
	a.mu.Lock()
	lines := slices.Collect(maps.Keys(a.mu.lines))
	a.mu.Unlock()
	for _, l := range lines {
		if st, unable := l.unable(); unable && !slices.ContainsFunc(all, func(s Status) bool { return s.Volume == st.Volume }) {
			all = append(all, st)
		}
	}
	return all
}

func (a *Archive) sessions() []Status {
	a.mu.Lock()
	defer a.mu.Unlock()
	newest := map[block.VolumeID]*session{}
	for s := range a.mu.sessions {
		id := s.tap.Volume().ID
		if other := newest[id]; other == nil || s.number > other.number {
			newest[id] = s
		}
	}
	all := make([]Status, 0, len(newest))
	for _, s := range newest {
		all = append(all, s.status())
	}
	return all
}

// Close waits until what was committed is stored, or until ctx ends. The volumes must be closed.
func (a *Archive) Close(ctx context.Context) {
	stop := context.AfterFunc(ctx, a.cancel)
	defer stop()
	a.tasks.Wait()
	a.cancel()
}
