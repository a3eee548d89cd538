package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

const (
	// readyTimeout is how long a daemon may take to print its ready line.
	readyTimeout = 2 * time.Minute
	// stopTimeout is how long a daemon may take to exit after SIGTERM.
	stopTimeout = 2 * time.Minute
	// maxOutputLine limits a line of standard output. A longer line stops the copying of output,
	// but not the daemon.
	maxOutputLine = 1 << 20
)

// Spec describes how to start a daemon.
type Spec struct {
	// Name identifies the daemon in its log's name and in messages, such as "segment-3".
	Name string
	// Binary is the path of the program.
	Binary string
	// Args returns the arguments. at returns the address that the daemon's last ready line had
	// under key, or a free address before the first start.
	Args func(at func(key string) string) []string
	// Env is added to the environment.
	Env []string
	// Dir is the working directory. If it is empty, the daemon uses that of this process.
	Dir string
	// Machine is where it runs.
	Machine Machine
	// LogPath is the file that its output is appended to.
	LogPath string
}

// Daemon is a process that can be started, stopped and restarted with the same arguments, data
// directory and addresses.
type Daemon struct {
	spec Spec

	mu struct {
		sync.Mutex
		// run is the process of the latest start, or nil before the first.
		run *run
		// ready is the last ready line.
		ready Ready
		// host is set by Move, and replaces the host of every address.
		host string
	}
}

// run is one process of a daemon, from start to exit.
type run struct {
	pid int
	// exited is closed once the process has been reaped. err is set before that.
	exited chan struct{}
	err    error

	mu struct {
		sync.Mutex
		// waited is set once the pid may belong to another process.
		waited bool
		// asked is set by Kill and Stop, so that the exit is expected.
		asked bool
	}
}

// NewDaemon returns a daemon that is not running yet.
func NewDaemon(spec Spec) *Daemon { return &Daemon{spec: spec} }

// Name returns the daemon's name.
func (d *Daemon) Name() string { return d.spec.Name }

// Addr returns the address under key in the daemon's last ready line, or "" if there is none.
func (d *Daemon) Addr(key string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.ready[key]
}

// Pid returns the process id of the daemon, or 0 if it is not running.
func (d *Daemon) Pid() int {
	if r := d.current(); r != nil && r.alive() {
		return r.pid
	}
	return 0
}

// Start starts the daemon, and waits for its ready line. If the daemon exits first, readyTimeout
// passes or ctx ends, Start leaves nothing running, and returns an error with the tail of the log.
// Error kinds: Invalid (it is already running), Unavailable (also for a malformed ready line).
func (d *Daemon) Start(ctx context.Context) error { return d.StartWithin(ctx, readyTimeout) }

// StartWithin is like Start, but waits up to timeout for the ready line.
func (d *Daemon) StartWithin(ctx context.Context, timeout time.Duration) error {
	if old := d.current(); old != nil && old.alive() {
		return block.Errorf(block.Invalid, "%s is running already, pid %d", d.spec.Name, old.pid)
	}
	log, err := os.OpenFile(d.spec.LogPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return block.Wrap(block.Unavailable, err, "opening the log of %s", d.spec.Name)
	}
	r, lines, err := d.fork(log)
	if err != nil {
		return errors.Join(err, log.Close())
	}
	d.mu.Lock()
	d.mu.run = r
	d.mu.Unlock()

	ready := make(chan readyResult, 1)
	go copyOutput(lines, log, ready)

	timer := time.NewTimer(timeout)
	defer timer.Stop()
	var why string
	select {
	case got := <-ready:
		if got.err == nil && got.ready != nil {
			d.mu.Lock()
			d.mu.ready = got.ready
			d.mu.Unlock()
			return nil
		}
		why = "its output ended before the ready line"
		if got.err != nil {
			why = got.err.Error()
		}
	case <-timer.C:
		why = fmt.Sprintf("it did not print the ready line within %v", timeout)
	case <-ctx.Done():
		why = ctx.Err().Error()
	}
	r.end(syscall.SIGKILL)
	<-r.exited
	return block.Errorf(block.Unavailable, "%s did not start: %s\n%s", d.spec.Name, why, Tail(d.spec.LogPath, tailLines))
}

// Kill sends the daemon SIGKILL, and waits for it to exit. It does nothing if the daemon has
// already exited.
func (d *Daemon) Kill() {
	if r := d.current(); r != nil {
		r.end(syscall.SIGKILL)
		<-r.exited
	}
}

// Stop sends the daemon SIGTERM if it is running. It returns an error unless the daemon exits with
// status 0 within stopTimeout, after which the daemon is killed. Error kinds: Unavailable.
func (d *Daemon) Stop() error {
	r := d.current()
	if r == nil || !r.alive() {
		return nil
	}
	r.end(syscall.SIGTERM)
	timer := time.NewTimer(stopTimeout)
	defer timer.Stop()
	select {
	case <-r.exited:
		if r.err != nil {
			return block.Wrap(block.Unavailable, r.err, "%s did not end cleanly", d.spec.Name)
		}
		return nil
	case <-timer.C:
		r.end(syscall.SIGKILL)
		<-r.exited
		return block.Errorf(block.Unavailable, "%s did not end within %v of SIGTERM, it was killed\n%s", d.spec.Name, stopTimeout, Tail(d.spec.LogPath, tailLines))
	}
}

// Restart kills the daemon if it is running, and starts it again on the same addresses.
func (d *Daemon) Restart(ctx context.Context) error {
	d.Kill()
	return d.Start(ctx)
}

// Pause suspends the daemon with SIGSTOP. Its connections stay open but unresponsive, like those of
// a hung machine. When Pause returns, all of the daemon's threads have stopped.
func (d *Daemon) Pause() error {
	r := d.current()
	if err := d.signal(syscall.SIGSTOP); err != nil {
		return err
	}
	// SIGSTOP is lost if it arrives while a newly started daemon re-executes itself.
	for !isStopped(r.pid) && r.signal(syscall.SIGSTOP) {
		select {
		case <-r.exited:
		case <-time.After(time.Millisecond):
		}
	}
	return nil
}

// Resume resumes a paused daemon with SIGCONT.
func (d *Daemon) Resume() error { return d.signal(syscall.SIGCONT) }

// Terminate sends SIGTERM to a running daemon, and does not wait for it to exit.
func (d *Daemon) Terminate() { d.current().end(syscall.SIGTERM) }

// LogTail returns the last lines of the daemon's log.
func (d *Daemon) LogTail() string { return Tail(d.spec.LogPath, tailLines) }

// Exited returns a channel that is closed when the daemon's current process has exited. It panics
// if the daemon was never started.
func (d *Daemon) Exited() <-chan struct{} { return d.current().exited }

// finish stops the daemon if it is running. It returns an error if the daemon does not exit
// cleanly, or had exited unexpectedly.
func (d *Daemon) finish() error {
	if s := d.unexpectedExit(); s != "" {
		return block.Errorf(block.Unavailable, "%s: %s", d.spec.Name, s)
	}
	if r := d.current(); r != nil {
		// A daemon that the test left paused would not handle SIGTERM.
		r.signal(syscall.SIGCONT)
	}
	return d.Stop()
}

// unexpectedExit describes how the daemon exited if the exit was unexpected, and returns "" otherwise.
func (d *Daemon) unexpectedExit() string {
	r := d.current()
	if r == nil || r.alive() {
		return ""
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.asked {
		return ""
	}
	if r.err == nil {
		return "it ended by itself with status 0"
	}
	return "it ended by itself: " + r.err.Error()
}

func (d *Daemon) signal(s syscall.Signal) error {
	r := d.current()
	if r == nil || !r.signal(s) {
		return block.Errorf(block.Invalid, "%s is not running, so it cannot be sent %v", d.spec.Name, s)
	}
	return nil
}

func (d *Daemon) current() *run {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.run
}

// Move makes the daemon listen on another host address from its next start on. Its ports
// stay the same.
func (d *Daemon) Move(host string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.host = host
}

// address is the function that Spec.Args receives. It returns the last address, or a free one.
func (d *Daemon) address(key string) string {
	a := d.Addr(key)
	if a == "" {
		a = d.spec.Machine.anyPort()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, port, err := net.SplitHostPort(a); err == nil && d.mu.host != "" {
		return net.JoinHostPort(d.mu.host, port)
	}
	return a
}

// fork starts the process. Its standard error goes to log, and its standard output to the returned
// pipe.
func (d *Daemon) fork(log *os.File) (*run, io.ReadCloser, error) {
	cmd := exec.Command(d.spec.Binary, d.spec.Args(d.address)...)
	cmd.Env = append(os.Environ(), d.spec.Env...)
	cmd.Dir = d.spec.Dir
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, in, err := os.Pipe()
	if err != nil {
		return nil, nil, block.Wrap(block.Unavailable, err, "making a pipe for %s", d.spec.Name)
	}
	cmd.Stdout = in

	r := &run{exited: make(chan struct{})}
	started := make(chan error)
	go func() {
		// Pdeathsig is tied to this thread, so the thread must live as long as the daemon. A
		// goroutine that exits while locked terminates its thread.
		runtime.LockOSThread()
		err := d.spec.Machine.start(cmd)
		in.Close()
		if err != nil {
			started <- err
			return
		}
		r.pid = cmd.Process.Pid
		started <- nil
		r.wait(cmd)
	}()
	if err := <-started; err != nil {
		out.Close()
		return nil, nil, block.Wrap(block.Unavailable, err, "starting %s", d.spec.Name)
	}
	return r, out, nil
}

// wait reaps the process. It marks the process as dead before its pid is freed, so that a signal
// never reaches another process.
func (r *run) wait(cmd *exec.Cmd) {
	waitDead(r.pid)
	r.mu.Lock()
	r.mu.waited = true
	r.err = cmd.Wait()
	r.mu.Unlock()
	close(r.exited)
}

// end sends a signal that is meant to terminate the process.
func (r *run) end(s syscall.Signal) {
	r.mu.Lock()
	r.mu.asked = true
	r.mu.Unlock()
	r.signal(s)
}

// signal sends s, and reports whether the process still existed.
func (r *run) signal(s syscall.Signal) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.mu.waited && syscall.Kill(r.pid, s) == nil
}

func (r *run) alive() bool {
	select {
	case <-r.exited:
		return false
	default:
		return true
	}
}

type readyResult struct {
	ready Ready
	err   error
}

// copyOutput copies a daemon's standard output to its log until the output ends. It sends one
// result on ready: the first ready line, or the fact that there was none.
func copyOutput(out io.ReadCloser, log *os.File, ready chan<- readyResult) {
	defer log.Close()
	defer out.Close()
	told := false
	tell := func(r readyResult) {
		if !told {
			told = true
			ready <- r
		}
	}
	scan := bufio.NewScanner(out)
	scan.Buffer(nil, maxOutputLine)
	for scan.Scan() {
		line := scan.Text()
		if _, err := fmt.Fprintln(log, line); err != nil {
			tell(readyResult{err: err})
		}
		if r, ok, err := ParseReady(line); ok {
			tell(readyResult{ready: r, err: err})
		}
	}
	tell(readyResult{err: scan.Err()})
}
