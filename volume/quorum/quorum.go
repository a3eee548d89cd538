package quorum

import (
	"fmt"
	"strings"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
)

// MaxMembers limits the number of segments of one protection group, across all its sets.
const MaxMembers = 16

// Member is the zero-based index of a segment within a configuration.
type Member int

// Set is a quorum set: its members, and how many of them are needed for a write and for a recovery.
// Normally that is 4 and 3 of six. A set that continues without a lost zone has its own quorums
// (R29).
type Set struct {
	Members     []Member
	Write, Read int
}

// Config is the membership of a protection group: its segments, and the sets that each need a
// quorum. Normally there is one set. During a membership change there are two, with the old set
// first (joint quorums: SIGMOD 2018 §4.1, rules R25 and R29).
type Config struct {
	Epoch    block.MembershipEpoch
	Segments []block.SegmentID // indexed by Member; a zero id marks a free number
	Sets     []Set
	// Unhydrated holds the new members that are still copying the group's data. They count toward a
	// fencing quorum, but recovery never relies on their data (R25).
	Unhydrated map[Member]bool
}

// Check verifies that the configuration keeps data safe: W + R > N and 2W > N in each set. Error
// kind: Invalid.
func (c *Config) Check() error {
	if len(c.Segments) == 0 || len(c.Segments) > MaxMembers || len(c.Sets) == 0 {
		return block.Errorf(block.Invalid, "a group needs 1 to %d segments and at least one quorum set, but has %d and %d",
			MaxMembers, len(c.Segments), len(c.Sets))
	}
	for _, set := range c.Sets {
		if err := set.check(len(c.Segments)); err != nil {
			return err
		}
	}
	return nil
}

// check validates one quorum set. The argument is the number of segments in the group.
func (s *Set) check(numbers int) error {
	if n := len(s.Members); s.Write < 1 || s.Read < 1 || s.Write > n || s.Read > n || s.Write+s.Read <= n || 2*s.Write <= n {
		return block.Errorf(block.Invalid, "write quorum %d and read quorum %d of %d copies are not safe: W+R > N and 2W > N are needed",
			s.Write, s.Read, n)
	}
	var seen Votes
	for _, m := range s.Members {
		if m < 0 || int(m) >= numbers || seen.Has(m) {
			return block.Errorf(block.Invalid, "quorum set %v is not valid for a group of %d segments", s.Members, numbers)
		}
		seen = seen.Add(m)
	}
	return nil
}

// String formats the epoch and the sets with their quorums, as in "m3 4/3 of [0 1 2 3 4 5] and 3/2
// of [0 1 2 3]".
func (c *Config) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, "m%d ", c.Epoch)
	for i, set := range c.Sets {
		if i > 0 {
			text.WriteString(" and ")
		}
		fmt.Fprintf(&text, "%d/%d of %v", set.Write, set.Read, set.Members)
	}
	return text.String()
}

// Votes is a set of members.
type Votes uint32

// Add returns v with m added.
func (v Votes) Add(m Member) Votes { return v | 1<<m }

// Has reports whether m is in v.
func (v Votes) Has(m Member) bool { return v&(1<<m) != 0 }

func (v Votes) in(set Set) (n int) {
	for _, m := range set.Members {
		if v.Has(m) {
			n++
		}
	}
	return n
}

// Writes reports whether v holds a write quorum of every set.
func (c *Config) Writes(v Votes) bool {
	for _, set := range c.Sets {
		if v.in(set) < set.Write {
			return false
		}
	}
	return true
}

// Fences reports whether the members in v include a read quorum of every set. If so, every write
// quorum includes one of them, so fencing them stops the previous writer.
func (c *Config) Fences(v Votes) bool {
	for _, set := range c.Sets {
		if v.in(set) < set.Read {
			return false
		}
	}
	return true
}

// All reports whether v holds every member of every set.
func (c *Config) All(v Votes) bool {
	for _, set := range c.Sets {
		if v.in(set) < len(set.Members) {
			return false
		}
	}
	return true
}

// nthLargest returns the n-th largest value over the set, counting from 1. Sets are small, so it
// uses an insertion sort in a fixed array, which needs no allocation.
func nthLargest[T ~uint64 | ~int64](set []Member, n int, value func(Member) T) T {
	var top [MaxMembers]T
	k := 0
	for _, m := range set {
		v := value(m)
		i := k
		for ; i > 0 && top[i-1] < v; i-- {
			top[i] = top[i-1]
		}
		top[i] = v
		k++
	}
	return top[n-1]
}

// Committed returns the group's highest committed LSN (PGCL), given each member's SCL, the LSN up
// to which it has every record (rule R7). For each set it takes the highest SCL that a write quorum
// has reached, and it returns the lowest of these. It counts cumulative SCLs, never individual
// records (trap T3).
func (c *Config) Committed(scl func(Member) block.LSN) block.LSN {
	lowest, sets, fewer := block.LSN(1<<64-1), c.Sets, 0
	switch {
	case mutant.On(mutant.SmallWriteQuorum):
		fewer = 1
	case mutant.On(mutant.OldSetOnly):
		sets = sets[:1]
	case mutant.On(mutant.NewSetOnly):
		sets = sets[len(sets)-1:]
	}
	for _, set := range sets {
		lowest = min(lowest, nthLargest(set.Members, set.Write-fewer, scl))
	}
	return lowest
}

// Answer is a member's reply to a fence.
type Answer struct {
	Member Member
	SCL    block.LSN
	// Damaged means that the member may have acknowledged more than its SCL shows.
	Damaged bool
}

// Recover computes the recovery point, the LSN from which a new writer continues the log, from the
// replies to a fence (protocol §2.5 steps 3 and 4). Members that are damaged or still copying
// their data (unhydrated) count toward the fence, but their data is ignored. ok is true when a read
// quorum of every set is fenced and the other members are guaranteed to have, between them, every
// acknowledged record (see coversAcked). point is then their highest SCL, and donors are the
// members that have reached it.
//
// The point must be the highest SCL, not the lowest, because a read quorum may share only one member
// with the write quorum that acknowledged a record (trap T2).
func (c *Config) Recover(answers []Answer) (point block.LSN, donors Votes, ok bool) {
	var fenced, data Votes
	for _, a := range answers {
		fenced = fenced.Add(a.Member)
		if a.Damaged && !mutant.On(mutant.DamagedCounts) || c.Unhydrated[a.Member] && !mutant.On(mutant.UnhydratedCounts) {
			continue
		}
		data = data.Add(a.Member)
		better := a.SCL > point
		if mutant.On(mutant.LowestSCL) {
			better = a.SCL < point
		}
		switch {
		case donors == 0 || better:
			point, donors = a.SCL, Votes(0).Add(a.Member)
		case a.SCL == point:
			donors = donors.Add(a.Member)
		}
	}
	if !c.Fences(fenced) || !c.coversAcked(data) {
		return 0, 0, false
	}
	return point, donors, true
}

// coversAcked reports whether the members in data, none of them damaged or unhydrated, together
// have every acknowledged record. One set is enough during a membership change (R25). A record that
// was acknowledged by both sets is on a write quorum of each. A record that was acknowledged by the
// old set alone is found by any of the following:
//   - A read quorum of the old set.
//   - A read quorum of the new set that includes a joining member. That member is hydrated, so it
//     has all such records.
//   - A read quorum of the new set without a joining member, if it is large enough to be a read
//     quorum of the old set too. It is too small when the new set is smaller: two of the four
//     members that continue without a zone may lack what the old set acknowledged (R29).
func (c *Config) coversAcked(data Votes) bool {
	for _, set := range c.Sets {
		enough := set.Read >= c.Sets[0].Read || mutant.On(mutant.RecoveryTrustsSmallerSet)
		if enough && data.in(set) >= set.Read {
			return true
		}
	}
	return false
}

// Lease durations of rule R14.
const (
	// LeaseTerm is how long a writer may serve reads after sending a message that a read quorum
	// answered under its epoch.
	LeaseTerm = 2 * time.Second
	// LeaseWait is how long a successor waits before it acknowledges writes, unless all members are
	// fenced. It is the lease term plus 10% for clock drift.
	LeaseWait = LeaseTerm + LeaseTerm/10
)

// Confirmed reports whether the metadata service's confirmation that an epoch is the newest is
// still valid. sent is when the request for that confirmation was sent. The confirmation is a lease
// for serving reads, and for treating groups that have no segments yet as empty (protocol §2.4).
func Confirmed(now, sent time.Duration) bool {
	return now < sent+LeaseTerm || mutant.On(mutant.EmptyReadWithoutLease)
}

// EmptyWaits returns until when a new gateway must wait, because an earlier gateway that is unaware
// of a new group may still answer its reads with zeroes. The first result is that deadline. The
// second applies instead if no gateway has ever opened the group. born is the epoch in which the
// group was created. Leases granted before the caller's epoch expire by thisOver, and those granted
// before the previous epoch by lastOver.
//
// A gateway that does not know the group must have opened the volume before the group was created,
// so its epoch is at most born. If its epoch is lower, its lease was last confirmed before born
// began. If its epoch is born, it requested the group itself and never received the reply. In that
// case it has not opened the group either, and its lease was last confirmed before born+1 began.
func EmptyWaits(born, epoch block.VolumeEpoch, thisOver, lastOver time.Duration) (empty, unopened time.Duration) {
	switch born {
	case epoch:
		return thisOver, thisOver
	case epoch - 1:
		return lastOver, thisOver
	}
	return lastOver, lastOver
}

// LeaseUntil returns the time at which the read lease ends (rule R14). sent returns, for each
// member, the send time of the newest message that the member has answered.
//
// A successor's EPOCH_OPEN needs a write quorum, and every write quorum intersects every read
// quorum. So no successor had opened the group at the latest send time that a whole read quorum has
// answered.
func (c *Config) LeaseUntil(sent func(Member) time.Duration) time.Duration {
	lowest := time.Duration(1<<63 - 1)
	for _, set := range c.Sets {
		lowest = min(lowest, nthLargest(set.Members, set.Read, sent))
	}
	return lowest + LeaseTerm
}
