package logstore

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/logstore/reclaim"
)

// DirectMode says whether log writes bypass the page cache.
type DirectMode uint8

// The modes for writing the log. Short reads always use the page cache, and long reads bypass it if
// the file system allows.
const (
	DirectAuto DirectMode = iota // bypass the cache if the file system allows
	DirectOff                    // never bypass it
)

// Limits and defaults for Config.
const (
	DefaultFileSize = format.MaxFileSize
	// MinFileSize is for tests: two header pages and a few small batches.
	MinFileSize = 64 * block.KiB
	// MaxBatch and DefaultBatch are the maximum and default payload of one group commit.
	MaxBatch     = 16 * block.MiB
	DefaultBatch = 4 * block.MiB
	// DefaultSpares is the default number of cleaned files that are kept for reuse.
	DefaultSpares = 16
	// DefaultOpenFiles is the default number of log files that are kept open for reading.
	DefaultOpenFiles = 256
	// MaxSegments limits the number of segments in one store.
	MaxSegments = 1 << 20
)

// Config holds a store's settings. The zero value is suitable for production.
type Config struct {
	// FileSize is the length of new log files, a multiple of 4 KiB from MinFileSize to MaxFileSize.
	// Existing files of other lengths can still be read. 0 means DefaultFileSize, or less if
	// Capacity is below 128 GiB.
	FileSize block.ByteCount
	// Capacity limits the total size of the log files. 0 means that only the disk limits it.
	// Checkpoints take about 1.2 % in addition, or reduce the capacity if the file system lacks that.
	Capacity block.ByteCount
	// MaxBatchBytes limits the payload that is written per flush.
	MaxBatchBytes block.ByteCount
	// Spares is the maximum number of cleaned files that are kept for reuse, or -1 for none. Any
	// more are returned to the file system.
	Spares int
	// CheckpointEvery is the minimum amount logged between two checkpoints. 0 means 1/32 of the
	// space for log files, but at most 256 MiB and at least one file. Large checkpoints are spaced
	// further apart.
	CheckpointEvery block.ByteCount
	// IndexCache limits the memory for index leaves, which are nearly all of an index. The leaves that
	// do not fit are read from the checkpoint when they are needed. 0 means no limit but IndexLimit.
	IndexCache block.ByteCount
	// IndexLimit limits the memory of the indexes, including the leaves. 0 means no limit. If the part
	// that cannot be evicted approaches it, the store behaves as if its disk were filling up.
	IndexLimit block.ByteCount
	// OpenFiles is the number of descriptors for reading log files that are cached in addition to
	// those in use, so that frequently read files need not be reopened. 0 means DefaultOpenFiles.
	// Writing takes up to eight more.
	OpenFiles int
	// DamageLimit caps each list of damaged locations that is kept in memory. 0 means MaxDamages. A low
	// limit slows repairs, but no damage is forgotten.
	DamageLimit int
	// Direct says whether appends bypass the page cache.
	Direct DirectMode
	// ReadOnly opens the store for inspection. Nothing is written, and Enqueue fails with kind
	// ReadOnly.
	ReadOnly bool
	// EmptyCopies lets Rebuild re-create the index from the log even if some segments end up empty.
	EmptyCopies bool
	// fromLog builds the index from the log alone, ignoring checkpoints. It is for Rebuild.
	fromLog bool
	// freeImmediately frees empty files at once, even if there is room. It is for tests.
	freeImmediately bool
	// manual disables the store's background work (zero-filling, cleaning, checkpoints, footers, paging
	// and cache warming), and all waiting for that work. It is for tests and for Rebuild.
	manual bool
	// minOverdraft, if not 0, overrides the constant minOverdraft. It is for tests with small indexes.
	minOverdraft block.ByteCount
	// maxOffPath, if not 0, overrides the constant maxOffPath. It is for tests.
	maxOffPath int64
	// footerFrom, if not 0, overrides the constant footerFrom. It is for tests with small files.
	footerFrom format.PageNo
	Clock      clock.Clock
	Logger     *slog.Logger
	Observer   Observer
}

// Observer receives events, for metrics. Its methods are called on the data path, from any
// goroutine, and must return quickly.
type Observer interface {
	// Flushed is called for each batch, with its records, its size including headers, and the time
	// from the start of its write to the end of its fdatasync.
	Flushed(records int, bytes block.ByteCount, d time.Duration)
	// Corrupt is called when Open or a read finds damage.
	Corrupt(d Damage)
	// Failed is called once, when a disk failure stops all writing to the log (rule S3).
	Failed(err error)
}

type noopObserver struct{}

func (noopObserver) Flushed(int, block.ByteCount, time.Duration) {}
func (noopObserver) Corrupt(Damage)                              {}
func (noopObserver) Failed(error)                                {}

const (
	// smallFile is the smallest default file size, except on tiny disks.
	smallFile = 16 * block.MiB
	// tinyFile is the smallest default file size on tiny disks.
	tinyFile = 2 * block.MiB
)

// fileSizeFor returns the default log file size for a disk of the given capacity. It aims for about
// 512 files, because cleaning and the space reserve work in whole files. A tiny disk gets enough
// files for a full reserve. Without one, it could not even drop a segment when it is full.
func fileSizeFor(capacity block.ByteCount) block.ByteCount {
	size := DefaultFileSize
	for capacity != 0 && size > smallFile && capacity/size < 512 {
		size /= 2
	}
	for capacity != 0 && size > tinyFile && capacity/size < reclaim.ReserveFiles*reclaim.ReserveShare {
		size /= 2
	}
	return size
}

// withDefaults fills in defaults and validates the settings. Error kind: Invalid.
func (c Config) withDefaults() (Config, error) {
	c.FileSize = cmp.Or(c.FileSize, fileSizeFor(c.Capacity))
	c.MaxBatchBytes = cmp.Or(c.MaxBatchBytes, DefaultBatch)
	c.Spares = cmp.Or(c.Spares, DefaultSpares)
	c.OpenFiles = cmp.Or(c.OpenFiles, DefaultOpenFiles)
	c.DamageLimit = cmp.Or(max(c.DamageLimit, 0), MaxDamages)
	c.footerFrom = cmp.Or(c.footerFrom, footerFrom)
	c.maxOffPath = cmp.Or(c.maxOffPath, maxOffPath)
	c.minOverdraft = cmp.Or(c.minOverdraft, minOverdraft)
	c.Clock = cmp.Or(c.Clock, clock.Real())
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Observer = cmp.Or[Observer](c.Observer, noopObserver{})
	switch {
	case c.FileSize < MinFileSize || c.FileSize > format.MaxFileSize:
		return c, block.Errorf(block.Invalid, "log file size %v must be a multiple of 4KiB from %v to %v", c.FileSize, MinFileSize, format.MaxFileSize)
	case c.FileSize%block.Size != 0:
		return c, block.Errorf(block.Invalid, "log file size %v is not a multiple of 4KiB: the next valid size is %v",
			c.FileSize, c.FileSize.RoundUp(block.Size))
	case c.Capacity != 0 && c.Capacity < c.FileSize:
		return c, block.Errorf(block.Invalid, "capacity %v is less than one log file of %v", c.Capacity, c.FileSize)
	case c.MaxBatchBytes < block.MaxRecordBytes || c.MaxBatchBytes > MaxBatch:
		return c, block.Errorf(block.Invalid, "batch size %v must be from %v to %v", c.MaxBatchBytes, block.MaxRecordBytes, MaxBatch)
	case c.Spares < -1 || c.Spares > 64:
		return c, block.Errorf(block.Invalid, "%d spare log files: must be at most 64, or -1 for none", c.Spares)
	}
	c.Spares = max(c.Spares, 0)
	return c, nil
}
