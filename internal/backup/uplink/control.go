package uplink

import (
	"context"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume"
)

// Options configure an uploader. The zero value uploads without backup records.
type Options struct {
	// Cluster may be nil, which acts like a cluster that keeps no records.
	Cluster Cluster
	// Rand draws writer names and jitter. It must be safe for concurrent use. The default is
	// math/rand/v2.Uint64.
	Rand func() uint64
	// PackBytes is how much data fills a pack. The default is 16 MiB.
	PackBytes block.ByteCount
	// WaitingBytes bounds a volume's data that waits for the store (K6). The default is 128 MiB.
	WaitingBytes block.ByteCount
	// PlanEvery is how often the plan and the generation are polled while a volume is open. The
	// default is 5 seconds.
	PlanEvery time.Duration
}

// Blocks is a range of blocks in one group.
type Blocks struct {
	Group block.PGIndex
	First block.Index
	Count block.Count
}

// Control is the agent's access to the uploader. Repair and Reset need the volume to be open on
// this gateway, and fail with NotFound otherwise. They fail with Closed if the session ends first.
type Control interface {
	// Open starts the backup of a volume, like [volume.Archive.Opened].
	Open(v Volume) volume.Backup
	// Repair uploads blocks again (K39). It returns when they are in a complete restore point,
	// and the head is committed.
	Repair(ctx context.Context, id block.VolumeID, damaged []Blocks) error
	// Reset restarts the volume's session, which reads the record again and performs the reset
	// that it owes. It returns when the session has begun, which is long before the upload ends.
	Reset(ctx context.Context, id block.VolumeID) error
	// Wait blocks until the sessions of a closed volume have ended, and reports whether the
	// last one committed the final flag (K33). Call it after closing the volume; the answer is
	// kept until the volume is opened again, or for a minute.
	Wait(ctx context.Context, id block.VolumeID) (final bool, err error)
}
