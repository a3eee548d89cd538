package metadata

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/sextantdisk/sextant/internal/block"
)

// LogTerm is a Raft term of the metadata service.
type LogTerm uint64

// LogIndex is the index of an entry in the Raft log of the metadata service.
type LogIndex uint64

// Position is the term and index of an entry in the log of the metadata service. Each process
// remembers the highest position that it has seen committed, and so can detect a member that was
// rolled back (rules D7 and D8). The zero Position is before all entries.
type Position struct {
	Term  LogTerm
	Index LogIndex
}

// Compare orders positions as Raft orders the ends of logs: by term, then by index. The index alone
// is not enough, because a leader that has lost entries writes different ones at the same indexes.
func (p Position) Compare(q Position) int {
	return cmp.Or(cmp.Compare(p.Term, q.Term), cmp.Compare(p.Index, q.Index))
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Less reports whether p is before q.
func (p Position) Less(q Position) bool { return p.Compare(q) < 0 }

// String formats the position as "4.17" for term 4, index 17.
func (p Position) String() string { return fmt.Sprintf("%d.%d", p.Term, p.Index) }

// Sealed returns the position with a checksum, for storing on disk. Members trust the positions
// that callers report, so a corrupted position could convince every member that it was rolled back,
// and stop it.
func (p Position) Sealed() string {
	return fmt.Sprintf("%v %08x", p, crc32.Checksum([]byte(p.String()), castagnoli))
}

// OpenPosition parses the output of Sealed. Error kind: Corrupt.
func OpenPosition(text string) (Position, error) {
	plain, _, _ := strings.Cut(text, " ")
	p, err := ParsePosition(plain)
	if err != nil || p.Sealed() != text {
		return Position{}, block.Errorf(block.Corrupt, "the stored Raft log position %q is damaged", text)
	}
	return p, nil
}

// ParsePosition parses the output of String. Error kind: Invalid.
func ParsePosition(text string) (Position, error) {
	var p Position
	if n, err := fmt.Sscanf(text, "%d.%d", &p.Term, &p.Index); n != 2 || err != nil || p.String() != text {
		return Position{}, block.Errorf(block.Invalid, "%q is not a Raft log position, such as 4.17", text)
	}
	return p, nil
}
