package segmentd

import (
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore"
)

// lookShare is after which part of the capacity was appended that the log is
// asked for its space again, if that is before watchEvery: a small disk fills up
// in less.
const lookShare = 256

const (
	// shortGrace is how long the log may refuse records before it counts as full although
	// not so much of it is live: cleaning may only be behind, and writes that wait for it
	// are held (B5), not failed.
	shortGrace = 3 * time.Second
	// roomShare is which part of the capacity must be free for that to be
	// over. A log file for clients does, too: while nobody writes, cleaning frees no more.
	roomShare = 64
)

// room knows whether this disk takes data. What acks say of it makes gateways send no more
// before the log must refuse anything (protocol §2.9).
type room struct {
	full     atomic.Bool   // what acks tell
	short    atomic.Int64  // since when the log has refused records and has no room, in Unix ns; 0: it has
	level    atomic.Uint32 // logstore.SpaceLevel, as of the last look
	appended atomic.Uint64 // bytes since then
	step     atomic.Uint64 // after how many of them the next look is due
}

// judge decides whether the disk is full.
func (r *room) judge(now time.Time, space logstore.Space) {
	short := r.short.Load()
	if short != 0 && (space.Room || space.Free >= space.Capacity/roomShare) {
		r.short.CompareAndSwap(short, 0)
		short = 0
	}
	r.full.Store(space.Level >= logstore.SpaceFull || short != 0 && now.Sub(time.Unix(0, short)) >= shortGrace)
}

// took notes that so much was appended, and reports whether a look is due.
func (r *room) took(n block.ByteCount) bool { return r.appended.Add(uint64(n)) >= r.step.Load() }

// refused notes that the log has refused records.
func (r *room) refused(now time.Time, err error) {
	if block.KindOf(err) == block.NoSpace {
		r.short.CompareAndSwap(0, now.UnixNano())
	}
}
