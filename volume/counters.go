package volume

import (
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/volume/pg"
)

// Counters holds totals since the volume was opened. They may be read at any time.
type Counters struct {
	Reads        atomic.Uint64 // read requests to segments, of at most maxReadBytes each
	CorruptReads atomic.Uint64 // replies that reported a damaged copy
	Mended       atomic.Uint64 // blocks sent to repair a damaged copy
	Hedged       atomic.Uint64 // reads repeated on another copy because the first was late
	Brought      atomic.Uint64 // bytes copied from the backup that the volume was created from
	Traffic      Traffic       // updated by the code that serves the clients
}

// Counters returns the volume's counters.
func (v *Volume) Counters() *Counters { return &v.counters }

// Traffic counts a volume's client requests since it was opened. See metadata.Traffic.
type Traffic struct {
	Reads, Writes Requests
	due           atomic.Int64 // time of the next report to the metadata service
}

// Requests counts the requests of one kind.
type Requests struct {
	bytes, time atomic.Uint64
	latency     [metadata.LatencyClasses]atomic.Uint64
}

// Count counts a completed request. It is called on the data path.
func (r *Requests) Count(n block.ByteCount, took time.Duration) {
	r.bytes.Add(uint64(n))
	r.time.Add(uint64(max(took, 0)))
	r.latency[metadata.LatencyClass(took)].Add(1)
}

func (r *Requests) snapshot() metadata.Requests {
	all := metadata.Requests{Bytes: block.ByteCount(r.bytes.Load()), Time: time.Duration(r.time.Load())}
	for class := range all.Took {
		all.Took[class] = r.latency[class].Load()
	}
	return all
}

// Now returns the current totals.
func (t *Traffic) Now() metadata.Traffic {
	return metadata.Traffic{Reads: t.Reads.snapshot(), Writes: t.Writes.snapshot()}
}

// takeReport returns the totals to report to the metadata service, or nil if no report is due.
// Volumes that were opened together report at different times.
func (t *Traffic) takeReport(now pg.Time, id block.VolumeID) *metadata.Traffic {
	due, again := t.due.Load(), metadata.TellTrafficEvery
	if due == 0 {
		again = again * time.Duration(id[len(id)-1]) / 256
	}
	if int64(now) < due || !t.due.CompareAndSwap(due, int64(now)+int64(again)) {
		return nil
	}
	all := t.Now()
	return &all
}
