package packchain

import (
	"context"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// Verdict says whether a pack can be part of the history.
type Verdict uint8

// The verdicts.
const (
	Eligible   Verdict = iota // it can, if it is chained to the others (K9)
	Superseded                // a session of this cluster stored it after being fenced
	Foreign                   // another cluster stored it
)

// Rule is what the cluster knows about a volume's history. The zero Rule accepts whatever a
// reader would find.
type Rule struct {
	// Judge decides whether a pack may be part of the backup. If it is nil, every pack may.
	Judge func(pack.Name) Verdict
	// Head is the last pack known to have been stored with all its predecessors, or zero.
	Head   pack.Name
	Digest pack.Digest // of Head; 0 if unknown
	// Adopting is set if the backup store may have changed since Head was written. A missing Head then
	// does not count as data loss.
	Adopting bool
	// First is the first pack of the latest upload session, or zero. Listings may not show it yet.
	First pack.Name
	// Unreadable are objects known to be damaged. The history ends before them.
	Unreadable []objstore.Key
}

// Selection is the result of applying a Rule to a listing.
type Selection struct {
	// Eligible are the uncompacted packs that the history may contain, in the listing's order.
	Eligible []Pack
	// Foreign is the oldest pack of another cluster that readers could reach, or zero. ForeignBase is
	// set if such packs have already been compacted into this backup. Eligible is then empty.
	Foreign     pack.Name
	ForeignBase bool
}

// Select judges the listed packs, which are ordered newest first. base is the last pack that the
// manifest has compacted.
func (r *Rule) Select(base pack.Name, listed []Pack) Selection {
	judge := r.Judge
	if judge == nil {
		judge = func(pack.Name) Verdict { return Eligible }
	}
	var s Selection
	if base != (pack.Name{}) && judge(base) == Foreign {
		s.Foreign, s.ForeignBase = base, true
	}
	for _, p := range listed {
		switch v := judge(p.Name); {
		case s.ForeignBase:
			if v == Foreign && p.Name.Epoch < s.Foreign.Epoch {
				s.Foreign = p.Name
			}
		case Covers(base, p.Name):
		case v == Foreign:
			s.Foreign = p.Name
		case v == Eligible:
			s.Eligible = append(s.Eligible, p)
		}
	}
	return s
}

// SameSession reports whether two packs have the same epoch and writer.
func SameSession(a, b pack.Name) bool { return a.Epoch == b.Epoch && a.Writer == b.Writer }

// Covers reports whether a manifest whose last compacted pack is base makes log pack n obsolete, by
// having merged n or by having excluded it from the history.
func Covers(base, n pack.Name) bool {
	if SameSession(base, n) {
		return n.Number <= base.Number
	}
	return base != pack.Name{} && n.Epoch <= base.Epoch
}

// Linked reports whether a pack may come after the pack with digest previous. follows is the digest
// that the later pack records for its predecessor. A digest of 0 is unknown, and matches any.
func Linked(previous, follows pack.Digest) bool {
	return previous == 0 || follows == 0 || previous == follows || mutant.On(mutant.DigestUnchecked)
}

// Without returns a store whose listings of the directory dir omit the packs that match. A reader
// then finds the history as it would be without them.
func Without(s objstore.Store, dir string, match func(pack.Name) bool) objstore.Store {
	return &without{s, dir, match}
}

type without struct {
	objstore.Store
	dir   string
	match func(pack.Name) bool
}

func (w *without) List(ctx context.Context, prefix string, after objstore.Key) ([]objstore.Object, bool, error) {
	for {
		found, more, err := w.Store.List(ctx, prefix, after)
		if err != nil || prefix != w.dir || len(found) == 0 {
			return found, more, err
		}
		after = found[len(found)-1].Key
		found = slices.DeleteFunc(found, func(o objstore.Object) bool {
			n, ok := pack.ParseKey(o.Key)
			return ok && w.match(n)
		})
		if len(found) > 0 || !more {
			return found, more, nil
		}
	}
}

// These LSNs, used as a group's position in the backup, mark a group whose stored blocks cannot be
// trusted. They are above every real LSN, so any gateway that resumes from one, even an old
// gateway, zeroes the group in the backup and uploads it again (K39).
const (
	// Reset is the LSN recorded for every group when the whole volume must be uploaded again.
	Reset = ^block.LSN(0)
	// Stale is the LSN recorded for a single group whose backup is found to differ from the volume.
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
	// Runs counts the manifest's readable compacted runs. If any run is unreadable, Log is empty.
	Runs int
	// Log are the packs that follow the manifest, oldest first.
	Log []Pack
	// Lost is a missing or damaged object at which the history ends early, or empty. A single
	// survey does not prove a loss (K23).
	Lost objstore.Key
	// Foreign and ForeignBase report packs that another cluster wrote; see Selection.
	Foreign     pack.Name
	ForeignBase bool
	// Epoch is the highest epoch among the listed log packs and manifests.
	Epoch block.VolumeEpoch
	// End describes the last usable pack. view.Volume.Survey sets it, but view.Volume.Locate does not.
	End End
}

// End is the last pack of a history, and what a session needs to continue from it.
type End struct {
	Name   pack.Name // zero if the history is empty
	Digest pack.Digest
	// Last and Time are the number and time of the last restore point. Incomplete is set if that point
	// lacks some of the volume's data.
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
	// To is the pack name that the next pack gives as its predecessor; no such pack need exist. If it
	// is not the last readable pack, the log is compacted, and readers ignore all packs before To.
	To pack.Name
	// Reset marks every group in the history for a new upload. Without it, each group's upload
	// continues from its position (LSN) at the end of the readable history.
	Reset bool
	// Own is the last restore point known to be this cluster's, and Next is the first after the gap.
	// They matter only if another cluster's packs have been compacted into the backup.
	Own, Next pack.MomentNumber
}
