package attach

import (
	"os"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// runIsolated runs f, which may block on the device's requests, on a thread that holds none of the
// helper's sockets. A thread that is blocked in this way outlives its process if that is killed. If
// it held the control socket, which is the lock between helpers, the next helper could not start
// (A10).
func runIsolated(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			// Go never terminates the main thread, so its private copies of all files would stay
			// open. Keep it locked here, so that the recursive call runs on another thread.
			defer runtime.UnlockOSThread()
			done <- <-runIsolated(f)
			return
		}
		_ = closeThreadSockets() // if unshare is forbidden, run f anyway
		done <- f()              // the thread is still locked, so it exits with the goroutine
	}()
	return done
}

// waitUpTo waits up to d for the result of runIsolated. It returns nil on a timeout.
func waitUpTo(d time.Duration, done <-chan error) error {
	select {
	case err := <-done:
		return err
	case <-time.After(d):
		return nil
	}
}

// closeThreadSockets gives the calling thread its own file descriptor table, and closes all sockets in
// it.
func closeThreadSockets() error {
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
