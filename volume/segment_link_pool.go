package volume

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/clock"
)

// PoolConfig configures a Pool.
type PoolConfig struct {
	Cluster block.ClusterID
	Name    string // this gateway's name, for the daemons' logs
	Clock   clock.Clock
	Logger  *slog.Logger
	Certs   *certs.Peers // nil disables TLS
	// Resolve returns a node's current address.
	Resolve func(ctx context.Context, node block.NodeID) (string, error)
	// Zone is this gateway's zone, whose copies it prefers for reads (R31). It may be empty.
	Zone block.Zone
}

// Pool holds one link to each segment daemon, shared by all volumes of a gateway.
type Pool struct {
	cfg    PoolConfig
	start  time.Duration   // the clock's Elapsed when the pool was created
	ctx    context.Context //nolint:containedctx // the one background context of the service
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	deadlineIdle idleWait // for watchLinks
	hedgeIdle    idleWait // for hedge
	// watchTime is a clock that runs only while reads are outstanding and the gateway gets CPU time, so
	// that a pause of the gateway does not make a daemon look unresponsive. Pool.hedge advances it.
	watchTime atomic.Int64

	asked atomic.Pointer[[]block.NodeID] // nodes that the metadata service cannot hear from; see reachability

	// ringBytes is the memory that all volumes use for recent records, and ringVolumes is how many use
	// any.
	ringBytes, ringVolumes atomic.Int64

	ackTasks sync.WaitGroup // the goroutines of mu.ackReaders, which outlive those of the links

	mu struct {
		sync.Mutex
		links      map[block.DiskID]*link
		ackReaders []*ackReader
		turn       int // round-robin position in ackReaders
	}
}

// NewPool returns an empty pool. Links are created as volumes need them.
func NewPool(cfg PoolConfig) *Pool {
	p := &Pool{cfg: cfg, start: cfg.Clock.Elapsed(), hedgeIdle: newIdleWait(), deadlineIdle: newIdleWait()}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.mu.links = map[block.DiskID]*link{}
	p.tasks.Go(p.hedge)
	p.tasks.Go(p.watchLinks)
	return p
}

// now returns the time since the pool was created, including time spent suspended. All times that
// are compared with message timestamps and leases come from this clock (R14).
func (p *Pool) now() time.Duration { return p.cfg.Clock.Elapsed() - p.start }

// link returns the link to a daemon, creating it if necessary.
func (p *Pool) link(d Daemon) *link {
	p.mu.Lock()
	defer p.mu.Unlock()
	if l, ok := p.mu.links[d.Disk]; ok {
		return l
	}
	l := &link{pool: p, node: d.Node, disk: d.Disk, log: p.cfg.Logger.With("node", string(d.Node))}
	l.mu.address = d.Address
	l.reads.init(l)
	p.mu.links[d.Disk] = l
	p.tasks.Go(l.run)
	p.tasks.Go(l.reads.run)
	return l
}

func (p *Pool) all() []*link {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.AppendSeq(make([]*link, 0, len(p.mu.links)), maps.Values(p.mu.links))
}

// Close closes all links. All volumes must be closed first.
func (p *Pool) Close() {
	p.cancel()
	p.tasks.Wait()
	p.stopAckReaders()
}

// idleAfter is how long a polling goroutine must be idle before it goes to sleep. Waking it costs
// more than a poll.
const idleAfter = time.Second

// idleWait lets a polling goroutine sleep while it has no work, so that an idle gateway uses no
// CPU.
type idleWait struct {
	asleep atomic.Bool
	wakeup chan struct{}
}

func newIdleWait() idleWait { return idleWait{wakeup: make(chan struct{}, 1)} }

// wake wakes the sleeper. Call it after creating work.
func (w *idleWait) wake() {
	if w.asleep.Load() && w.asleep.CompareAndSwap(true, false) {
		signal(w.wakeup)
	}
}

// signal wakes the receiver of c, a channel of capacity 1, unless a wake-up is already pending.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// sleep blocks until there is work or done is closed. busy detects work that was created just
// before the call. Later work must call wake.
func (w *idleWait) sleep(done <-chan struct{}, busy func() bool) {
	w.asleep.Store(true)
	if busy() && w.asleep.CompareAndSwap(true, false) {
		return
	}
	select {
	case <-w.wakeup:
	case <-done:
	}
}
