package ledger

import (
	"maps"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
)

// overdueUpload is an upload that was still pending when its volume was opened again. The new gateway
// counts its lag from the opening, so without this, reopening a volume would hide the missing writes
// (K33).
type overdueUpload struct {
	since   time.Duration      // on the leader's monotonic clock
	opening block.VolumeEpoch  // whose writes may be missing
	point   block.MomentNumber // the newest stored restore point at that time
}

// Opening notes that a gateway is about to open a volume. Call it while the leader still has the
// previous gateway's lease.
func (s *Scheduler) Opening(env *Env, id block.VolumeID) {
	e := env.Ledger.entries[id]
	if e == nil || env.Ledger.settings.Address == "" || e.Final || e.Unproven || !e.hasGroups() {
		delete(s.overdue, id)
	} else if s.overdueFor(env, e) == 0 {
		s.overdue[id] = overdueUpload{since: env.Elapsed - env.detachedFor(e, env.holder(e)), opening: e.Opened, point: s.newestPoint(env, e)}
	}
}

func (s *Scheduler) newestPoint(env *Env, e *entry) block.MomentNumber {
	if r, ok := s.Pending(env, e.Volume); ok {
		return max(r.Head.Point.Number, e.Head.Point.Number)
	}
	return e.Head.Point.Number
}

// overdueFor returns for how long the writes of earlier openings may have been missing from the store.
func (s *Scheduler) overdueFor(env *Env, e *entry) time.Duration {
	d, ok := s.overdue[e.Volume]
	if !ok || e.Opened == d.opening || s.caughtUp(env, e, d) {
		return 0
	}
	return env.Elapsed - d.since
}

// caughtUp reports whether the missing writes of d have been uploaded. It assumes so for an older
// gateway, which does not report its progress and has a warning of its own.
func (s *Scheduler) caughtUp(env *Env, e *entry, d overdueUpload) bool {
	if e == nil || e.Final || e.State != record.Live || e.excluded() || e.Legacy > d.opening {
		return true
	}
	if e.SessionOpening <= d.opening {
		return false
	}
	return s.newestPoint(env, e) > d.point || e.running() && e.SessionOpening == e.Opened && env.holder(e).CaughtUp
}

// pruneOverdue forgets the uploads that have caught up. It must run often, because the next write makes
// the gateway lag again.
func (s *Scheduler) pruneOverdue(env *Env) {
	maps.DeleteFunc(s.overdue, func(id block.VolumeID, d overdueUpload) bool { return s.caughtUp(env, env.Ledger.entries[id], d) })
}
