package bench

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// cleanups holds the steps that undo a setup.
type cleanups []func() error

func (c *cleanups) add(f func() error) { *c = append(*c, f) }

// run runs all steps, last first, and returns their errors.
func (c *cleanups) run() (err error) {
	for i := len(*c) - 1; i >= 0; i-- {
		err = errors.Join(err, (*c)[i]())
	}
	*c = nil
	return err
}

// tempDir creates a directory in parent that undo removes, and returns its absolute path.
func tempDir(parent string, undo *cleanups) (string, error) {
	parent, err := filepath.Abs(parent)
	if err == nil {
		err = os.MkdirAll(parent, 0o755)
	}
	if err != nil {
		return "", block.Wrap(block.Unavailable, err, "creating the data directory")
	}
	dir, err := os.MkdirTemp(parent, "bench-")
	if err != nil {
		return "", block.Wrap(block.Unavailable, err, "creating the data directory")
	}
	undo.add(func() error { return os.RemoveAll(dir) })
	return dir, nil
}

// output runs a command, and returns what it printed. Error kind: Unavailable.
func output(cmd *exec.Cmd) (string, error) {
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", block.Wrap(block.Unavailable, err, "%s: %s", strings.Join(cmd.Args, " "), tail(out))
	}
	return string(out), nil
}

// runTool runs a program and discards its output. Error kind: Unavailable.
func runTool(ctx context.Context, name string, args ...string) error {
	_, err := output(exec.CommandContext(ctx, name, args...))
	return err
}

// process is a program that runs in the background. The kernel kills it if the benchmark dies.
type process struct {
	cmd *exec.Cmd
	// exited is closed when the process has exited. Only then may err and stderr be read.
	exited chan struct{}
	err    error
	stderr bytes.Buffer
}

// start starts cmd on the host. Error kinds: NotFound, Unavailable.
func (h host) start(cmd *exec.Cmd) (*process, error) {
	p := &process{cmd: cmd, exited: make(chan struct{})}
	cmd.Stderr = &p.stderr
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	cmd.SysProcAttr.Setpgid = true // Ctrl-C must not end it before the programs that depend on it
	started := make(chan error)
	go func() {
		runtime.LockOSThread() // Pdeathsig is tied to this thread, which exits with the goroutine
		if err := h.enter(); err != nil {
			started <- err
			return
		}
		if err := cmd.Start(); err != nil {
			started <- block.Wrap(block.NotFound, err, "starting %s (make bench installs it)", cmd.Args[0])
			return
		}
		started <- nil
		p.err = cmd.Wait()
		close(p.exited)
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	return p, nil
}

// stop sends SIGTERM and waits. It fails unless the process was still running, and exits with
// status 0.
func (p *process) stop() error {
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		<-p.exited
		return p.exitedEarly()
	}
	return p.wait()
}

// kill ends the process at once. It fails if the process had already exited.
func (p *process) kill() error {
	err := p.cmd.Process.Kill()
	<-p.exited
	if err != nil {
		return p.exitedEarly()
	}
	return nil
}

// wait waits for the process to exit, and fails unless its status is 0. It kills the process after
// awaitTimeout.
func (p *process) wait() error {
	defer time.AfterFunc(awaitTimeout, func() { _ = p.cmd.Process.Kill() }).Stop()
	if <-p.exited; p.err != nil {
		return block.Wrap(block.Unavailable, p.err, "%s: %s", p.cmd.Args[0], tail(p.stderr.Bytes()))
	}
	return nil
}

func (p *process) exitedEarly() error {
	return block.Errorf(block.Unavailable, "%s exited early (%v): %s", p.cmd.Args[0], p.cmd.ProcessState, tail(p.stderr.Bytes()))
}

const (
	awaitTimeout = 2 * time.Minute
	awaitPause   = 20 * time.Millisecond
)

// await calls ready until it succeeds. It fails if the process exits first.
func (p *process) await(ctx context.Context, ready func() error) error {
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
	defer cancel()
	for {
		err := ready()
		if err == nil {
			return nil
		}
		select {
		case <-time.After(awaitPause):
		case <-p.exited:
			return p.exitedEarly()
		case <-ctx.Done():
			return block.Wrap(block.Unavailable, err, "%s is not ready", p.cmd.Args[0])
		}
	}
}
