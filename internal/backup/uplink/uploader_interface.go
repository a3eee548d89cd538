package uplink

import (
	"context"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/bulk"
	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/view"
	"github.com/sextantdisk/sextant/volume"
)

// Options configure an uploader. The zero value uploads without backup records.
type Options struct {
	// Records and Cluster are set together. Without them, the uploader acts as in a cluster that
	// keeps no records.
	Records Records
	Cluster Cluster
	// Bulk is the gateway's budget for bulk reads (K42). If it is nil, each compaction has its own.
	Bulk *bulk.Reader
	// Damaged records the damage that a compaction finds (K39). It may be nil.
	Damaged func(context.Context, objstore.Store, []view.Fault) error
	// Rand is the source of writer IDs and jitter. It must be safe for concurrent use. The default
	// is math/rand/v2.Uint64.
	Rand func() uint64
	// PackBytes is how much data fills a pack. The default is 16 MiB.
	PackBytes block.ByteCount
	// WaitingBytes bounds a volume's data that waits for the store (K6). The default is 128 MiB. All
	// volumes together may have eight times as much.
	WaitingBytes block.ByteCount
	// PlanEvery is how often the backup settings and the generation are polled while a volume is
	// open. The default is 5 seconds.
	PlanEvery time.Duration
}

// Control is the agent's access to the uploader.
type Control interface {
	// Open starts the backup of a volume, like [volume.Archive.Opened].
	Open(v Volume) volume.Backup
	// Repair repairs the damage that an open volume's record lists (K39), and returns when the
	// result is committed. If the damage needs a reset, it uploads the whole volume first. A
	// session that the record shows as fenced is replaced. Error kinds: NotFound if the volume is
	// not open here; Closed if its upload stops first.
	Repair(ctx context.Context, id block.VolumeID) error
	// Wait blocks until the sessions of a closed volume have stopped, and reports whether the last
	// one committed that the backup has every write (K33). The answer is kept until the volume is
	// opened again, or for at least a minute.
	Wait(ctx context.Context, id block.VolumeID) (final bool, err error)
	// Closing returns the closed volumes whose sessions are still uploading and may finish. It
	// stops the sessions of an earlier generation, and calls Cluster.Generation to find them.
	Closing() []block.VolumeID
	// Fenced stops a session whose reports were refused. If its volume is open, another begins.
	Fenced(f record.Fenced)
	// Refresh reads the backup settings and the generation now, and retries whatever was refused.
	// It does not block.
	Refresh()
}
