package pollset

import (
	"io"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/internal/block"
)

// Key identifies a socket in a Set. The caller chooses it.
type Key uint64

// maxEvents is the maximum number of sockets that one Wait returns.
const maxEvents = 64

// Set is a set of sockets that can be waited on together.
type Set struct {
	file *os.File
	raw  syscall.RawConn

	// These fields belong to the one goroutine that calls Wait.
	events [maxEvents]unix.EpollEvent
	ready  int
	errno  syscall.Errno
	pollFn func(fd uintptr) bool
}

// New returns an empty set. Error kind: Unavailable (no descriptors are left).
func New() (*Set, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, block.Wrap(block.Unavailable, err, "epoll_create1")
	}
	// The runtime's poller watches only non-blocking descriptors.
	if err := unix.SetNonblock(fd, true); err != nil {
		unix.Close(fd)
		return nil, block.Wrap(block.Unavailable, err, "epoll descriptor")
	}
	s := &Set{file: os.NewFile(uintptr(fd), "epoll")}
	if s.raw, err = s.file.SyscallConn(); err != nil {
		s.file.Close()
		return nil, block.Wrap(block.Unavailable, err, "epoll descriptor")
	}
	if err := s.file.SetReadDeadline(time.Time{}); err != nil { // fails if the poller is not watching the file
		s.file.Close()
		return nil, block.Wrap(block.Unavailable, err, "epoll descriptor cannot be watched (fs.epoll.max_user_watches)")
	}
	s.pollFn = s.poll
	return s, nil
}

// Add adds c to the set. Wait then returns key whenever c is readable, which includes EOF and
// errors. Error kinds: Unavailable, Closed (the set or c is closed).
func (s *Set) Add(c *Socket, key Key) error {
	event := unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLRDHUP, Fd: int32(uint32(key)), Pad: int32(uint32(key >> 32))}
	return s.control(unix.EPOLL_CTL_ADD, c, &event)
}

// Remove removes c from the set. A Wait in progress may still return its key. A closed socket has
// already left the set. The error kinds are the same as for Add.
func (s *Set) Remove(c *Socket) error { return s.control(unix.EPOLL_CTL_DEL, c, nil) }

func (s *Set) control(op int, c *Socket, event *unix.EpollEvent) error {
	var inner, failed error
	err := s.raw.Control(func(set uintptr) {
		inner = c.raw.Control(func(fd uintptr) { failed = unix.EpollCtl(int(set), op, int(fd), event) })
	})
	switch {
	case err != nil:
		return block.Wrap(block.Closed, err, "set of sockets")
	case inner != nil:
		return block.Wrap(block.Closed, inner, "socket")
	case failed != nil:
		return block.Wrap(block.Unavailable, failed, "epoll_ctl")
	}
	return nil
}

// Wait blocks until at least one socket is readable, and appends the keys of the readable sockets
// to keys. Error kinds: Closed, Unavailable.
func (s *Set) Wait(keys []Key) ([]Key, error) {
	if err := s.raw.Read(s.pollFn); err != nil {
		return keys, block.Wrap(block.Closed, err, "set of sockets")
	}
	if s.errno != 0 {
		return keys, block.Wrap(block.Unavailable, s.errno, "epoll_wait")
	}
	for i := range s.events[:s.ready] {
		e := &s.events[i]
		keys = append(keys, Key(uint32(e.Fd))|Key(uint32(e.Pad))<<32)
	}
	return keys, nil
}

// poll polls for events without blocking, and returns false if there are none. The call takes about
// a microsecond, so it uses a raw system call, without notifying the runtime. While one thread is
// collecting events, the kernel may report none to another thread. That is why only one goroutine
// may call Wait.
func (s *Set) poll(fd uintptr) bool {
	for {
		n, _, errno := syscall.RawSyscall6(unix.SYS_EPOLL_PWAIT, fd, uintptr(unsafe.Pointer(&s.events[0])), maxEvents, 0, 0, 0)
		if errno == unix.EINTR {
			continue
		}
		s.ready, s.errno = int(n), errno
		return errno != 0 || n > 0
	}
}

// Close closes the set and interrupts a Wait in progress. The sockets stay open.
func (s *Set) Close() error {
	if err := s.file.Close(); err != nil {
		return block.Wrap(block.Closed, err, "set of sockets")
	}
	return nil
}

// ErrEmpty means that no data has arrived yet. It reports itself as temporary, so a tls.Conn
// remains usable after it.
var ErrEmpty error = empty{}

type empty struct{}

func (empty) Error() string   { return "nothing to read yet" }
func (empty) Timeout() bool   { return false }
func (empty) Temporary() bool { return true }

// Socket reads from a net connection without blocking. Any direct reads on the connection must have
// finished first.
type Socket struct {
	raw    syscall.RawConn
	p      []byte
	n      int
	errno  syscall.Errno
	readFn func(fd uintptr) bool
}

// NewSocket returns a Socket for c, which must be a plain TCP or Unix socket. Error kind: Closed.
func NewSocket(c syscall.Conn) (*Socket, error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil, block.Wrap(block.Closed, err, "socket")
	}
	s := &Socket{raw: raw}
	s.readFn = s.read
	return s, nil
}

// Read reads the available data without blocking. It can fail with ErrEmpty, io.EOF, or an error of
// kind Closed or Unavailable.
func (s *Socket) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	s.p = p
	err := s.raw.Read(s.readFn)
	s.p = nil
	switch {
	case err != nil:
		return 0, block.Wrap(block.Closed, err, "read")
	case s.errno == unix.EAGAIN:
		return 0, ErrEmpty
	case s.errno != 0:
		return 0, block.Wrap(block.Unavailable, s.errno, "read")
	case s.n == 0:
		return 0, io.EOF
	}
	return s.n, nil
}

// read is the callback for raw.Read. It never asks to be called again, because the caller waits for
// an empty socket with a Set.
func (s *Socket) read(fd uintptr) bool {
	for {
		n, _, errno := syscall.Syscall(unix.SYS_READ, fd, uintptr(unsafe.Pointer(&s.p[0])), uintptr(len(s.p)))
		if errno == unix.EINTR {
			continue
		}
		s.n, s.errno = int(n), errno
		return true
	}
}
