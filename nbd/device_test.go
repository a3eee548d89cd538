package nbd_test

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/nbd"
	"github.com/sextantdisk/sextant/nbd/nbdtest"
)

// growing is a backend that reports its disks at half their size until the test grows them.
type growing struct {
	*nbdtest.Backend
	size atomic.Uint64
}

func (g *growing) Open(ctx context.Context, caller nbd.Caller, name string) (nbd.Device, nbd.Export, error) {
	d, e, err := g.Backend.Open(ctx, caller, name)
	e.Size /= 2
	g.size.Store(uint64(e.Size))
	return grown{d, g}, e, err
}

type grown struct {
	nbd.Device
	of *growing
}

func (d grown) Size() block.ByteCount { return block.ByteCount(d.of.size.Load()) }

// TestGrownExportIsServedToItsEnd checks that a connection that was opened before the export grew
// can access the new range.
func TestGrownExportIsServedToItsEnd(t *testing.T) {
	t.Parallel()
	g := &growing{}
	s, _ := serve(t, func(cfg *nbd.Config, b *nbdtest.Backend) { g.Backend, cfg.Backend = b, g })
	c, half := session(t, s, "disk"), uint64(diskSize/2)
	c.do(0, write, half, 512, pattern(1, 512), nbd.ENOSPC)
	c.do(0, read, half, 512, nil, nbd.EINVAL)
	g.size.Store(uint64(diskSize))
	c.do(0, write, half-256, 512, pattern(1, 512), nbd.OK)
	if got := c.read(half-256, 512); string(got) != string(pattern(1, 512)) {
		t.Error("what is read is not what was written")
	}
	c.do(0, write, uint64(diskSize), 512, pattern(1, 512), nbd.ENOSPC)
}

// timedBackend is a backend whose devices report request latencies to it.
type timedBackend struct {
	*nbdtest.Backend
	counters
}

func (b *timedBackend) Open(ctx context.Context, caller nbd.Caller, name string) (nbd.Device, nbd.Export, error) {
	d, e, err := b.Backend.Open(ctx, caller, name)
	return timed{d, b}, e, err
}

type timed struct {
	nbd.Device
	of *timedBackend
}

func (d timed) Took(op nbd.Op, n block.ByteCount, took time.Duration, e nbd.Errno) {
	d.of.RequestDone(op, n, took, e, false)
}

// A Timed device is told about its requests even if the server has no Metrics. A request that was
// never answered is not reported.
func TestTimedDeviceGetsLatencies(t *testing.T) {
	t.Parallel()
	b := &timedBackend{}
	s, _ := serve(t, func(cfg *nbd.Config, disk *nbdtest.Backend) {
		b.Backend, cfg.Backend = disk, b
		disk.Hook = fencesCache
	})
	c := session(t, s, "disk")
	c.do(0, write, 0, 4096, pattern(1, 4096), nbd.OK)
	c.read(0, 512)
	c.do(0, read, uint64(diskSize), 512, nil, nbd.EINVAL)
	c.request(0, cache, 0, 0, 1, nil)
	c.wantEnd()
	b.update(func(got *map[string]int) {
		if m := *got; len(m) != 3 || m["write 4KiB OK"] != 1 || m["read 512 OK"] != 1 || m["read 512 EINVAL"] != 1 {
			t.Errorf("the device was passed %v", m)
		}
	})
}

// lines is a log buffer that is safe for concurrent use.
type lines struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// An operator whose file system has just gone read-only can find the reason in the log.
func TestNoSpaceErrorsAreLogged(t *testing.T) {
	t.Parallel()
	var log lines
	s, _ := serve(t, func(c *nbd.Config, b *nbdtest.Backend) {
		c.Log = slog.New(slog.NewTextHandler(&log, nil))
		b.Hook = func(r *nbd.Request) bool {
			r.Complete(block.Errorf(block.NoSpace, "no copy has room"))
			return true
		}
	})
	c := session(t, s, "disk")
	c.do(0, write, 0, 4096, make([]byte, 4096), nbd.ENOSPC)
	if got := log.String(); !strings.Contains(got, "no copy has room") {
		t.Errorf("the log says only %q", got)
	}
}
