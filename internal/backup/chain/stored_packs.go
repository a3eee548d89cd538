package chain

import (
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// These LSNs, used as a group's position in the backup, mark a group whose stored blocks cannot be
// trusted. They are above every real LSN, so any gateway that resumes from one, even an old
// gateway, zeroes the group in the backup and uploads it again (K39).
const (
	// Reset is written for every group in the history when the whole volume must be uploaded again.
	Reset = ^block.LSN(0)
	// Stale is written for a single group that is found to differ from the volume.
	Stale = Reset - 1
)

// Skip is how many restore point numbers are left out when a history continues after lost packs. A
// snapshot may refer to a lost point, so its number must never be used again.
const Skip = 1 << 20

// Pack is a log pack as a listing shows it.
type Pack struct {
	Name pack.Name
	Size block.ByteCount
}

// Survey is the readable part of a volume's history that a Rule accepts.
type Survey struct {
	Manifest *pack.Manifest // nil if there is none
	// Runs is how many of the manifest's runs are readable. If it is not all, Log is empty.
	Runs int
	// Log are the packs that follow the manifest, oldest first.
	Log []Pack
	// Lost is a missing or damaged object at which the history ends early, or empty. A single
	// survey does not prove a loss (K23).
	Lost objstore.Key
	// Foreign and ForeignBase are as in Selection.
	Foreign     pack.Name
	ForeignBase bool
	// Epoch is the highest epoch among the listed log packs and manifests.
	Epoch block.VolumeEpoch
	// End is filled in by Volume.Survey, but not by Volume.Locate.
	End End
}

// End is the last pack of a history, and what a session needs to continue from it.
type End struct {
	Name   pack.Name // zero if the history is empty
	Digest pack.Digest
	// Last, Time and Incomplete describe the last restore point.
	Last       pack.MomentNumber
	Time       time.Time
	Incomplete bool
	// Complete is the newest complete restore point. Its number is 0 if none of the packs that
	// were read has one.
	Complete  pack.Moment
	Positions []pack.Position // by group
	// Highest is the highest restore point number seen, even in packs that are not part of the
	// history.
	Highest pack.MomentNumber
}

// Resetting reports whether the history ends in a reset whose upload is not finished.
func (e *End) Resetting() bool {
	return slices.ContainsFunc(e.Positions, func(p pack.Position) bool { return p.LSN == Reset })
}

// Gap describes how a history continues after restore points that it does not contain.
type Gap struct {
	// To is the name that the next pack follows. No pack needs to exist under it. If it is not
	// the history's last pack, the log is compacted, and readers ignore all packs before To.
	To pack.Name
	// Reset marks every group in the history for a new upload. Without it, each group's upload
	// continues from its position (LSN) at the end of the readable history.
	Reset bool
	// Own is the last restore point known to be this cluster's, and Next is the first after the
	// gap. They matter only if the manifest has compacted packs of another cluster.
	Own, Next pack.MomentNumber
}
