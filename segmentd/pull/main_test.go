package pull

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
)

// describe formats effects, such as "records 0 (3, 9]" or "leaf 1 512".
func describe(fx []Effect) string {
	var all []string
	for _, e := range fx {
		switch e.Kind {
		case AskRecords:
			all = append(all, fmt.Sprintf("records %d (%d, %d]", e.Peer, e.After, e.UpTo))
		case Discover:
			all = append(all, "discover")
		case BeginHydration:
			all = append(all, "begin")
		case AskMarks:
			all = append(all, fmt.Sprintf("marks %d after %d from %d", e.Peer, e.After, e.Block))
		case AskLeaf:
			verb := "leaf"
			if e.Salvage {
				verb = "salvage"
			}
			all = append(all, fmt.Sprintf("%s %d %d", verb, e.Peer, e.Block))
		case Hydrate:
			all = append(all, fmt.Sprintf("hydrate %d", e.Cut))
		}
	}
	return strings.Join(all, ", ")
}

type driver struct {
	t *testing.T
	m Machine
}

func (s *driver) step(in Input, want string) {
	s.t.Helper()
	if got := describe(s.m.Step(in)); got != want {
		s.t.Fatalf("%+v\n asked for %q\n      want %q\n%s", in, got, want, s.m.Describe())
	}
}

func (s *driver) phase(p Phase) {
	s.t.Helper()
	if s.m.Phase() != p {
		s.t.Fatalf("phase %v, want %v: %v", s.m.Phase(), p, s.m.Err())
	}
}

func stand(p Peer, scl, readable block.LSN) Input {
	return Input{Kind: Stands, Peer: p, Stand: Stand{Usable: true, SCL: scl, Readable: readable}}
}

// R20: pages of records come from the peer that the writer named, up to Window pages ahead of the
// disk. If that peer fails, the other peers are discovered.
func TestR20RecordsAheadOfTheDisk(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, Peers: 1, SCL: 10, Floor: 8}, "records 0 (10, 100]")
	for i := range Window {
		last := block.LSN(20 + i*10)
		want := fmt.Sprintf("records 0 (%d, 100]", last)
		if i == Window-1 {
			want = "" // the window is full
		}
		s.step(Input{Kind: Page, Prev: last - 10, Last: last}, want)
	}
	s.step(Input{Kind: Saved, SCL: 20}, "records 0 (50, 100]")
	s.step(LostPeer(0), "discover")
	s.step(Input{Kind: Found, Peers: 2}, "")
	s.step(stand(1, 100, 5), "records 1 (50, 100]")
	s.step(Input{Kind: Page, Peer: 1, Prev: 50, Last: 100}, "")
	s.step(Input{Kind: Saved, SCL: 30}, "")
	s.step(Input{Kind: Saved, SCL: 40}, "")
	s.step(Input{Kind: Saved, SCL: 50}, "")
	s.phase(Records)
	s.step(Input{Kind: Saved, SCL: 100}, "")
	s.phase(Done)
}

// R20: no request goes to an unusable peer.
func TestR20UnusablePeersAreNotAsked(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, SCL: 10, Floor: 8}, "discover")
	s.step(Input{Kind: Found, Peers: 2}, "")
	s.step(Input{Kind: Stands, Peer: 0, Stand: Stand{SCL: 100}}, "")
	s.step(LostPeer(1), "")
	s.phase(Failed)
}

// R20: the pull fails if a peer that had more records was lost, even though everything from the
// other peers has arrived.
func TestR20MostAdvancedPeerFails(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, Peers: 1, SCL: 10, Floor: 8}, "records 0 (10, 100]")
	s.step(LostPeer(0), "discover")
	s.step(Input{Kind: Found, Peers: 2}, "")
	s.step(stand(1, 50, 5), "records 1 (10, 50]")
	s.step(Input{Kind: Page, Peer: 1, Prev: 10, Last: 50}, "")
	s.step(Input{Kind: Saved, SCL: 50}, "")
	s.phase(Failed)
}

// A segment on an annulled branch requests the records from its floor.
func TestR20ADeadBranchIsLeftAtTheFloor(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, Peers: 1, SCL: 60, Floor: 50}, "records 0 (60, 100]")
	s.step(Input{Kind: Page, Prev: 55, Last: 100}, "records 0 (50, 100]")
	s.step(Input{Kind: Page, Prev: 50, Last: 100}, "")
	s.step(Input{Kind: Saved, SCL: 60}, "") // the page that did not link is saved too
	s.phase(Records)
	s.step(Input{Kind: Saved, SCL: 100}, "")
	s.phase(Done)
}

// R20: the common prefix of both chains is not requested again, because the peer may have lost part
// of it. The search takes one step for each branch that the peer does not know.
func TestR20ADeadBranchIsLeftWhereItBegan(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, Peers: 1, SCL: 60, Floor: 10}, "records 0 (60, 100]")
	s.step(Input{Kind: Page, Prev: 55, Own: 52, Last: 100}, "records 0 (52, 100]")
	s.step(Input{Kind: Page, Prev: 50, Own: 45, Last: 100}, "records 0 (45, 100]")
	s.step(Input{Kind: Page, Prev: 45, Own: 45, Last: 80}, "records 0 (80, 100]")
	s.step(Input{Kind: Page, Prev: 80, Own: 45, Last: 100}, "")
	// The peer's branch may begin at a record that this segment has.
	s = &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, Peers: 1, SCL: 60, Floor: 10}, "records 0 (60, 100]")
	s.step(Input{Kind: Page, Prev: 55, Own: 55, Last: 100}, "")
	s.step(Input{Kind: Saved, SCL: 100}, "")
	s.phase(Done)
}

// R21: if no log reaches back to the floor, the segment leaves an annulled branch by copying
// leaves. It starts once the pages that did not link are on disk.
func TestR21ADeadBranchIsLeftByLeaves(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, Peers: 1, SCL: 60, Floor: 50}, "records 0 (60, 100]")
	s.step(Input{Kind: Page, Prev: 55, Last: 70}, "records 0 (50, 100]")
	s.step(Input{Kind: Gone}, "discover")
	s.step(Input{Kind: Found, Peers: 1}, "")
	s.step(stand(0, 100, 90), "")
	s.step(Input{Kind: Saved, SCL: 60}, "begin")
	s.phase(Listing)
}

// This segment is on an annulled branch, so it needs all records from its floor. The log of the
// peer on the winning branch does not reach back that far. Another peer's log does, but that peer
// is also on the annulled branch. The records from the two peers do not link.
func TestR21TwoBranchesAreLeftByLeaves(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, Peers: 1, SCL: 60, Floor: 50}, "records 0 (60, 100]")
	s.step(Input{Kind: Page, Prev: 58, Last: 100}, "records 0 (50, 100]")
	s.step(Input{Kind: Gone}, "discover")
	s.step(Input{Kind: Found, Peers: 2}, "")
	s.step(stand(0, 100, 57), "")
	s.step(stand(1, 60, 40), "records 1 (50, 60]")
	s.step(Input{Kind: Page, Peer: 1, Prev: 50, Last: 60}, "records 0 (60, 100]")
	s.step(Input{Kind: Page, Peer: 0, Prev: 58, Last: 100}, "")
	s.step(Input{Kind: Saved, SCL: 60}, "")
	s.step(Input{Kind: Saved, SCL: 60}, "")
	s.step(Input{Kind: Saved, SCL: 60}, "begin")
	s.step(Input{Kind: Begun, Since: 50}, "marks 0 after 50 from 0")
}

// As above, but a third peer, which had more records, is lost along the way. The segment catches up
// from the leaves of the remaining peers.
func TestR21TwoBranchesAreLeftThoughTheBestPeerFailed(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 200, Peers: 1, SCL: 60, Floor: 50}, "records 0 (60, 200]")
	s.step(Input{Kind: Page, Prev: 58, Last: 100}, "records 0 (50, 200]")
	s.step(Input{Kind: Gone}, "discover")
	s.step(Input{Kind: Found, Peers: 3}, "")
	s.step(stand(0, 100, 57), "")
	s.step(stand(2, 200, 190), "records 2 (50, 200]")
	s.step(LostPeer(2), "")
	s.step(stand(1, 60, 40), "records 1 (50, 60]")
	s.step(Input{Kind: Page, Peer: 1, Prev: 50, Last: 60}, "records 0 (60, 100]")
	s.step(Input{Kind: Page, Peer: 0, Prev: 58, Last: 100}, "")
	s.step(Input{Kind: Saved, SCL: 60}, "")
	s.step(Input{Kind: Saved, SCL: 60}, "")
	s.step(Input{Kind: Saved, SCL: 60}, "begin")
}

// If one peer's log has been cleaned, others are tried. A peer whose floor is not above this
// segment's position has all the records.
func TestR20ALogThatReachesBackGoesFirst(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, Peers: 1, SCL: 10, Floor: 10}, "records 0 (10, 100]")
	s.step(Input{Kind: Gone}, "discover")
	s.step(Input{Kind: Found, Peers: 3}, "")
	s.step(stand(0, 100, 90), "")
	s.step(stand(2, 80, 90), "records 2 (10, 80]")
	s.step(stand(1, 70, 10), "")
	s.step(Input{Kind: Gone, Peer: 2}, "records 1 (10, 70]")
	s.step(Input{Kind: Page, Peer: 1, Prev: 10, Last: 70}, "records 0 (70, 100]") // its log may reach back this far
	s.step(Input{Kind: Gone, Peer: 0}, "records 2 (70, 80]")
}

// R21: some leaves have arrived, and then all peers lost power before their floors were durable, so
// no peer has newer leaves. The peers have everything above their floors as records, so the chain
// resumes from the floor.
func TestR21NoPeerHasSettledMore(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, SCL: 60, Floor: 50, Mixed: true}, "discover")
	s.step(Input{Kind: Found, Peers: 1}, "")
	s.step(stand(0, 100, 40), "begin")
	s.step(Input{Kind: Begun, Since: 50}, "hydrate 50")
	s.step(Input{Kind: Hydrated, SCL: 60}, "records 0 (60, 100]")
	s.step(Input{Kind: Page, Prev: 55, Last: 70}, "records 0 (50, 100]") // it was on an annulled branch
	// If part of the copied data was lost, the chain cannot resume from the floor.
	s = &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, SCL: 60, Floor: 50, Mixed: true}, "discover")
	s.step(Input{Kind: Found, Peers: 1}, "")
	s.step(stand(0, 100, 40), "begin")
	s.step(Input{Kind: Begun, Since: 0}, "")
	s.phase(Failed)
}

// R21: some leaves have arrived, and then the peers lost the records that they had beyond this
// segment. This segment has everything that exists, and its peers are waiting for its records. So
// its chain resumes from its own floor.
func TestR21MostAdvancedSegmentIsHydrating(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 60, SCL: 100, Floor: 50, Mixed: true}, "discover")
	s.step(Input{Kind: Found, Peers: 2}, "")
	s.step(stand(0, 60, 40), "")
	s.step(stand(1, 100, 45), "begin")
	s.step(Input{Kind: Begun, Since: 50}, "hydrate 50")
	s.step(Input{Kind: Hydrated, SCL: 100}, "")
	s.phase(Done)
	// Without a peer's position, it cannot know that it is the most advanced.
	s = &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 60, SCL: 100, Floor: 50, Mixed: true}, "discover")
	s.step(Input{Kind: Found, Peers: 1}, "")
	s.step(LostPeer(0), "")
	s.phase(Failed)
}

// R21: the records arrived from the gateway after the segment had begun to copy leaves, as happens
// when its disk stalls for a few seconds. The only peer that could supply the last leaf cannot read
// it, and is waiting for this segment's later records. So that peer's position counts, although it
// has failed.
func TestR21SegmentWithAllRecordsNeedsNoLeaf(t *testing.T) {
	for _, peer := range []struct {
		scl, readable block.LSN
		needed        bool
	}{
		{90, 80, false},  // the peer is behind
		{120, 95, false}, // the peer's records continue from this SCL
		{120, 110, true}, // the peer has settled beyond this SCL
	} {
		s := &driver{t: t}
		s.step(Input{Kind: Begin, UpTo: peer.scl, SCL: 100, Floor: 50, Mixed: true}, "discover")
		s.step(Input{Kind: Found, Peers: 1}, "")
		s.step(stand(0, peer.scl, peer.readable), "begin")
		s.step(Input{Kind: Begun, Since: 50}, "marks 0 after 50 from 0")
		s.step(Input{Kind: Marks, Cut: peer.readable, Marks: []Mark{{Block: 0, MaxLSN: 60}}}, "leaf 0 0")
		if peer.needed {
			s.step(Input{Kind: Lost, Block: 0}, "")
			s.phase(Failed)
			continue
		}
		s.step(Input{Kind: Lost, Block: 0}, "begin")
		s.step(Input{Kind: Begun, Since: 50}, "hydrate 50")
		s.step(Input{Kind: Hydrated, SCL: 100}, "")
	}
}

// The only peer with newer leaves cannot supply one of them, perhaps because it is corrupt. Another
// peer, which was down, has all records since the floor. Waiting would not help: no peer settles
// more until a writer can write again, and the opening may be waiting for this segment.
func TestR21LeafThatNoPeerCanSend(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, SCL: 10, Floor: 8, Mixed: true}, "discover")
	s.step(Input{Kind: Found, Peers: 2}, "")
	s.step(stand(0, 100, 50), "")
	s.step(stand(1, 100, 5), "begin")
	s.step(Input{Kind: Begun, Since: 8}, "marks 0 after 8 from 0")
	s.step(Input{Kind: Marks, Cut: 50, Marks: []Mark{{Block: 0, MaxLSN: 50}, {Block: 512, MaxLSN: 40}}}, "leaf 0 0, leaf 0 512")
	s.step(Input{Kind: Taken, Block: 0, Cut: 50}, "")
	s.step(Input{Kind: Lost, Block: 512}, "begin")
	s.step(Input{Kind: Begun, Since: 8}, "hydrate 8")
	s.step(Input{Kind: Hydrated, SCL: 10}, "records 1 (10, 100]")
	s.step(Input{Kind: Page, Peer: 1, Prev: 10, Last: 100}, "")
	s.step(Input{Kind: Saved, SCL: 100}, "")
	s.phase(Done)
}

// Two segments lag equally, and no log reaches back to them. Neither may prefer the other's leaves,
// or both would stay where they are.
func TestR21LaggingPeerIsNoDonor(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, SCL: 10, Floor: 8}, "discover")
	s.step(Input{Kind: Found, Peers: 2}, "")
	s.step(stand(0, 10, 8), "")
	s.step(stand(1, 100, 90), "records 1 (10, 100]")
	s.step(Input{Kind: Gone, Peer: 1}, "begin")
	s.step(Input{Kind: Begun, Since: 8}, "marks 1 after 8 from 0")
	s.step(Input{Kind: Marks, Peer: 1, Cut: 90, Marks: []Mark{{Block: 0, MaxLSN: 50}, {Block: 512, MaxLSN: 40}}}, "leaf 1 0, leaf 1 512")
	s.step(Input{Kind: Taken, Peer: 1, Block: 0, Cut: 90}, "")
	s.step(LostPeer(1), "")
	s.step(Input{Kind: Lost, Peer: 1, Block: 512}, "leaf 0 512") // a last resort, which keeps the progress
}

// R21: if no log reaches back, the segment copies leaves from all peers in parallel, and then
// fetches the records from the lowest cut.
func TestR21LeavesThenRecords(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, SCL: 10, Floor: 9}, "discover")
	s.step(Input{Kind: Found, Peers: 3}, "")
	s.step(stand(0, 100, 90), "records 0 (10, 100]")
	s.step(stand(1, 100, 80), "")
	s.step(LostPeer(2), "")
	s.step(Input{Kind: Gone, Peer: 0}, "records 1 (10, 100]")
	s.step(Input{Kind: Gone, Peer: 1}, "begin")
	s.step(Input{Kind: Begun, Since: 9}, "marks 0 after 9 from 0")
	marks := []Mark{{Block: 0, MaxLSN: 50}, {Block: 512, MaxLSN: 60, Own: 60}, {Block: 1024, MaxLSN: 61, Own: 60}}
	s.step(Input{Kind: Marks, Cut: 92, Marks: marks, More: true, Next: 1536}, "marks 0 after 9 from 1536")
	s.step(Input{Kind: Marks, Cut: 93, Marks: []Mark{{Block: 2048, MaxLSN: 70}}}, "leaf 0 0, leaf 1 1024, leaf 0 2048")
	s.step(Input{Kind: Taken, Peer: 0, Block: 0, Cut: 94}, "")
	s.step(Input{Kind: Lost, Peer: 1, Block: 1024}, "leaf 0 1024")
	s.step(Input{Kind: Taken, Peer: 0, Block: 2048, Cut: 91}, "")
	if total, left := s.m.Leaves(); total != 3 || left != 1 {
		t.Fatalf("%d of %d leaves are left", left, total)
	}
	s.step(Input{Kind: Taken, Peer: 0, Block: 1024, Cut: 95}, "hydrate 91")
	s.step(Input{Kind: Hydrated, SCL: 91}, "records 0 (91, 100]")
	s.step(Input{Kind: Page, Prev: 91, Last: 100}, "")
	s.step(Input{Kind: Saved, SCL: 100}, "")
	s.phase(Done)
}

// R22: an empty segment switches to leaves as soon as it knows that some exist.
func TestR22FromNothingByLeaves(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, Peers: 1}, "discover, records 0 (0, 100]")
	s.step(Input{Kind: Page, Prev: 0, Last: 5}, "records 0 (5, 100]")
	s.step(Input{Kind: Found, Peers: 2}, "")
	s.step(stand(0, 100, 90), "")
	s.step(stand(1, 100, 90), "")
	s.step(Input{Kind: Page, Prev: 5, Last: 9}, "")
	s.step(Input{Kind: Saved, SCL: 5}, "")
	s.step(Input{Kind: Saved, SCL: 9}, "begin")
	s.step(Input{Kind: Begun}, "marks 0 after 0 from 0")
	s.step(LostPeer(0), "marks 1 after 0 from 0")
	s.step(Input{Kind: Marks, Peer: 1, Cut: 90}, "hydrate 90")
	s.step(Input{Kind: Hydrated, SCL: 90}, "records 1 (90, 100]")

	s = &driver{t: t} // no peer has settled anything, so fetch records
	s.step(Input{Kind: Begin, UpTo: 100}, "discover")
	s.step(Input{Kind: Found, Peers: 1}, "")
	s.step(stand(0, 100, 0), "records 0 (0, 100]")
}

// R22: a segment that was empty copies no leaves once it has all records. The gateway may already
// count it as complete, and a hydration would make it unreadable.
func TestR22NoLeavesAfterTheLastRecord(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, Peers: 1}, "discover, records 0 (0, 100]")
	s.step(Input{Kind: Page, Prev: 0, Last: 100}, "")
	s.step(Input{Kind: Found, Peers: 1}, "")
	s.step(stand(0, 100, 90), "")
	s.step(Input{Kind: Saved, SCL: 100}, "")
	s.phase(Done)
}

// R22: a peer that has missed writes supplies leaves only if no current one can.
func TestR22StalePeerIsTheLastDonor(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100}, "discover")
	s.step(Input{Kind: Found, Peers: 2}, "")
	s.m.Step(stand(0, 100, 90))
	s.m.Step(Input{Kind: Gone})
	s.step(stand(1, 50, 50), "begin")
	s.step(Input{Kind: Begun}, "marks 0 after 0 from 0")
	asked := func(in Input) (peers []Peer) {
		for _, e := range s.m.Step(in) {
			peers = append(peers, e.Peer)
		}
		return peers
	}
	if got := asked(Input{Kind: Marks, Cut: 90, Marks: []Mark{{MaxLSN: 80}, {Block: 512, MaxLSN: 90}}}); !slices.Equal(got, []Peer{0, 0}) {
		t.Fatalf("the leaves are requested from %v", got)
	}
	s.step(Input{Kind: Taken, Cut: 90}, "")
	if got := asked(Input{Kind: Refused, Block: 512}); !slices.Equal(got, []Peer{1}) {
		t.Fatalf("a refused leaf is requested from %v", got)
	}
}

// R22: an interrupted hydration continues with leaves, whatever the peers' logs hold.
func TestR22ResumesWithLeaves(t *testing.T) {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, Peers: 1, SCL: 50, Floor: 40, Mixed: true}, "discover")
	s.step(Input{Kind: Found, Peers: 1}, "")
	s.step(stand(0, 100, 45), "begin")
	s.step(Input{Kind: Begun, Since: 20}, "marks 0 after 20 from 0")
}
