package upload

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/volume"
	"github.com/sextantdisk/sextant/wire"
)

const (
	groupSize   = block.MiB
	groupBlocks = int(groupSize / block.Size)
	volumeSize  = 4 * groupSize
)

// image is a volume's contents: the byte that fills each block, by block number. Zeroes are absent.
type image map[int]byte

// disk is what a volume's segments hold.
type disk struct {
	mu     sync.Mutex
	logs   map[block.PGIndex][]wire.Record
	blocks image
	// origin has the blocks that the volume lacks, if it is not nil.
	origin     image
	unreadable map[int]bool
}

func newDisk() *disk {
	return &disk{logs: map[block.PGIndex][]wire.Record{}, blocks: image{}, unreadable: map[int]bool{}}
}

func (d *disk) clone() *disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := newDisk()
	for g, log := range d.logs {
		c.logs[g] = slices.Clone(log)
	}
	c.blocks, c.origin = maps.Clone(d.blocks), d.origin
	return c
}

func (d *disk) image() image {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := image{}
	maps.Copy(all, d.origin)
	maps.Copy(all, d.blocks)
	return all
}

func (d *disk) endLocked(g block.PGIndex) block.LSN {
	if log := d.logs[g]; len(log) > 0 {
		return log[len(log)-1].LSN
	}
	return 0
}

// opening is a volume that a gateway has open. It implements Source.
type opening struct {
	*disk
	info   metadata.Volume
	clock  clock.Clock
	backup volume.Backup
	wake   chan struct{}
	// fetched counts the records that Fetch has delivered.
	fetched    atomic.Int64
	backlogged atomic.Bool

	// These are guarded by disk.mu.
	seq              block.Seq
	opened, kept     map[block.PGIndex]block.LSN // where each log ended, and where memory begins
	confirmed        time.Duration
	deposed, again   bool
	noDonor          bool // Fetch reaches no segment
	written, alarmAt block.ByteCount
	alarm            chan<- struct{}
}

var _ Source = (*opening)(nil)

func (d *disk) open(info metadata.Volume, c clock.Clock) *opening {
	o := &opening{disk: d, info: info, clock: c, wake: make(chan struct{}, 1), opened: map[block.PGIndex]block.LSN{}, kept: map[block.PGIndex]block.LSN{}}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, g := range slices.Sorted(maps.Keys(d.logs)) {
		o.opened[g], o.kept[g] = d.endLocked(g), d.endLocked(g)
		o.appendLocked(g, wire.Record{Type: wire.RecordOpen})
	}
	return o
}

func (o *opening) appendLocked(g block.PGIndex, r wire.Record) {
	o.seq++
	r.LSN, r.Prev = block.MakeLSN(o.info.Epoch, o.seq), o.endLocked(g)
	o.logs[g] = append(o.logs[g], r)
	if o.written += block.ByteCount(len(r.Payload)); o.written >= o.alarmAt {
		clock.Wake(o.alarm)
	}
}

func (o *opening) SetBacklogged(on bool) { o.backlogged.Store(on) }

func (o *opening) Written() block.ByteCount {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.written
}

func (o *opening) WakeAt(written block.ByteCount, wake chan<- struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.alarmAt, o.alarm = written, wake
}

func (o *opening) Committed(g block.PGIndex) block.LSN {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.endLocked(g)
}

// write fills blocks with a byte.
func (o *opening) write(fill byte, blocks ...int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, b := range blocks {
		data := bytes.Repeat([]byte{fill}, block.Size)
		o.appendLocked(block.PGIndex(b/groupBlocks), wire.Record{
			Type: wire.RecordWrite, Block: block.Index(b % groupBlocks), Count: 1, Payload: data, Sums: []block.Sum{block.Checksum(data)},
		})
		o.blocks[b] = fill
	}
	o.Wake()
}

func (o *opening) close() {
	o.backup.Last()
	o.depose()
	o.backup.Over(true)
}

// depose makes the metadata service refuse the lease from now on.
func (o *opening) depose() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.deposed = true
}

func (o *opening) Volume() metadata.Volume  { return o.info }
func (o *opening) Cluster() block.ClusterID { return block.ClusterID{1} }
func (o *opening) Lacks() bool              { return o.origin != nil }
func (o *opening) Keys() *metadata.Keys     { return nil }
func (o *opening) Begin()                   {}
func (o *opening) Wake()                    { clock.Wake(o.wake) }

func (o *opening) Seal(block.PGIndex, block.Index, []byte) ([]block.CipherMeta, error) {
	return nil, nil
}

func (o *opening) End() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.again = true
}

func (o *opening) Again() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.again
}

func (o *opening) PauseWrites() func() { panic("cuts are tested in the backup model") }

func (o *opening) Cut() volume.Cut {
	o.mu.Lock()
	defer o.mu.Unlock()
	return volume.Cut{Now: o.clock.Elapsed(), Wall: o.clock.Now(), UpTo: block.MakeLSN(o.info.Epoch, o.seq), Size: volumeSize}
}

func (o *opening) Groups(_ bool, visit func(block.PGIndex, bool, block.LSN)) {
	o.mu.Lock()
	groups := slices.Sorted(maps.Keys(o.logs))
	o.mu.Unlock()
	for _, g := range groups {
		visit(g, true, o.opened[g])
	}
}

func (o *opening) recordsLocked(g block.PGIndex, after, upTo block.LSN) volume.Records {
	r := volume.Records{After: after, UpTo: after}
	for _, x := range o.logs[g] {
		if x.LSN > after && x.LSN <= upTo {
			r.All, r.UpTo = append(r.All, x), x.LSN
		}
	}
	return r
}

func (o *opening) Take(g block.PGIndex, after, upTo block.LSN) (r volume.Records, more, linked bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.recordsLocked(g, after, upTo), false, after >= o.kept[g]
}

func (o *opening) Keep(g block.PGIndex) block.LSN {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.kept[g] = o.endLocked(g)
	return o.kept[g]
}

func (o *opening) Sleep(done <-chan struct{}, busy func() bool) {
	if !busy() {
		select {
		case <-done:
		case <-o.wake:
		}
	}
}

func (o *opening) Fetch(_ context.Context, g block.PGIndex, after, upTo block.LSN, visit func(volume.Records) error) error {
	o.mu.Lock()
	r, noDonor := o.recordsLocked(g, after, upTo), o.noDonor
	o.mu.Unlock()
	switch {
	case noDonor:
		return block.Unavailable
	case len(r.All) == 0:
		return nil
	case r.All[0].Prev != after:
		return block.Mismatch
	}
	for page := range slices.Chunk(r.All, groupBlocks) {
		if err := visit(volume.Records{After: page[0].Prev, UpTo: page[len(page)-1].LSN, All: page}); err != nil {
			return err
		}
		o.fetched.Add(int64(len(page)))
	}
	return nil
}

func (o *opening) Changed(_ context.Context, g block.PGIndex, _ block.LSN) ([]block.Index, block.LSN, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return []block.Index{0}, o.endLocked(g), nil
}

func (o *opening) Read(g block.PGIndex, first block.Index, data []byte) (block.LSN, error) {
	all := o.image()
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range len(data) / block.Size {
		b := int(g)*groupBlocks + int(first) + i
		if o.unreadable[b] {
			return 0, block.Errorf(block.Corrupt, "no copy has block %d", b)
		}
		if fill := all[b]; fill != 0 {
			copy(data[i*block.Size:], bytes.Repeat([]byte{fill}, block.Size))
		}
	}
	return o.endLocked(g), nil
}

func (o *opening) Confirm() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.deposed {
		return block.Errorf(block.Fenced, "another gateway has the volume")
	}
	o.confirmed = o.clock.Elapsed() + 1
	return nil
}

func (o *opening) Confirmed() time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.deposed { // the last regular renewal
		o.confirmed = max(o.confirmed, o.clock.Elapsed().Truncate(metadata.RenewEvery))
	}
	return o.confirmed
}

func (o *opening) Forget(context.Context, time.Time) ([]metadata.Snapshot, error) { return nil, nil }
func (o *opening) ForgetOrigin(context.Context) error                             { return nil }
func (o *opening) Oldest(context.Context, block.VolumeEpoch) error                { return nil }
