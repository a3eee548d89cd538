package vm

import (
	"errors"
	"strings"
	"sync/atomic"
	"time"
)

// On a busy host, an emulated kernel occasionally locks up while it boots. The script has not
// started at that point, so it is safe to boot the guest again.

const (
	// bootMax is the timeout for a guest to reach its script. That normally takes 5 to 10 s.
	bootMax = 2 * time.Minute
	// bootTries is the maximum number of boot attempts.
	bootTries = 3
)

// errStuck is the cancellation cause for a guest that hangs during boot.
var errStuck = errors.New("the guest's kernel did not boot")

// retryBoot calls boot, and retries if the guest hangs during boot.
func retryBoot(boot func() (Output, error)) (out Output, err error) {
	for range bootTries {
		if out, err = boot(); !errors.Is(err, errStuck) {
			break
		}
	}
	return out, err
}

// bootWatch kills a guest that hangs before its script starts.
type bootWatch struct {
	end    func(error)
	timer  *time.Timer
	booted atomic.Bool
}

func watchBoot(end func(error)) *bootWatch {
	return &bootWatch{end: end, timer: time.AfterFunc(bootMax, func() { end(errStuck) })}
}

// observe processes one line of console output.
func (w *bootWatch) observe(line string) {
	switch {
	case strings.HasPrefix(line, "@@ booted"):
		w.booted.Store(true)
		w.stop()
	case !w.booted.Load() && strings.Contains(line, "soft lockup"):
		w.end(errStuck)
	}
}

func (w *bootWatch) stop() { w.timer.Stop() }
