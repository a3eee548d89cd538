package metadata

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// Fullness is how full a node's disk is, as judged by its daemon. Higher values are fuller.
type Fullness uint8

// The levels of fullness.
const (
	RoomForAll    Fullness = iota
	NoNewSegments          // the daemon creates no new segments
	NearlyFull             // the operator should be warned
	DiskFull               // the daemon accepts no more data
)

var fullnessNames = [...]string{"room", "no-new-segments", "nearly-full", "full"}

func (f Fullness) String() string {
	if int(f) < len(fullnessNames) {
		return fullnessNames[f]
	}
	return "unknown"
}

// DiskHealth is the health of a node's disk since its daemon last started.
type DiskHealth struct {
	Folder string // path of the data directory on the node
	Failed string // why the disk has failed (rule S3), or empty

	// Dead (garbage), Reserved (for cleaning), Free and Heartbeat.Live add up to the disk's capacity.
	Dead, Reserved, Free block.ByteCount
	Fullness             Fullness
	Critical             bool // full, and gateways write to it only as a last resort (H47)
	IndexBlocks          int  // data blocks in the index
	IndexBytes           block.ByteCount
	IndexLimit           block.ByteCount // limit on IndexBytes; 0 if none
	SpaceNeeded          block.ByteCount // what the file system lacks for checkpoints and garbage collection

	Stalls       int // flushes that took 100 ms or longer
	LongestFlush time.Duration
	Flush        time.Duration // recent flush latency, as writes experience it; 0 if unknown
	Unmended     int           // how many of Heartbeat.Damages are not yet repaired
	Scrub        Scrub
	Pulls        Pulls
}

// Pulls is the combined progress of a node's segments in catching up from their peers (rules R20 to
// R22).
type Pulls struct {
	Segments int
	Records  block.ByteCount // bytes received as log records
	Leaves   block.ByteCount // bytes received as leaves (2 MiB ranges of blocks)
	Left     block.ByteCount // estimated bytes of leaves still to come; 0 if unknown
	Rate     block.ByteCount // per second
	Ends     time.Duration   // estimated time left; 0 if unknown
}

func (p Pulls) toPB() *pb.Pulls {
	return &pb.Pulls{Segments: uint64(p.Segments), Records: uint64(p.Records), Leaves: uint64(p.Leaves),
		Left: uint64(p.Left), Rate: uint64(p.Rate), EndsNs: int64(p.Ends)}
}

func pullsFromPB(p *pb.Pulls) Pulls {
	return Pulls{
		Segments: int(p.GetSegments()), Records: block.ByteCount(p.GetRecords()), Leaves: block.ByteCount(p.GetLeaves()),
		Left: block.ByteCount(p.GetLeft()), Rate: block.ByteCount(p.GetRate()), Ends: time.Duration(p.GetEndsNs()),
	}
}

// Scrub is a node's progress in reading and verifying all its data (rule S1).
type Scrub struct {
	Running     bool
	Done, Total block.ByteCount // of the current pass
	Found       int             // damaged blocks, over all passes
	Mended      int
	Passes      int       // completed passes
	Began       time.Time // start of the current or last pass; zero if there has been none
	Ended       time.Time // end of the last completed pass
	Next        time.Time // start of the next pass, if none is running
}

func diskHealthToPB(h DiskHealth) *pb.DiskHealth {
	s := h.Scrub
	return &pb.DiskHealth{
		Folder: truncateText(h.Folder), Failed: truncateText(h.Failed), Dead: uint64(h.Dead), Reserved: uint64(h.Reserved), Free: uint64(h.Free),
		Fullness: uint32(h.Fullness), IndexBlocks: uint64(h.IndexBlocks), IndexBytes: uint64(h.IndexBytes), IndexLimit: uint64(h.IndexLimit),
		Stalls: uint64(h.Stalls), LongestFlushNs: int64(h.LongestFlush), FlushNs: int64(h.Flush), Unmended: uint64(h.Unmended),
		Scrub: &pb.Scrub{
			Running: s.Running, Done: uint64(s.Done), Total: uint64(s.Total), Found: uint64(s.Found), Mended: uint64(s.Mended), Passes: uint64(s.Passes),
			BeganNs: timeToPB(s.Began), EndedNs: timeToPB(s.Ended), NextNs: timeToPB(s.Next),
		},
		Pulls: h.Pulls.toPB(), SpaceNeeded: uint64(h.SpaceNeeded), Critical: h.Critical,
	}
}

// diskHealthFromPB decodes a node's report. It truncates texts that are too long, and treats a
// fullness that this build does not know as the highest one. The report is used only for display
// and placement, so nothing in it justifies refusing a heartbeat.
func diskHealthFromPB(p *pb.DiskHealth) DiskHealth {
	s := p.GetScrub()
	return DiskHealth{
		Folder: truncateText(p.GetFolder()), Failed: truncateText(p.GetFailed()),
		Dead: block.ByteCount(p.GetDead()), Reserved: block.ByteCount(p.GetReserved()), Free: block.ByteCount(p.GetFree()),
		Fullness: Fullness(min(p.GetFullness(), uint32(DiskFull))), IndexBlocks: int(p.GetIndexBlocks()),
		IndexBytes: block.ByteCount(p.GetIndexBytes()), IndexLimit: block.ByteCount(p.GetIndexLimit()),
		Stalls: int(p.GetStalls()), LongestFlush: time.Duration(p.GetLongestFlushNs()), Flush: time.Duration(p.GetFlushNs()), Unmended: int(p.GetUnmended()),
		Scrub: Scrub{
			Running: s.GetRunning(), Done: block.ByteCount(s.GetDone()), Total: block.ByteCount(s.GetTotal()),
			Found: int(s.GetFound()), Mended: int(s.GetMended()), Passes: int(s.GetPasses()),
			Began: timeFromPB(s.GetBeganNs()), Ended: timeFromPB(s.GetEndedNs()), Next: timeFromPB(s.GetNextNs()),
		},
		Pulls: pullsFromPB(p.GetPulls()), SpaceNeeded: block.ByteCount(p.GetSpaceNeeded()), Critical: p.GetCritical(),
	}
}

// maxDiskText limits the directory name and the disk's error message, in bytes.
const maxDiskText = 1024

func truncateText(s string) string { return s[:min(len(s), maxDiskText)] }
