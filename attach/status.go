package attach

import (
	"slices"
	"time"

	"github.com/sextantdisk/sextant/attach/greet"
	"github.com/sextantdisk/sextant/internal/block"
)

// Status is how an attached volume does.
type Status struct {
	Volume  string          `json:"volume"`
	Device  string          `json:"device"`
	Size    block.ByteCount `json:"size"`
	Gateway string          `json:"gateway"` // empty: there is none now
	Since   time.Time       `json:"since"`   // when that began
	Changes int             `json:"changes"` // how often the gateway's connection was replaced
	Last    string          `json:"last"`    // why, the last time, or why there is none
	// Gateways and Patience are those that its helper was given.
	Gateways []greet.Address `json:"gateways"`
	Patience time.Duration   `json:"patience"`
	// Outdated: others have written while there was no gateway, so the device has ended (A12). It is there
	// until nothing uses it any more.
	Outdated bool `json:"outdated"`
}

// KeptBy reports whether the helper has the settings that a configuration gives: only those count that a
// person has named.
func (s *Status) KeptBy(cfg Config, gateways, patience bool) bool {
	return (!gateways || slices.Equal(s.Gateways, cfg.Gateways)) && (!patience || s.Patience == cfg.Patience)
}

// Status is how it does.
func (k *Keeper) Status() Status {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.status
}

// say notes through which gateway requests go, or why through none.
func (k *Keeper) say(gateway, why string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := &k.mu.status
	s.Volume, s.Device, s.Size = k.device.Volume, k.device.Path(), max(s.Size, k.device.Size) // it may have grown
	s.Gateways, s.Patience = k.cfg.Named, k.cfg.Patience
	if gateway != "" && s.Last != "" {
		s.Changes++
	}
	if s.Gateway != gateway || s.Since.IsZero() {
		s.Since = time.Now()
	}
	s.Gateway = gateway
	if why != "" {
		s.Last = why
	}
}
