// Package timerslack widens the kernel's timer slack for the Go runtime's monitor thread (sysmon),
// so that its wake-ups do not take CPU time from the daemons.
//
// While any goroutine is running or in a system call, the monitor thread wakes up after every sleep
// of 20 µs. The kernel's default slack of 50 µs makes that 70 µs. During a small write, which
// spends most of its time in a flush, each daemon thus has three to five useless wake-ups. Eight
// daemons on two CPUs lose half of the CPU time to this. With a slack of 1 ms, the monitor wakes at
// most a thousand times a second. That is still ten times as often as necessary, since it preempts
// goroutines after 10 ms. See docs/internals/benchmarks.md.
//
// Only the monitor should have the wide slack. Threads that run goroutines sometimes sleep for 3
// µs before they steal work from another thread, and with a wide slack that work would wait for
// milliseconds.
//
// The slack is set per thread, and new threads inherit it. The monitor is created before any of our
// code runs, so the process sets the slack and re-executes itself: the setting survives execve
// (prctl(2), PR_SET_TIMERSLACK). The process id, open files and environment are preserved. The new
// process then restores the original slack on all other threads. Each thread has to do that itself,
// so the package runs goroutines on all of them at once.
//
// Package main decides which commands use this.
//
// Invariants: a process re-executes itself at most once. If the kernel refuses, the process
// continues unchanged. No goroutines outlive Widen.
package timerslack
