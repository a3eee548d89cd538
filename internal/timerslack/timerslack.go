package timerslack

import (
	"errors"
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/internal/block"
)

// marker is the environment variable that is set for the re-executed process. Its value is the
// original slack.
const marker = "SEXTANT_TIMER_SLACK"

// Widen re-executes this process so that the Go runtime's monitor thread has the given timer slack.
// It must be called first in main, and does not return if the exec succeeds.
//
// It returns nil in the new process, or if the slack is already wide enough. An error of kind
// Unavailable explains why the process keeps its original slack.
func Widen(slack time.Duration) error {
	had, again := os.LookupEnv(marker)
	if again {
		if err := os.Unsetenv(marker); err != nil { // child processes must not inherit it
			return block.Wrap(block.Unavailable, err, "the timer slack")
		}
		return narrow(had)
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	have, err := Get()
	if err != nil {
		return err
	}
	if have >= slack {
		return nil
	}
	if err := set(slack); err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return errors.Join(block.Wrap(block.Unavailable, err, "re-executing with a timer slack of %v", slack), set(have))
	}
	err = syscall.Exec(self, os.Args, append(os.Environ(), marker+"="+have.String()))
	return errors.Join(block.Wrap(block.Unavailable, err, "re-executing %s with a timer slack of %v", self, slack), set(have))
}

const (
	// spareThreads is the number of threads to create in advance. When all threads are in system
	// calls, the monitor creates another, which would inherit its wide slack.
	spareThreads = 16
	// narrowRounds is how often narrow tries to restore the threads' timer slack. An attempt misses
	// any thread that is asleep while looking for work, but that thread is awake by the next.
	narrowRounds = 2
	roundPause   = 5 * time.Millisecond
)

// narrow restores the original slack on the threads that run goroutines. It may miss one or two,
// which is harmless.
func narrow(before string) error {
	slack, err := time.ParseDuration(before)
	if err != nil {
		return block.Wrap(block.Invalid, err, "%s in the environment", marker)
	}
	if err := set(slack); err != nil { // threads created by this one inherit it
		return err
	}
	for i := range narrowRounds {
		if i > 0 {
			time.Sleep(roundPause)
		}
		if err := setOnThreads(slack); err != nil {
			return err
		}
	}
	return nil
}

// setOnThreads sets the slack on spareThreads distinct threads. Each goroutine stays locked to its
// thread until all have set the slack.
func setOnThreads(slack time.Duration) error {
	var errs [spareThreads]error
	var done, ended sync.WaitGroup
	done.Add(len(errs))
	for i := range errs {
		ended.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			errs[i] = set(slack)
			done.Done()
			done.Wait()
		})
	}
	ended.Wait()
	return errors.Join(errs[:]...)
}

// set sets the timer slack of the calling thread.
func set(slack time.Duration) error {
	if err := unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(slack.Nanoseconds()), 0, 0, 0); err != nil {
		return block.Wrap(block.Unavailable, err, "setting the timer slack to %v", slack)
	}
	return nil
}

// Get returns the timer slack of the calling thread.
func Get() (time.Duration, error) {
	ns, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil {
		return 0, block.Wrap(block.Unavailable, err, "reading the timer slack")
	}
	return time.Duration(ns), nil
}
