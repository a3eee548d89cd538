package volume

import (
	"errors"
	"net"
	"syscall"
	"time"

	"github.com/sextantdisk/sextant/wire"
)

// An open connection does not prove that a daemon lives. The kernel keeps those of a process that hangs, and
// retries for many minutes those to a machine that has lost its power. The gateway would vouch for that node (H7), and
// call its copies complete (H5), so nobody would make them anew.

// probePause follows each greeting.
const probePause = 2 * time.Second

// probe greets the daemon anew, in the background, unless that is under way. If it stays mute, and has sent
// nothing else meanwhile, the record connection ends. One that refuses the greeting lives.
func (l *link) probe() {
	w := l.out.Load()
	if w == nil || !l.probing.CompareAndSwap(false, true) {
		return
	}
	l.pool.spawn(func() {
		defer l.probing.Store(false)
		before := l.fetches.Load()
		nc, _, err := l.dial(l.pool.ctx, wire.ForReads)
		if err == nil {
			nc.Close()
		}
		select { // a daemon that lives may be asked about for hours
		case <-l.pool.ctx.Done():
			return
		case <-l.pool.cfg.Clock.After(probePause):
		}
		if mute(err) && l.fetches.Load() == before {
			l.log.Warn("daemon does not answer, connection given up", "err", err)
			hangUp(w.nc)
		}
	})
}

// mute reports whether a call has had no answer from the daemon's machine, or none from the daemon.
func mute(err error) bool {
	var late net.Error
	return errors.As(err, &late) && late.Timeout() || errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH)
}
