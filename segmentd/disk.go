package segmentd

import (
	"path"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/descriptors"
	"github.com/sextantdisk/sextant/logstore"
)

// disk is the one that a daemon serves: its log, whether it works, and whether it takes data.
type disk struct {
	cfg   *Config
	id    *Identity
	store *logstore.Store // nil if the log cannot be opened
	room  room

	failure atomic.Pointer[error] // why the disk has ended, or nil
	ended   func()                // is called once, when it has
	lookNow chan struct{}         // the log is to be asked for its space at once
	looked  time.Time             // when lookAtFlush last looked; its own
}

func (d *disk) init(cfg *Config, id *Identity, ended func()) {
	d.cfg, d.id, d.ended, d.lookNow = cfg, id, ended, make(chan struct{}, 1)
}

func (d *disk) logDir() string { return path.Join(d.cfg.Dir, logFolder) }

// checkLog refuses a folder that has served in a cluster and has lost its
// log: an empty one in its place would come back under the old id as a disk
// that has forgotten what it acknowledged (R28, trap T13). The cluster's id is
// written only after the log was made. Error kinds: Corrupt, Unavailable.
func (d *disk) checkLog() error {
	if d.id.Cluster.IsZero() {
		return nil
	}
	there, err := logstore.Present(d.cfg.FS, d.logDir())
	if err == nil && !there {
		err = block.Errorf(block.Corrupt, "data folder %s has served in cluster %v, but its log is gone: mount the disk that belongs to %s; if that is lost, "+asLost,
			d.cfg.Dir, d.id.Cluster, d.logDir())
	}
	return err
}

// open opens the log. A disk that cannot be read is no reason to end: the daemon serves
// nothing then, but it tells everybody why. Error kinds: those of logstore.Open.
func (d *disk) open(o logstore.Observer) error {
	cfg := d.cfg.Store
	cfg.Observer = o
	store, err := logstore.Open(d.cfg.FS, d.logDir(), d.id.Disk, cfg)
	if diskBroken(err) {
		d.fail(err)
		return nil
	}
	if err != nil {
		return err
	}
	d.store = store
	d.tellDescriptors()
	return nil
}

// tellDescriptors logs when the process may open fewer files than the log will have. The
// daemon goes on: reads open the files that are not open.
func (d *disk) tellDescriptors() {
	file := d.store.FileSize()
	files, kept := int(d.store.Space().Capacity/file), d.cfg.Store.OpenFiles
	if kept == 0 {
		kept = logstore.DefaultOpenFiles
	}
	would := descriptors.Enough(files)
	if files <= kept || would <= descriptors.Limit() {
		return
	}
	d.cfg.Logger.Warn("the limit of open files is low for this disk: reads of log files that are not open are some microseconds slower",
		"limit", descriptors.Limit(), "would_do", would, "log_files", files, "of", file.String(), "kept_open", kept)
}

// failed returns why the disk has ended, or nil.
func (d *disk) failed() error {
	if p := d.failure.Load(); p != nil {
		return *p
	}
	return nil
}

// fail ends the disk.
func (d *disk) fail(err error) {
	err = block.Wrap(block.Unavailable, err, "the disk of node %s, %s, has failed", d.id.Node, d.cfg.Dir)
	if !d.failure.CompareAndSwap(nil, &err) {
		return
	}
	d.cfg.Logger.Error("disk failed: its segments answer no more; replace the disk under a new node id", "dir", d.cfg.Dir, "disk", d.id.Disk, "err", err)
	d.ended()
}

// look looks after the disk. It is to be called every watchEvery.
func (d *disk) look() {
	if d.store != nil {
		d.lookAtFlush()
		d.lookForRoom()
	}
}

// lookAtFlush gives up a disk whose flush does not come back: gateways must know that it is
// gone, not merely slow. A daemon that stood still looks once more first. The flush may
// long be over, but the goroutine that waits for it has not run yet either.
func (d *disk) lookAtFlush() {
	now := d.cfg.Clock.Now()
	late := now.Sub(d.looked) > 4*watchEvery
	d.looked = now
	if took := d.store.Flushing(); took > logstore.DeadFlush && !late {
		d.store.Fail(block.Errorf(block.Unavailable, "a flush has not returned for %v", took))
	}
}

// lookForRoom asks the log.
func (d *disk) lookForRoom() {
	space, r := d.store.Space(), &d.room
	r.appended.Store(0)
	r.step.Store(uint64(space.Capacity / lookShare))
	r.judge(d.cfg.Clock.Now(), space)
	if was := logstore.SpaceLevel(r.level.Swap(uint32(space.Level))); was != space.Level {
		d.cfg.Logger.Warn("how full the disk is has changed", "from", was, "to", space.Level,
			"live", space.Live.String(), "capacity", space.Capacity.String(), "for_memory", space.Crowded)
	}
}

// space is where the log's bytes are; a log that takes no data is full.
func (d *disk) space() logstore.Space {
	space := d.store.Space()
	if d.room.full.Load() {
		space.Level = logstore.SpaceFull
	}
	return space
}

// capacity is what the disk may hold for us, as the log has found; without a
// log the setting, or what the disk has.
func (d *disk) capacity() block.ByteCount {
	switch {
	case d.store != nil:
		return d.store.Space().Capacity
	case d.cfg.Capacity != 0:
		return d.cfg.Capacity
	}
	space, err := d.cfg.FS.Space(d.cfg.Dir)
	if err != nil {
		d.cfg.Logger.Warn("cannot ask the disk for its free space", "dir", d.cfg.Dir, "err", err)
		return 1 // something must be said; the disk has failed anyway
	}
	return max(1, space.Total)
}

// length is how far the log is; 0 if it cannot be opened.
func (d *disk) length() block.LogLength {
	if d.store == nil {
		return 0
	}
	return d.store.Length()
}

// stats are the log's figures; all zero if it cannot be opened.
func (d *disk) stats() logstore.Stats {
	if d.store == nil {
		return logstore.Stats{}
	}
	return d.store.Stats()
}

// lostRecords reports whether parts of the log were found missing, so that a
// segment may have been forgotten.
func (d *disk) lostRecords() bool {
	for _, found := range d.store.Damage() {
		if found.Kind != logstore.DamagePayload && found.Kind != logstore.DamageUnreadable && found.Kind != logstore.DamageHeader {
			return true
		}
	}
	return false
}
