package attach

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/sextantdisk/sextant/attach/greet"
	"github.com/sextantdisk/sextant/internal/block"
)

// dialTimeout limits one attempt to get a socket from a gateway. The gateway may have to wait for a
// former gateway's lease to expire before it answers.
const dialTimeout = 30 * time.Second

func (k *Supervisor) perform(ctx context.Context, t actions) {
	if t.dial && k.socket != nil && k.Status().Gateway != "" && k.machine.tried == 1 {
		k.cfg.Logger.Warn("lost the connection to the gateway", "device", k.device.Path(), "volume", k.device.Volume)
	}
	if t.close {
		k.socket.shutdown()
	}
	if t.discard {
		k.next.shutdown()
		k.socket.shutdown()
		k.next = nil
	}
	switch {
	case t.dial:
		k.dial(ctx)
	case t.install:
		k.install(ctx)
	case t.verify:
		k.verify(ctx)
	case t.probe:
		k.probe(ctx)
	}
}

// spawn calls a slow function in a new goroutine, and delivers its result as an event.
func (k *Supervisor) spawn(ctx context.Context, f func() event) {
	k.tasks.Go(func() {
		e := f()
		select {
		case k.events <- e:
		case <-ctx.Done():
			e.socket.shutdown()
		}
	})
}

// dial starts a connection attempt to the gateway that the state machine has selected.
func (k *Supervisor) dial(ctx context.Context) {
	k.attempts++
	gateway, export, call := k.cfg.Gateways[k.machine.current], k.export, k.attempts
	dialCtx, cancel := context.WithCancel(ctx)
	k.cancelAttempt = cancel
	k.spawn(ctx, func() event {
		defer cancel()
		s, _, err := open(dialCtx, gateway, export)
		if err != nil {
			return event{kind: evDialFailed, err: err, attempt: call}
		}
		return event{kind: evDialed, socket: s, attempt: call}
	})
}

func (k *Supervisor) install(ctx context.Context) {
	next, expired, timeout := k.next, k.expired, k.cfg.Patience
	if expired {
		k.expired, k.tuned = false, false // Expire overwrites the device's io_timeout
	}
	k.spawn(ctx, func() event {
		if expired {
			if err := k.cfg.Driver.Expire(k.device.Index, k.device.backend(), timeout); err != nil {
				return event{kind: evInstallFailed, err: err}
			}
			k.device.presetTimeout()
		}
		if err := k.cfg.Driver.Replace(k.device.Index, k.device.backend(), int(next.file.Fd())); err != nil {
			return event{kind: evInstallFailed, err: err}
		}
		return event{kind: evInstalled}
	})
}

func (k *Supervisor) probe(ctx context.Context) {
	gateway := k.cfg.Gateways[k.machine.current]
	k.spawn(ctx, func() event {
		ctx, cancel := context.WithTimeout(ctx, responseTimeout)
		defer cancel()
		if greet.Ping(ctx, gateway) != nil {
			return event{kind: evTick}
		}
		return event{kind: evProbeReply}
	})
}

// open connects to a gateway and opens the export, within dialTimeout.
func open(ctx context.Context, gateway greet.Address, export string) (*socket, greet.Export, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	c, e, err := greet.Go(ctx, gateway, export)
	if err != nil {
		return nil, e, err
	}
	s, err := newSocket(c)
	if err != nil {
		return nil, e, block.Wrap(block.Unavailable, err, "the connection to gateway %s", gateway)
	}
	return s, e, nil
}

// verify starts a read from the device, whose completion shows that the new socket works. If such a
// read is still pending from an earlier socket, the kernel resends it over the new socket, so no
// second read is started. The kernel may block the read for longer than this process lives, so Keep
// does not wait for it.
func (k *Supervisor) verify(ctx context.Context) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.mu.verifying {
		return
	}
	k.mu.verifying = true
	go func() {
		err := <-runIsolated(k.device.readFirstBlock)
		k.mu.Lock()
		k.mu.verifying = false
		k.mu.Unlock()
		e := event{kind: evVerified}
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			e.kind = evSocketClosed
		}
		select {
		case k.events <- e:
		case <-ctx.Done():
		}
	}()
}

// tune applies the device's queue settings, which may be unset if an earlier helper was killed
// during Attach (A10). Newer kernels wait for all requests in flight before they change a setting,
// so the device must have a working socket.
func (k *Supervisor) tune(ctx context.Context) {
	if k.tuned {
		return
	}
	k.tuned = true
	k.spawn(ctx, func() event {
		if err := k.device.tune(); err != nil {
			k.cfg.Logger.Warn("cannot set the device's queue parameters; it keeps the driver's defaults", "device", k.device.Path(), "err", err)
		}
		return event{kind: evTick}
	})
}
