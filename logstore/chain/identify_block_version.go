package chain

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
)

// A Span identifies a version of a block to another copy of its group: it is a
// range of LSNs throughout which that version was current (rule L8). A checksum
// cannot do that, because different versions may have the same one.
type Span struct {
	// Since is the start of the range. Since and At are committed, so they are on the chain of
	// every copy whose floor (oldest readable LSN) has passed them.
	//
	// Zero means that the range is At alone, and that the record at At may have been annulled.
	Since block.LSN
	// At is the end of the range.
	At block.LSN
}

// RecordSpan identifies the version that the record at l wrote, committed or not.
func RecordSpan(l block.LSN) Span { return Span{At: l} }

// CommittedSpan identifies the version that is current at the committed LSN l.
func CommittedSpan(l block.LSN) Span { return Span{Since: l, At: l} }

// SettledSpan identifies a version that is current from the LSN since up to the floor (the oldest
// readable LSN). For a block that was copied from a peer, since may be above the floor.
func SettledSpan(since, floor block.LSN) Span { return Span{Since: since, At: max(since, floor)} }

// A Match says where a copy finds the version that a Span identifies.
type Match struct {
	// At is the LSN at which to look the block up.
	At block.LSN
	// exact is set if At may lie on an annulled branch. The version found then matches only if its
	// own LSN is At.
	exact bool
}

// Accepts reports whether the version found at m.At is the one that was asked for. since is the LSN
// from which the found version is known to be current. The check is needed because below the floor
// (the oldest readable LSN) the index holds only the latest version, which may be newer than m.At.
func (m Match) Accepts(since block.LSN) bool {
	switch {
	case mutant.On(mutant.RepairByChecksumOnly):
		return true
	case m.exact:
		return since == m.At
	}
	return since <= m.At
}

// Match returns the highest LSN of s up to which this chain has every record. It reports false if
// there is none: the chain lags, or follows another branch. An SCL above s proves nothing, because
// the SCL may be on a branch that was annulled.
func (c *Chain[T]) Match(s Span) (Match, bool) {
	committed := s.Since != 0
	switch {
	case mutant.On(mutant.RepairByChecksumOnly), mutant.On(mutant.AssumeLSNOnChain) && s.At <= c.SCL():
		return Match{At: s.At}, true
	case c.OnPath(s.At):
		return Match{At: s.At}, true
	case s.At < c.floor:
		// The records of one epoch never fork, and the floor is committed. So an LSN below the
		// floor cannot have been annulled if it is in the floor's epoch.
		return Match{At: s.At, exact: !committed && s.At.Epoch() != c.floor.Epoch()}, true
	case !committed:
		return Match{}, false
	case s.Since <= c.floor:
		return Match{At: c.floor}, true
	}
	return Match{At: s.Since}, c.OnPath(s.Since)
}
