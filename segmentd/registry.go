package segmentd

import (
	"context"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/segmentd/contact"
	"github.com/sextantdisk/sextant/segmentd/segment"
)

// Registry is what a daemon needs of the metadata service.
type Registry interface {
	// Register announces this start and returns the cluster's id. Error kinds: Unavailable
	// (try again); Stale: an *Older says what to do; all others end the daemon.
	Register(ctx context.Context, r Registration) (block.ClusterID, error)
	// Heartbeat says that the daemon lives, and returns orders. Error kinds: NotFound
	// (register again), Mismatch (another process runs under this id: end).
	Heartbeat(ctx context.Context, r Report) (Orders, error)
	// VolumeEpoch is the newest epoch of a volume, as agreed. Error kinds:
	// NotFound, Unavailable.
	VolumeEpoch(ctx context.Context, v block.VolumeID) (block.VolumeEpoch, error)
	// Placed says whether the volume's writer may have this segment made here:
	// nil if it is one of the group's as agreed now, on this disk, and epoch is
	// the volume's newest. Error kinds: NotFound: it is not, or the volume was deleted;
	// Fenced: the epoch is over; Unavailable.
	Placed(ctx context.Context, disk block.DiskID, ref SegmentRef, epoch block.VolumeEpoch) (Placement, error)
	// Card is the newest card of a group's segments. Error kinds: NotFound, Unavailable.
	Card(ctx context.Context, v block.VolumeID, pg block.PGIndex) (segment.Card, error)
	// Whole is a card with the word that the volume has all its data, whatever it was made
	// from; said reports whether it has that already. What is no card gives none.
	Whole(card segment.Card) (whole segment.Card, said bool)
	// Peers are the copies of a group, this daemon's own among them. Error
	// kinds: NotFound, Unavailable.
	Peers(ctx context.Context, v block.VolumeID, pg block.PGIndex) ([]contact.Peer, error)
	// PeersWithin is Peers for the placed groups of a volume from first to last. One
	// answer may not have all of them: it speaks of those up to upTo, at least of the
	// first.
	PeersWithin(ctx context.Context, v block.VolumeID, first, last block.PGIndex) (groups map[block.PGIndex][]contact.Peer, upTo block.PGIndex, err error)
}

// Placement is what the metadata service says of a segment that may be made.
type Placement struct {
	// Doubtful: it was placed here before this folder came back older, and may have
	// been in what is lost.
	Doubtful bool
	Card     segment.Card
}

// Registration is what a daemon says of itself when it starts.
type Registration struct {
	Identity Identity
	Address  string
	Capacity block.ByteCount
	Length   block.LogLength // of the log; 0 if it cannot be opened
	Doubted  bool            // the folder was older, and all its segments are marked
	Machine  string          // that the daemon runs on; may be empty
	// Copies lists all segments, for a metadata service that begins anew. Error kind:
	// Unavailable.
	Copies func() ([]ListedCopy, error)
}

// Report is what a daemon says with each heartbeat.
type Report struct {
	Identity Identity
	Machine  string // as in Registration
	Capacity block.ByteCount
	Folder   string
	Used     block.ByteCount // taken, and cleaning will not give it back
	Log      block.ByteCount // log files and spares, at their full lengths
	Space    logstore.Space
	// IndexBlocks and IndexBytes are what the index in memory knows and takes.
	IndexBlocks int
	IndexBytes  block.ByteCount
	// Stalls and LongestFlush are about the disk's flushes since the start, Flush about those of
	// the last minute.
	Stalls       int
	LongestFlush time.Duration
	Flush        time.Duration
	Hosted       int // segments on this disk
	Damages      int // damaged places found since the start
	Unmended     int // damaged places that are still to be mended
	Scrub        ScrubState
	Mended       int // blocks, since the start
	// Comparing counts the segments that are not known yet to have what their peers
	// have, after the start.
	Comparing int
	// Segments are those that are not simply healthy.
	Segments []SegmentReport
	// Writers has the epoch of each volume whose writer has sent a message since the last heartbeat (L13).
	Writers map[block.VolumeID]block.VolumeEpoch
	// Dropped have been dropped as ordered.
	Dropped []SegmentRef
	// Failed is why the disk has ended, or empty.
	Failed string
	// Whole are those of the volumes named so of which all cards say it.
	Whole  []block.VolumeID
	Length block.LogLength              // of the log; 0 if it cannot be opened
	Copies func() ([]ListedCopy, error) // as in a Registration; nil with a goodbye
	// Goodbye: the daemon has ended in good order. The rest of the report is left
	// out, but for whose it is and the length.
	Goodbye bool
	// Uses are the volumes of which this disk has other data than it said last; AllUses:
	// they are all of them.
	Uses    []VolumeUse
	AllUses bool
	// Reached answers Orders.Ask.
	Reached []Reached
}

// VolumeUse is what this disk has of a volume.
type VolumeUse struct {
	Volume block.VolumeID
	Copies int // of groups
	Bytes  block.ByteCount
	// Partial are copies that are still being made. If there are none of either kind, there is nothing any more.
	Partial int
}

// SegmentRef names a segment and its place.
type SegmentRef struct {
	Volume  block.VolumeID
	PG      block.PGIndex
	Segment block.SegmentID
}

// SegmentReport is the state of one segment that is not simply healthy.
type SegmentReport struct {
	SegmentRef
	State     string // "disk-failed", "doubted", "damaged", "hydrating", "catching-up", "bad-blocks", "missing"
	BadBlocks int
	Pull      PullReport
}

// Pulls adds up how far all segments are, and how many of them take anything.
func (r *Report) Pulls() (sum PullReport, segments int) {
	for i := range r.Segments {
		p := &r.Segments[i].Pull
		if *p == (PullReport{}) && r.Segments[i].State != "catching-up" && r.Segments[i].State != "hydrating" {
			continue
		}
		segments++
		sum.Records += p.Records
		sum.Leaves += p.Leaves
		sum.Left += p.Left
		sum.Rate += p.Rate
		sum.Ends = max(sum.Ends, p.Ends)
	}
	return sum, segments
}

// PullReport is how far a segment is with taking from its peers what it lacks;
// all zero if it does not.
type PullReport struct {
	Records block.ByteCount // payload that came in records
	Leaves  block.ByteCount // payload that came in leaves
	// Left is an estimate of what is still to come in leaves; 0: not known.
	Left block.ByteCount
	// Rate is what came a second since it began.
	Rate block.ByteCount
	// Ends is how long it will take still; 0: not known.
	Ends time.Duration
}

// Orders are what the metadata service wants done.
type Orders struct {
	Drop  []SegmentRef
	Scrub bool // read all data now
	// Length is the greatest that was heard of this start.
	Length block.LogLength
	// WentBack: a gateway has found that this start has less on disk than it had
	// acknowledged.
	WentBack bool
	// Grown are volumes that have a new name, size, list of their clients, or keys: cards are out of date.
	Grown []block.VolumeID
	// Whole are volumes whose cards are to say that they have all their data.
	Whole []block.VolumeID
	// Seen is how far the metadata service is, for Identity.Seen.
	Seen string
	// Trust are segments in doubt that an operator has declared whole.
	Trust []Trusted
	// PlaceUpTo is how full the disk may be, in percent, and still get new segments; 0:
	// not told.
	PlaceUpTo int
	// RepairRate bounds what daemons exchange in a second; 0: not told.
	RepairRate block.ByteCount
	// TellUses: the metadata service does not know what this disk has of volumes.
	TellUses bool
	// Seek are volumes of which this disk has fewer copies than are placed on it: which are missing?
	Seek []block.VolumeID
	// Ask are daemons that the metadata service does not hear: does this one reach them?
	Ask []contact.Peer
}

// Trusted is a segment in doubt that counts for data again once it stands at SCL.
type Trusted struct {
	SegmentRef
	SCL block.LSN
}

// Timing of the talk with the metadata service.
const (
	heartbeatEvery = time.Second
	registerRetry  = 200 * time.Millisecond
	callTimeout    = 5 * time.Second
	// waitingToldEvery is how often the log says why the daemon is not registered.
	waitingToldEvery = 10 * time.Second
	// goodbyeTimeout bounds the last word. Unheard, the next start waits 3 s.
	goodbyeTimeout = 500 * time.Millisecond
)
