package volume

import (
	"log/slog"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/certs/certstest"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/wire"
)

// TestC18GatewayFollowsTheLocalSocket restarts one daemon with and without a usable socket.
func TestC18GatewayFollowsTheLocalSocket(t *testing.T) {
	t.Parallel()
	dir := testutil.SocketDir(t)
	s := tlsSystem(t, fill('S', 64))
	s.localSockets = dir
	g, n := s.open(), s.nodes[0]
	want := fill('S', int(block.MiB))
	g.write(0, want)
	g.awaitComplete(0, all...)
	l := g.v.groups.get(0).membership.Load().links[0]
	restart := func(sockets string, locals int, what string) {
		t.Helper()
		n.crash()
		eventually(t, "the daemon to be down", func() bool { return l.reads.deadline.Load() == nil && l.out.Load() == nil })
		n.localSockets = sockets
		n.start()
		eventually(t, what, func() bool { return l.reads.up() && l.out.Load() != nil && g.pool.LocalDaemons() == locals })
		want[0]++
		g.write(0, want)
		g.awaitComplete(0, all...)
		g.prefer(0)
		g.wantBytes(0, want)
	}
	testutil.Must(t, syscall.Mknod(wireclient.LocalSocket(dir, l.disk), syscall.S_IFSOCK|0o700, 0))
	restart("", 0, "TLS beside a stale socket")
	restart(dir, 1, "the socket that replaces the stale one")
	testutil.Must(t, os.Chmod(dir, 0o777))
	restart(dir, 0, "TLS with a directory that others can write")
}

func TestBadSocketDirectoryWarnsOnceAMinute(t *testing.T) {
	t.Parallel()
	dir, now := testutil.SocketDir(t), clock.NewFake(time.Time{})
	testutil.Must(t, os.Chmod(dir, 0o777))
	pool := &Pool{cfg: PoolConfig{Clock: now, LocalSockets: dir}}
	call := wireclient.Call{Certs: certstest.NewCA(t, "ca").Peer(certs.Name{Role: certs.Gateway, ID: "g"}, certs.Require)}
	for range 2 {
		var log strings.Builder
		for range 6 {
			l := &link{pool: pool, log: slog.New(slog.NewTextHandler(&log, nil))}
			l.preferLocal(t.Context(), call, wire.Welcome{}, nil, nil)
		}
		if strings.Count(log.String(), "cannot use a local socket") != 1 {
			t.Errorf("want one warning, got:\n%s", &log)
		}
		now.Advance(time.Minute)
	}
}

func TestR31LongReadsPreferALocalDaemonThatKeepsUp(t *testing.T) {
	t.Parallel()
	r := newRouted(t)
	local := &r.links[4].reads
	local.deadline.Store(newDeadline(new(net.UnixConn), 0))
	local.inFlight.Store(32)
	r.want(wire.LongRead, 4, "with a busy local daemon")
	r.want(wire.LongRead-1, 0, "with a busy local daemon")
	local.ewma.Store(2500)
	r.want(wire.LongRead, 0, "with a slow local daemon")
}
