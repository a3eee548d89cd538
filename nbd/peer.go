package nbd

import (
	"errors"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/internal/mutant"
)

// What a client sends may lie in its socket for minutes while the server waits for room.
// Meanwhile the client dies, comes back over another connection, and writes the same blocks
// anew. What is left of the first connection must not be carried out then (D12). So a
// goroutine that has waited looks at the socket before it goes on. Otherwise it does not
// look: that would cost each request a system call.

// lookEvery is how often a request that waits looks whether its client is there.
const lookEvery = 100 * time.Millisecond

// errHungUp ends a connection whose client closed it while a request waited.
var errHungUp = errors.New("the client closed the connection while its request waited for room")

// keepAlive has the kernel ask an idle client each second whether it is there. A
// machine that was started anew says no at once, which ends the connection. One that
// is paused, or cut off, has two minutes.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 120}

// rawConn is the socket of nc, or nil if it is none.
func rawConn(nc net.Conn) syscall.RawConn {
	if s, ok := nc.(syscall.Conn); ok {
		if raw, err := s.SyscallConn(); err == nil {
			return raw
		}
	}
	return nil
}

// hungUp reports whether the client has closed the connection, even if requests before the
// end were not read yet. Only goroutines that have waited call it: see elder.
func (c *conn) hungUp() bool {
	c.heldAt.Store(int64(time.Since(c.accepted)))
	if mutant.On(mutant.DeadWrites) {
		return false
	}
	return c.closed()
}

// closed reports whether either side has closed the connection.
func (c *conn) closed() bool {
	if c.severed.Load() {
		return true
	}
	if c.raw == nil {
		return false
	}
	var events int16
	err := c.raw.Control(func(fd uintptr) {
		p := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
		for {
			if _, err := unix.Poll(p, 0); !errors.Is(err, unix.EINTR) {
				break
			}
		}
		events = p[0].Revents
	})
	return err != nil || events != 0
}

// received is how much the kernel has got from the client since the connection began,
// read or not; 0 if that is not known.
func (c *conn) received() (n int64) {
	c.control(func(fd int) {
		if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			n = int64(info.Bytes_received)
		}
	})
	return n
}

// room is how much the kernel has room for; 0 if that is not known. It is memory, of
// which small packets take several times their length.
func (c *conn) room() (n int64) {
	c.control(func(fd int) {
		if size, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF); err == nil {
			n = int64(size)
		}
	})
	return n
}

// control calls look with the socket, if there is one that is open.
func (c *conn) control(look func(fd int)) {
	if c.raw != nil {
		_ = c.raw.Control(func(fd uintptr) { look(int(fd)) }) // fails on a closed connection
	}
}
