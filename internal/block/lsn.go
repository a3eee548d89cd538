package block

import "fmt"

// VolumeEpoch counts how often a writer has opened a volume. The metadata service increments it,
// through Raft, each time. Its 24 bits allow one takeover a minute for 32 years.
type VolumeEpoch uint32

// MembershipEpoch counts the changes to a protection group's set of segments.
type MembershipEpoch uint32

// LSN is a log sequence number, which orders all records of a volume. The high 24 bits are the
// volume epoch, and the low 40 bits are a sequence number. No LSN is used twice. LSNs sort by epoch
// first, so a new writer never has to search for the last LSN of its predecessor. Zero means
// "before the first record".
type LSN uint64

// Seq is the low part of an LSN: the number of a record within its epoch.
type Seq uint64

const (
	seqBits = 40

	// MaxVolumeEpoch is the highest epoch that fits in an LSN.
	MaxVolumeEpoch VolumeEpoch = 1<<24 - 1
	// MaxSeq is the highest sequence number that fits in an LSN.
	MaxSeq Seq = 1<<seqBits - 1
	// ReopenSeq is the sequence number at which a writer reopens its volume, well before the
	// numbers run out. At 100,000 records a second, 2^40 numbers last 127 days.
	// Reopening at half of that leaves a margin.
	ReopenSeq Seq = 1 << (seqBits - 1)
)

// MakeLSN combines an epoch and a sequence number. Both must be within their bounds.
func MakeLSN(e VolumeEpoch, s Seq) LSN { return LSN(e)<<seqBits | LSN(s&MaxSeq) }

// Epoch returns the epoch of the writer that issued l.
func (l LSN) Epoch() VolumeEpoch { return VolumeEpoch(l >> seqBits) }

// Seq returns the sequence number of l within its epoch.
func (l LSN) Seq() Seq { return Seq(l) & MaxSeq }

// String formats l as "epoch.sequence".
func (l LSN) String() string { return fmt.Sprintf("%d.%d", l.Epoch(), l.Seq()) }
