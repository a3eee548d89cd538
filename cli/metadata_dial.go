package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/metadata"
)

const (
	firstReportAfter   = time.Second      // delay before the first report
	waitReportInterval = 10 * time.Second // interval between later reports
	// maxReasonAge is how long the error of a failed metadata call is shown as the reason for waiting.
	// It covers one attempt and the pause after it.
	maxReasonAge = 6 * time.Second
)

// probeTimeout bounds a probe that only improves a message, such as whether anything listens on an
// address. Tests lengthen it.
var probeTimeout = 500 * time.Millisecond

// failureCause is why a call did not reach the metadata leader.
type failureCause int

const (
	causeOther     failureCause = iota
	causeTLS                    // a certificate was rejected or is missing; the reason already says what to do
	causeNoPreface              // the peer did not start to speak gRPC: it uses another protocol, or hung up
	causeReset                  // the peer hung up while the client was writing
	causeNoLeader               // a member answered that there is no leader
)

// closedByPeer reports whether the server may have closed the connection. gRPC reports that as a
// missing HTTP/2 preface or as a failed write, whichever it notices first.
func (c failureCause) closedByPeer() bool { return c == causeNoPreface || c == causeReset }

// classifyFailure derives the cause of a failed metadata call from its error text. Only here does
// this package match such text, for lack of a type or code: gRPC reports all transport errors as
// Unavailable, older metadata servers report a missing leader only as text, and the public
// metadata.Options.Waits takes a string. An unrecognized failure is still retried and shown.
func classifyFailure(reason string) failureCause {
	switch {
	case strings.Contains(reason, " TLS"), strings.Contains(reason, " certificate"):
		return causeTLS
	case strings.Contains(reason, "preface"):
		return causeNoPreface
	case strings.Contains(reason, syscall.ECONNRESET.Error()), strings.Contains(reason, syscall.EPIPE.Error()):
		return causeReset
	case strings.HasSuffix(reason, "does not lead"), strings.HasSuffix(reason, "knows no leader"):
		return causeNoLeader
	}
	return causeOther
}

// waitReporter reports what a command or daemon is waiting for. It runs one goroutine until stop is
// called.
type waitReporter struct {
	// diagnose describes what is being waited for, or returns "" if there is nothing to report.
	// reason is the error of the last failed call, if any. permanent means that retrying cannot help.
	diagnose func(ctx context.Context, reason string) (what string, permanent bool)
	report   func(what string)
	// cancelCalls, if not nil, cancels the pending calls. It is set for interactive commands, which
	// report failures immediately and give up when waiting cannot help.
	cancelCalls context.CancelFunc
	members     int          // number of member addresses
	tlsFailures atomic.Int32 // consecutive calls that appear to have failed on certificates
	reasons     chan string
	cancel      context.CancelFunc
	done        sync.WaitGroup
	mu          struct {
		sync.Mutex
		last  string // the last message reported
		ended bool   // cancelCalls has been called
	}
}

func (w *waitReporter) start(ctx context.Context) *waitReporter {
	ctx, w.cancel = context.WithCancel(ctx)
	w.reasons = make(chan string, 1)
	w.done.Go(func() { w.run(ctx) })
	return w
}

// stop ends the goroutine and waits for it. It may be called more than once.
func (w *waitReporter) stop() {
	w.cancel()
	w.done.Wait()
}

// failed records the reason for a failed call that will be retried.
func (w *waitReporter) failed(reason string) {
	if cause := classifyFailure(reason); cause == causeTLS || cause.closedByPeer() {
		w.tlsFailures.Add(1)
	} else {
		w.tlsFailures.Store(0)
	}
	select {
	case w.reasons <- reason:
	default:
	}
}

func (w *waitReporter) run(ctx context.Context) {
	tick := time.NewTimer(firstReportAfter)
	defer tick.Stop()
	var last string
	var heard, reported time.Time
	for {
		reason := ""
		select {
		case <-ctx.Done():
			return
		case last = <-w.reasons:
			heard = time.Now()
			if w.cancelCalls == nil {
				continue
			}
			// The client moves to the next metadata server after each failure, so more failures than servers
			// means that it has tried them all.
			if int(w.tlsFailures.Load()) > w.members && w.abortOnTLSFailure(ctx, last) {
				return
			}
			if !reported.IsZero() {
				continue
			}
			// This first report omits the error, which may be only a brief leader election.
		case <-tick.C:
			tick.Reset(waitReportInterval)
			if time.Since(heard) < maxReasonAge {
				reason = last
			}
		}
		if time.Since(reported) < waitReportInterval-firstReportAfter {
			continue
		}
		what, _ := w.diagnose(ctx, reason)
		if what == "" || ctx.Err() != nil {
			continue
		}
		reported = time.Now()
		w.mu.Lock()
		w.mu.last = what
		w.mu.Unlock()
		w.report(what)
	}
}

// abortOnTLSFailure cancels the calls and returns true if they fail because of certificates.
// Retrying would not help.
func (w *waitReporter) abortOnTLSFailure(ctx context.Context, reason string) bool {
	what, permanent := w.diagnose(ctx, reason)
	if !permanent {
		return false
	}
	w.mu.Lock()
	w.mu.last, w.mu.ended = what, true
	w.mu.Unlock()
	w.cancelCalls()
	return true
}

// explainError replaces err with the last reported cause if the call timed out or was canceled while
// waiting. It returns other errors unchanged.
func (w *waitReporter) explainError(err error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.ended && errors.Is(err, context.Canceled) {
		return block.Errorf(block.Unavailable, "%s", w.mu.last)
	}
	ended := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	if w.mu.last == "" || !errors.Is(err, block.Unavailable) || !ended {
		return err
	}
	return block.Errorf(block.Unavailable, "gave up waiting: %s", w.mu.last)
}

// dialMetadata returns a metadata client, and a waitReporter that reports stalled calls through
// report until it is stopped. Interactive commands pass cancel, which cancels calls that cannot succeed.
// Error kind: Invalid.
func dialMetadata(c *cli.Context, peers *certs.Peers, cancel context.CancelFunc, report func(what string)) (*metadata.Client, *waitReporter, error) {
	addrs := metadataAddresses(c)
	for _, a := range addrs {
		if _, _, err := splitHostPort("--metadata", a, "10870"); err != nil {
			return nil, nil, err
		}
	}
	where := ""
	if !c.IsSet("metadata") {
		where = " (the default)"
	}
	diagnose := func(ctx context.Context, reason string) (string, bool) {
		if what := probeListeners(ctx, addrs, where); what != "" || reason == "" {
			return what, false
		}
		return explainFailure(ctx, peers, addrs, reason)
	}
	w := &waitReporter{cancelCalls: cancel, members: len(addrs), report: report, diagnose: diagnose}
	w.start(c.Context)
	m, err := metadata.Dial(addrs, metadata.Options{Waits: w.failed, Peers: peers, Version: c.App.Version})
	if err != nil {
		w.stop()
		return nil, nil, err
	}
	return m, w, nil
}

// probeListeners returns an explanation if none of addrs accepts a connection, and "" otherwise.
func probeListeners(ctx context.Context, addrs []string, where string) string {
	errs := make([]error, len(addrs))
	var all sync.WaitGroup
	for i, a := range addrs {
		all.Go(func() {
			d := net.Dialer{Timeout: probeTimeout}
			conn, err := d.DialContext(ctx, "tcp", a)
			if errs[i] = err; err == nil {
				conn.Close()
			}
		})
	}
	all.Wait()
	var refused, others []string
	for i, err := range errs {
		var unknown *net.DNSError
		switch {
		case err == nil:
			return ""
		case errors.Is(err, syscall.ECONNREFUSED):
			refused = append(refused, addrs[i])
		case errors.As(err, &unknown) && unknown.IsNotFound:
			others = append(others, fmt.Sprintf("cannot resolve the host of %s", addrs[i]))
		default:
			others = append(others, fmt.Sprintf("%s is not responding", addrs[i]))
		}
	}
	if len(refused) > 0 {
		others = append([]string{"nothing is listening on " + strings.Join(refused, ", ") + where}, others...)
	}
	return strings.Join(others, "; ")
}

// explainFailure describes why calls fail although the members accept connections. permanent is true
// if the cause is the TLS configuration.
func explainFailure(ctx context.Context, peers *certs.Peers, addrs []string, reason string) (what string, permanent bool) {
	cause, list := classifyFailure(reason), strings.Join(addrs, ", ")
	if demand := explainTLSRequired(ctx, peers, addrs, cause); demand != "" {
		return demand, true
	}
	switch cause {
	case causeTLS:
		return reason, true
	case causeNoPreface:
		return fmt.Sprintf("the server at %s is not a metadata service: is that an --http address, or the address of another daemon?", list), false
	case causeNoLeader:
		return fmt.Sprintf("the metadata service at %s has no leader: a majority of its members must be running", list), false
	default:
		return "no response from a metadata leader: " + reason, false
	}
}
