package flow

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
)

// Deadlines of a connection (L4).
const (
	// CheckEvery is how often Watch.Check is to be called.
	CheckEvery = 500 * time.Millisecond
	// PingAfter is how long a connection may be silent before it is asked for an answer.
	PingAfter = 2 * time.Second
	// StallAfter is how long it may then owe that answer before it counts as stalled.
	StallAfter = 5 * time.Second
	// ProbeEvery is the pause between probes of a stalled connection.
	ProbeEvery = 2 * time.Second
	// ReconnectAfter is how long a connection may owe an answer even though its daemon
	// answers probes. It exceeds the 20 s that a flush may take (S3).
	ReconnectAfter = 30 * time.Second
	// longestStep is the most that one Check counts. If more time has passed, the gateway
	// itself was not running, and answers may be waiting in its sockets.
	longestStep = 2 * CheckEvery
)

// Action is what the owner of a connection has to do.
type Action uint8

// The actions.
const (
	None Action = iota
	// Ping: make sure that the daemon owes an answer, and call Expect if it does.
	Ping
	// Probe: look up the daemon's address, greet it on a new connection, and call Probed.
	Probe
	// Reconnect: close the connection, and only then dial again (D11).
	Reconnect
)

// Watch is the progress deadline of one connection.
//
//	answer ──PingAfter──▶ Ping ──StallAfter──▶ stalled: Probe ──no answer──▶ Reconnect
//	                        └──────────────ReconnectAfter─────────────────▶ Reconnect
//
// Any answer returns it to the start. All its durations count only while the gateway runs.
type Watch struct {
	checked time.Duration // time of the last Check
	silent  time.Duration // since the last answer
	owes    bool          // an answer is due
	owed    time.Duration // for how long
	probing bool          // a Probe has not been followed by Probed yet
	probeAt time.Duration // value of owed from which the next probe is due
}

// NewWatch returns the Watch of a connection that was established at now.
func NewWatch(now time.Duration) Watch { return Watch{checked: now} }

// Check advances the Watch to now. heard reports whether anything has arrived since the last
// call. queued is the length of the send queue: if it is not empty, an answer is due
// without a ping.
func (w *Watch) Check(now time.Duration, heard bool, queued block.ByteCount) Action {
	step := min(now-w.checked, longestStep)
	w.checked = now
	if mutant.On(mutant.CloseOnQueue) && queued > 16*Limit {
		return Reconnect
	}
	if heard {
		*w = Watch{checked: now, probing: w.probing}
		return None
	}
	w.silent += step
	if !w.owes {
		w.owes = queued > 0
		if !w.owes && w.silent >= PingAfter {
			return Ping
		}
		return None
	}
	w.owed += step
	switch {
	case !w.Stalled() || mutant.On(mutant.NoDeadline):
		return None
	case w.owed >= ReconnectAfter:
		return Reconnect
	case w.probing || w.owed < w.probeAt:
		return None
	}
	w.probing = true
	return Probe
}

// Expect records that the daemon owes an answer.
func (w *Watch) Expect() { w.owes = true }

// Probed takes the result of a probe. alive means that the daemon answered at the address
// that the connection uses, so that it is merely slow and a new connection would not help.
func (w *Watch) Probed(alive bool) Action {
	w.probing = false
	switch {
	case !w.Stalled():
		return None // an answer has arrived meanwhile
	case !alive:
		return Reconnect
	}
	w.probeAt = w.owed + ProbeEvery
	return None
}

// Stalled reports whether the daemon has owed an answer for StallAfter and has sent nothing.
func (w *Watch) Stalled() bool { return w.owed >= StallAfter }

// Answering reports whether the daemon has answered recently. A connection that nobody uses
// is neither answering nor stalled.
func (w *Watch) Answering() bool { return !w.Stalled() && w.silent < PingAfter+StallAfter }
