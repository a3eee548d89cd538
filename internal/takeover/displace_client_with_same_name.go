// Package takeover decides whether a client may displace a live client of the same name (L15).
//
// A gateway applies the rule to its own connections (A6), and the metadata leader applies it to
// clients of different gateways (A7).
//
// The package does not decide which clients may use a volume, or whether a connection is alive. It
// never reads the clock.
//
// The caller must synchronize access to a History.
package takeover

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
)

// Party is a client that uses a volume under a client name, or asks to use it under that name.
type Party struct {
	Certificate string     // empty if it has none
	Role        certs.Role // empty unless the cluster's CA issued the certificate
	Writes      bool       // it has write access
}

// Check returns an error of kind Held unless asker may displace holder.
// Any client can claim a name, so the name alone is not enough.
func Check(holder, asker Party, volume, name string) error {
	switch {
	case holder.Certificate != "" && (holder.Certificate != asker.Certificate || holder.Role != asker.Role):
		return block.Errorf(block.Held, "a client with another certificate is using volume %s under the client name %s: choose another name", volume, name)
	case holder.Writes && !asker.Writes:
		return block.Errorf(block.Held, "a client with write access is using volume %s under the client name %s, and a read-only client cannot displace it: "+
			"choose another name", volume, name)
	}
	return nil
}

const (
	// Window is how long a displacement is remembered.
	Window = time.Minute
	// limit is how often clients of one name may take a volume from each other before further
	// takeovers are refused. With an even number, the volume ends up with the client that had it
	// first.
	limit = 2
)

// History detects two live clients that share a name and keep displacing each other.
// The zero value is ready to use.
type History struct {
	count int
	last  time.Time // time of the last displacement or refusal
}

// Displaced records that a client with a live connection was displaced.
func (h *History) Displaced(now time.Time) {
	if now.Sub(h.last) >= Window {
		h.count = 0
	}
	h.count++
	h.last = now
}

// Contested reports whether the limit of displacements has been reached, so that a holder with a
// live connection must not be displaced.
func (h *History) Contested(now time.Time) bool {
	return h.count >= limit && now.Sub(h.last) < Window
}

// Refuse returns the error, of kind Held, for a client that may not displace another of the same
// name (see Contested). It restarts Window, so a client that keeps retrying stays refused.
func (h *History) Refuse(now time.Time, volume, name, holderAddress string) error {
	h.last = now
	return block.Errorf(block.Held, "two clients use volume %s under the name %s and keep displacing each other; "+
		"the one at %s keeps it while it is connected. Stop one of them, or give each its own name", volume, name, holderAddress)
}
