package attach

import (
	"os"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// aside runs what may wait for the device's requests, in a thread that has none of the helper's sockets. Such a
// thread outlives its process when that is killed. It would keep the socket by which helpers keep each other
// away, and the next one could not begin (A10).
func aside(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			// Go never ends the first thread, so that one would keep its copies of all files open. While it is
			// locked the next goroutine gets another.
			defer runtime.UnlockOSThread()
			done <- <-aside(f)
			return
		}
		_ = leaveSockets() // where that is forbidden, f does its work all the same
		done <- f()        // the thread is still locked, so it ends here
	}()
	return done
}

// within gives the error of what runs aside, or nil if that takes longer than d.
func within(d time.Duration, done <-chan error) error {
	select {
	case err := <-done:
		return err
	case <-time.After(d):
		return nil
	}
}

// leaveSockets gives the calling thread descriptors of its own, with no sockets among them.
func leaveSockets() error {
	if err := unix.Unshare(unix.CLONE_FILES); err != nil {
		return err
	}
	all, err := os.ReadDir("/proc/thread-self/fd")
	for _, e := range all {
		fd, err := strconv.Atoi(e.Name())
		var st unix.Stat_t
		if err == nil && unix.Fstat(fd, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFSOCK {
			_ = unix.Close(fd) // this thread's copy
		}
	}
	return err
}
