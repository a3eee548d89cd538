package netns

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// SetUplink limits the bytes per second that the host sends to all others together; 0 removes
// the limit. Packets wait in the queue of the host's interface, which drops them when it is full.
func (h *Host) SetUplink(bytesPerSecond block.ByteCount) { h.uplink.Store(int64(bytesPerSecond)) }

const (
	// paceAhead is how far a sender may run ahead of its rate. It saves a timer per packet.
	paceAhead = 2 * time.Millisecond
	// paceCredit is how much idle time a sender may make up for, so that late timers do not
	// lower the rate.
	paceCredit = 10 * time.Millisecond
)

// pacer is the token bucket of an uplink.
type pacer struct {
	// free is when the link will have sent all packets so far.
	free time.Time
}

// delay returns how long a packet of size bytes has to wait.
func (p *pacer) delay(now time.Time, size int, bytesPerSecond block.ByteCount) time.Duration {
	if bytesPerSecond == 0 {
		return 0
	}
	if earliest := now.Add(-paceCredit); p.free.Before(earliest) {
		p.free = earliest
	}
	p.free = p.free.Add(time.Duration(size) * time.Second / time.Duration(bytesPerSecond))
	if wait := p.free.Sub(now); wait > paceAhead {
		return wait
	}
	return 0
}
