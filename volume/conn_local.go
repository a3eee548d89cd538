package volume

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/wire"
)

// preferLocal replaces the new TLS connection nc with one to the daemon's local socket, if it has one
// that passes every check (C18). A daemon creates that socket before it answers over TCP, so a gateway
// cannot miss it after a restart.
func (l *link) preferLocal(ctx context.Context, call wireclient.Call, daemon wire.Welcome, nc net.Conn, r *wire.Reader) (net.Conn, *wire.Reader) {
	dir := l.pool.cfg.LocalSockets
	if dir == "" || !call.Certs.Secret() {
		return nc, r
	}
	local, frames, err := wireclient.DialLocal(ctx, call, dir, daemon)
	if err != nil {
		if !errors.Is(err, block.NotFound) && ctx.Err() == nil {
			l.warnLocal(err)
		}
		return nc, r
	}
	if call.Purpose == wire.ForWrites {
		l.log.Info("connected to a segment daemon through its local socket", "socket", local.RemoteAddr().String())
	}
	nc.Close()
	return local, frames
}

// warnLocal logs at most once a minute for the whole pool, because a bad directory affects every
// connection, even those to other machines.
func (l *link) warnLocal(err error) {
	if _, ok := l.pool.localWarnings.Every(time.Minute, l.pool.cfg.Clock.Now()); ok {
		l.log.Warn("cannot use a local socket, using TLS instead", "err", err)
	}
}

// local reports whether the connection is up, and uses a local socket.
func (c *readConn) local() bool {
	d := c.deadline.Load()
	if d == nil {
		return false
	}
	_, ok := d.socket.(*net.UnixConn)
	return ok
}

// LocalDaemons returns the number of segment daemons that the pool reads from through a local socket.
func (p *Pool) LocalDaemons() (n int) {
	for _, l := range p.all() {
		if l.reads.local() {
			n++
		}
	}
	return n
}
