package torture

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/netns"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
)

// Rules for a network that is degraded but still works.
var (
	slow   = netns.Rule{Delay: 5 * time.Millisecond, Jitter: 20 * time.Millisecond}
	lossy  = netns.Rule{Loss: 0.03, Twice: 0.02}
	narrow = netns.Rule{BytesPerSecond: 2 * block.MiB}
)

// step is the beginning or the end of an event.
type step struct {
	at    time.Duration
	event Event
	begin bool
}

// steps returns the chapter's steps in time order.
func (c Chapter) steps() (all []step) {
	for _, e := range c.Events {
		all = append(all, step{e.At, e, true})
		if e.For > 0 {
			all = append(all, step{e.At + e.For, e, false})
		}
	}
	slices.SortStableFunc(all, func(a, b step) int { return int(a.at - b.at) })
	return all
}

// injector carries out a chapter's plan.
type injector struct {
	env *Environment
	// moveTo moves the clients to a gateway.
	moveTo func(gateway int)
	say    func(format string, args ...any)

	// faults holds the active network faults, by event.
	faults map[string][]*netns.Fault
	// lost maps each segment daemon whose disk was lost to its former node id.
	lost map[int]string
	// unattended is as in Chapter.
	unattended bool
	// starting tracks the goroutines that restart daemons and replace copies.
	starting sync.WaitGroup
	// healed is closed when all faults have ended. From then on, a daemon that fails to start is an
	// error.
	healed chan struct{}
}

// run carries out the plan, and ends its remaining faults. It returns when all daemons are serving
// again.
func (b *injector) run(ctx context.Context, c Chapter) error {
	b.faults, b.lost, b.healed = map[string][]*netns.Fault{}, map[int]string{}, make(chan struct{})
	b.unattended = c.Unattended
	start := time.Now()
	var err error
	for _, s := range c.steps() {
		if err = errors.Join(err, pause(ctx, time.Until(start.Add(s.at)))); err != nil {
			break
		}
		b.say("%6.2fs %s: %s", time.Since(start).Seconds(), map[bool]string{true: "begin", false: "end"}[s.begin], s.event.what())
		if s.begin {
			err = b.begin(ctx, s.event)
		} else {
			err = b.end(ctx, s.event)
		}
	}
	err = errors.Join(err, pause(ctx, time.Until(start.Add(c.Length))))
	close(b.healed)
	b.starting.Wait()
	return errors.Join(err, b.env.failure())
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) error { return clock.Wait(ctx, clock.Real(), d) }

func (b *injector) begin(ctx context.Context, e Event) (err error) {
	w := b.env
	switch e.Kind {
	case killSegment, killGateway, killMetadata:
		for _, d := range e.daemons() {
			w.process(d).Kill()
		}
	case pauseSegment, pauseGateway, pauseMetadata:
		for _, d := range e.daemons() {
			err = errors.Join(err, ifRunning(w.process(d), w.process(d).Pause))
		}
	case loseDisk:
		for _, i := range e.Of {
			d := w.Cluster.Segments[i]
			b.lost[i] = d.Addr("node")
			d.Kill()
			err = errors.Join(err, empty(w.Cluster.DataDir(d)), w.Cluster.NewDisk(i))
		}
	case newAddress:
		for _, d := range e.daemons() {
			err = errors.Join(err, w.Net.Renumber(w.hosts[d]))
			w.process(d).Move(w.hosts[d].Addr().String())
			w.process(d).Kill()
		}
	case fullDisk:
		err = w.fill()
	case linkDown:
		for _, i := range e.Of {
			err = errors.Join(err, w.hosts[daemon{"segment", i}].SetLink(false))
		}
	case move:
		// --force applies only once per gateway process, so restart the gateway.
		w.Cluster.Gateways[e.Of[0]].Kill()
		b.start(ctx, daemon{"nbd", e.Of[0]})
		b.moveTo(e.Of[0])
	case sever:
		w.Net.Sever(netns.Around(zoneName(e.Of[0])))
	case blackout:
		w.Cluster.KillAll()
	default:
		for _, f := range b.rules(e) {
			b.faults[e.String()] = append(b.faults[e.String()], w.Net.Impose(f.match, f.rule))
		}
	}
	return err
}

// ifRunning signals a daemon, and ignores the error if the daemon is not running. If a restart is
// slow, the daemon's next fault may come before it is up.
func ifRunning(d *cluster.Daemon, signal func() error) error {
	if err := signal(); err != nil && d.Pid() != 0 {
		return err
	}
	return nil
}

func (b *injector) end(ctx context.Context, e Event) (err error) {
	w := b.env
	switch e.Kind {
	case killSegment, killGateway, killMetadata, newAddress:
		for _, d := range e.daemons() {
			b.start(ctx, d)
		}
	case loseDisk:
		for _, i := range e.Of {
			b.starting.Go(func() { b.replace(ctx, i, b.lost[i]) })
		}
	case pauseSegment, pauseGateway, pauseMetadata:
		for _, d := range e.daemons() {
			err = errors.Join(err, ifRunning(w.process(d), w.process(d).Resume))
		}
	case fullDisk:
		err = os.Remove(w.ballast())
	case linkDown:
		for _, i := range e.Of {
			err = errors.Join(err, w.hosts[daemon{"segment", i}].SetLink(true))
		}
	case blackout:
		for i := range metadatas {
			b.start(ctx, daemon{"metadata", i})
		}
		for i := range w.Cluster.Segments {
			b.start(ctx, daemon{"segment", i})
		}
		for i := range gateways {
			b.start(ctx, daemon{"nbd", i})
		}
	default:
		for _, f := range b.faults[e.String()] {
			f.Lift()
		}
		delete(b.faults, e.String())
	}
	return err
}

// start restarts a daemon in the background, because the daemon may have to wait for others. Once
// all faults have ended, the start must succeed.
func (b *injector) start(ctx context.Context, d daemon) {
	b.starting.Go(func() { b.started(ctx, d) })
}

// started starts a daemon, retrying while faults are active, and reports whether it is running.
func (b *injector) started(ctx context.Context, d daemon) bool {
	for {
		last := b.isHealed()
		err := b.env.start(ctx, d)
		if err == nil {
			return true
		}
		if last || ctx.Err() != nil {
			b.env.fail(err)
			return false
		}
		b.say("%s %d does not start yet", d.role, d.i)
	}
}

func (b *injector) isHealed() bool {
	select {
	case <-b.healed:
		return true
	default:
		return false
	}
}

// start starts a daemon unless it is running.
func (w *Environment) start(ctx context.Context, d daemon) error {
	w.starts.Lock()
	one := w.starting[d]
	if one == nil {
		one = new(sync.Mutex)
		w.starting[d] = one
	}
	w.starts.Unlock()
	one.Lock()
	defer one.Unlock()
	if w.process(d).Pid() != 0 {
		return nil
	}
	return w.process(d).Start(ctx)
}

// imposed is one of an event's network faults.
type imposed struct {
	match netns.Match
	rule  netns.Rule
}

func (b *injector) rules(e Event) (all []imposed) {
	host := func(role string, i int) *netns.Host { return b.env.hosts[daemon{role, i}] }
	for _, i := range e.Of {
		switch e.Kind {
		case cutZone:
			all = append(all, imposed{netns.Around(zoneName(i)), netns.Rule{Cut: true}})
		case cutInto:
			all = append(all, imposed{netns.Into(zoneName(i)), netns.Rule{Cut: true}})
		case slowZone:
			all = append(all, imposed{netns.Around(zoneName(i)), slow})
		case lossyZone:
			all = append(all, imposed{netns.Around(zoneName(i)), lossy})
		case narrowSegment:
			all = append(all, imposed{netns.Of(host("segment", i)), narrow})
		case holdSegment:
			all = append(all, imposed{netns.Of(host("segment", i)), netns.Rule{Hold: true}})
		case blockPort:
			all = append(all, imposed{netns.To(host("segment", i)), netns.Rule{Firewall: true}})
		default:
		}
	}
	if e.Kind == dropPath {
		all = append(all, imposed{netns.OneWay(b.env.hosts[e.path[0]], b.env.hosts[e.path[1]]), netns.Rule{Cut: true}})
	}
	if e.Kind == deafGateway {
		all = append(all, imposed{netns.OneWay(host("nbd", e.Of[1]), host("segment", e.Of[0])), netns.Rule{Cut: true}})
	}
	return all
}

func zoneName(i int) string { return "zone-" + string(rune('0'+i)) }

// empty removes the contents of a directory. dir may be a symbolic link.
func empty(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(dir+"/"+e.Name()))
	}
	return err
}

// fill uses up all free space on the small disk.
func (w *Environment) fill() error {
	f, err := os.Create(w.ballast())
	if err != nil {
		return block.Wrap(block.Unavailable, err, "filling the small disk")
	}
	defer f.Close()
	for size := int64(block.GiB); size >= block.Size; size /= 2 {
		for {
			at, err := f.Seek(0, 2)
			if err == nil {
				err = unix.Fallocate(int(f.Fd()), 0, at, size)
			}
			if errors.Is(err, unix.ENOSPC) {
				break
			}
			if err != nil {
				return block.Wrap(block.Unavailable, err, "filling the small disk")
			}
		}
	}
	return nil
}
