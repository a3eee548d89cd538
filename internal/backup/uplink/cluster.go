package uplink

import (
	"context"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// Generation changes whenever earlier reports about the store become invalid: with the store's
// address, after the store was emptied, and after a claim (K33). It is 0 while the cluster keeps no
// backup records.
type Generation uint64

// Cluster is the uploader's access to the backup records. The agent implements it. Methods
// without a context must not block, and must not call the uploader.
type Cluster interface {
	// Generation returns the last generation seen. When it changes, all sessions restart.
	Generation() Generation
	// Now returns the cluster's wall time: the last value received, plus the monotonic time
	// since (K35). ok is false if none was received.
	Now() (now time.Time, ok bool)
	// Record reads a volume's record. It returns the zero Record if the cluster keeps none, and
	// fails if store is not the cluster's current store.
	Record(ctx context.Context, store objstore.Store, id block.VolumeID) (Record, error)
	// Begin confirms that the cluster owns the store (K30), then commits a session (K31). It is
	// idempotent. After any error the uploader reads the record and the store again, and retries:
	// soon after Unavailable or Stale, otherwise a minute later.
	Begin(ctx context.Context, store objstore.Store, b Begin) error
	// Report queues a report for the next poll. It replaces the session's previous report.
	Report(r Report)
	// Commit commits a report now. The uploader retries after Unavailable.
	Commit(ctx context.Context, r Report) error
}

// Session identifies the packs that one opening of a volume writes.
type Session struct {
	Epoch  block.VolumeEpoch
	Writer pack.Writer
}

// Point identifies a restore point of a known volume (K32).
type Point struct {
	Number block.MomentNumber
	Time   time.Time
	LSN    block.LSN
}

// Head is the last pack known to be stored with all its predecessors (K31). The zero Head is an
// empty history.
type Head struct {
	Pack   pack.Name
	Digest pack.Digest // 0 if unknown
	// Last is the number of the pack's last restore point, complete or not.
	Last block.MomentNumber
	// Complete is the newest complete restore point up to Last. It is zero if the reporter has
	// seen none; the record then keeps the one it has.
	Complete Point
}

// Record is the part of a volume's backup record that a session starts from.
type Record struct {
	Generation Generation
	Head       Head
	// Adopt is set while the record has no head for this generation, after an upgrade or a
	// change of store. The session then adopts the end of the stored history.
	Adopt bool
	// Sessions are those committed since Head was stored, including the one that stored it.
	Sessions []Session
	// Legacy is the highest epoch whose packs need no committed session: it was opened by an
	// old gateway, or before the cluster kept records.
	Legacy block.VolumeEpoch
	// Highest is the highest restore point number ever committed, in any generation.
	Highest block.MomentNumber
	// Reset is set while a reset is owed (K39). Packs of unknown writers then do not stop the
	// session.
	Reset bool
	// Unreadable are packs with a damaged table. A reset cuts the history off before them.
	Unreadable []objstore.Key
}

// Begin commits a session before its first PUT. It fences all earlier sessions, and fails with
// Stale if the generation or the head has changed since the record was read.
type Begin struct {
	Volume     block.VolumeID
	Generation Generation
	Session    Session
	// Read is the head that Record returned.
	Read pack.Name
	// Follows becomes the head, unless Reset is set.
	Follows Head
	// Reset announces a reset. The head stays, and the record owes a reset until a report of
	// this session has ResetStored set.
	Reset bool
}

// Report is a session's progress. Reports of a fenced session or an old generation are ignored.
type Report struct {
	Volume     block.VolumeID
	Generation Generation
	Session    Session
	Head       Head
	// ResetStored is set by a session that began with a reset: Head lies behind the gap.
	ResetStored bool
	// Final is set after the volume was closed, if every acknowledged write is in a complete
	// restore point up to Head (K33).
	Final bool
	// Foreign is a pack of an unknown writer that keeps the session from beginning (K31). A
	// report with it has no head, and its session was never committed.
	Foreign pack.Name
}
