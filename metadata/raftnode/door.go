package raftnode

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/metadata"
)

// door decides whether this member may vote and stand for election (rule D8). Raft
// is right as long as no member forgets what it has stored and whom it has
// elected. A folder that was restored, or has lost its log, has forgotten, and does
// not know it. So each start begins with the door shut, until others have told
// enough:
//
//   - a leader has brought this member up to date since the start; or
//   - enough of the active segment daemons that the folder lists have called (see
//     enoughWitnesses), each with the highest position that it has seen agreed; or
//   - all other members tell where their logs end, and nobody has more.
//
// Then this member has heard of whatever was agreed with its help: somebody was told
// of it, or has it in his log. Nobody wins this member's vote whose log ends before
// that, nor does the member itself stand.
//
// No honest cluster is kept waiting: what was agreed is on a majority, so in each
// majority somebody has it, and is elected.
//
// What stays open: a vote given and forgotten in a term whose leader has not
// answered anybody yet.
type door struct {
	// agreed is Raft's term, and how far it knows the log to be agreed since the
	// start.
	agreed func() (metadata.LogTerm, metadata.LogIndex)
	news   chan struct{} // has a token when something was learnt
	over   chan struct{} // closed when helped is set

	mu struct {
		sync.Mutex
		recollection
		floor  metadata.Position // the highest that anybody has seen agreed
		source string            // who has told it
		// helped: a leader has brought this member up to date, or it leads.
		helped bool
		// guide is the term of the leader that calls, and how long its log was when
		// it began to.
		guide metadata.Position
	}
}

// recollection is what a data folder knows of those who may know more.
type recollection struct {
	nodes  map[block.DiskID]*witness // the active segment daemons
	others map[metadata.MemberID]*colleague
	// members are all of them, this one too. Raft gives the state nothing to show before there
	// is a leader.
	members []metadata.Member
	// forgetful: the folder is new, or has lost its log. It has nothing to judge
	// by, so only a leader helps.
	forgetful bool
}

type witness struct {
	id     block.NodeID
	zone   block.Zone
	called bool // since the start
}

// enoughWitnesses reports whether the segment daemons that have called speak for the cluster:
// half of them, or daemons in two zones while no more is missing than one zone and one daemon.
// That is the loss which volumes survive, and the lost zone may have most of the disks.
func enoughWitnesses(all []*witness) bool {
	called, silent := make(map[block.Zone]bool), make(map[block.Zone]int)
	missing, mostInZone := 0, 0
	for _, w := range all {
		if w.called {
			called[w.zone] = true
			continue
		}
		missing++
		silent[w.zone]++
		mostInZone = max(mostInZone, silent[w.zone])
	}
	return 2*missing <= len(all) || len(called) >= 2 && missing-mostInZone <= 1
}

// witnessesWanted explains enoughWitnesses to an operator.
func witnessesWanted(called, all int) string {
	return fmt.Sprintf("%d of %d have called, %d must (fewer if the rest are in one lost zone)", called, all, (all+1)/2)
}

type colleague struct {
	address string             // of its API
	end     *metadata.Position // of its log, as it tells now; nil: it does not
	leads   bool
}

func newDoor(r recollection, agreed func() (metadata.LogTerm, metadata.LogIndex)) *door {
	d := &door{agreed: agreed, news: make(chan struct{}, 1), over: make(chan struct{})}
	d.mu.recollection = r
	return d
}

// shut is why a log that ends at end may not win this member's vote now, or empty.
func (d *door) shut(end metadata.Position) (why string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lookLocked()
	switch {
	case d.behindLocked(end):
		return fmt.Sprintf("this folder ends at %v, but %s has seen %v agreed: start the other members, or the newest folder of any; if these are lost for good, start this one with --accept-older %v; delete nothing: all data is on the segment daemons", end, d.mu.source, d.mu.floor, d.mu.floor)
	case d.mu.helped || mutant.On(mutant.VoteUnasked):
		return ""
	case d.mu.forgetful:
		return fmt.Sprintf("this folder is new, or has lost its log: it takes everything from the other members, once they have a leader; if there are none, start the newest folder of any; if these are lost for good, start this one with --accept-older %v; delete nothing: all data is on the segment daemons", d.mu.floor)
	case enoughWitnesses(slices.Collect(maps.Values(d.mu.nodes))):
		return ""
	}
	return d.silentLocked(end)
}

func (d *door) behindLocked(end metadata.Position) bool {
	switch {
	case mutant.On(mutant.FloorIgnored):
		return false
	case mutant.On(mutant.FloorByIndex):
		return end.Index < d.mu.floor.Index
	}
	return end.Less(d.mu.floor)
}

// silentLocked is empty if all other members have told, and none has more than end;
// else it says who is waited for.
func (d *door) silentLocked(end metadata.Position) string {
	told := 0
	var silent []string
	for id, o := range d.mu.others {
		switch {
		case o.end == nil:
			silent = append(silent, string(id))
		case o.leads:
			return fmt.Sprintf("member %s leads, and brings this one up to date first", id)
		case end.Less(*o.end):
			return fmt.Sprintf("this folder ends at %v, that of member %s at %v", end, id, *o.end)
		default:
			told++
		}
	}
	if told > 0 && len(silent) == 0 {
		return ""
	}
	slices.Sort(silent)
	var nodes []string
	for _, w := range d.mu.nodes {
		if !w.called {
			nodes = append(nodes, string(w.id))
		}
	}
	slices.Sort(nodes)
	wanted := witnessesWanted(len(d.mu.nodes)-len(nodes), len(d.mu.nodes))
	const namedMax = 3
	if len(nodes) > namedMax {
		nodes = append(nodes[:namedMax:namedMax], fmt.Sprintf("%d more", len(nodes)-namedMax))
	}
	why := fmt.Sprintf("it waits for segment daemons, to hear whether this folder is the newest: %s; start %s", wanted, strings.Join(nodes, ", "))
	if len(silent) > 0 {
		why += ", or the other members: " + strings.Join(silent, ", ")
	}
	return why
}

// hear notes a call: what its sender has seen agreed, its disk, if it is a segment
// daemon, and where it calls from.
func (d *door) hear(seen metadata.Position, disk block.DiskID, from string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	w := d.mu.nodes[disk]
	if !d.mu.floor.Less(seen) && (w == nil || w.called) {
		return
	}
	if d.mu.floor.Less(seen) {
		d.mu.floor, d.mu.source = seen, from
		if w != nil {
			d.mu.source = "node " + string(w.id)
		}
	}
	if w != nil {
		w.called = true
	}
	d.wake()
}

// remembered are the members as the folder knew them.
func (d *door) remembered() []metadata.Member {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.mu.members)
}

// colleagues are the API addresses of the other members, as the folder knew them.
func (d *door) colleagues() (addrs []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, o := range d.mu.others {
		addrs = append(addrs, o.address)
	}
	return addrs
}

// unwitnessed tells whether the folder had a log, but no segment daemons, when this
// member started.
func (d *door) unwitnessed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !d.mu.forgetful && len(d.mu.nodes) == 0
}

// highest is the highest position that anybody has seen agreed.
func (d *door) highest() metadata.Position {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.floor
}

// tell notes where the log of another member ends now, and whether it leads; nil: it
// does not answer.
func (d *door) tell(id metadata.MemberID, end *metadata.Position, leads bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if o := d.mu.others[id]; o != nil {
		o.end, o.leads = end, leads
		d.wake()
	}
}

// follow notes what a leader sends: its log is at least as long as upTo. Raft has
// not looked at it yet; so the message after it shows what came of it, and there is
// one each 50 to 100 ms.
func (d *door) follow(term metadata.LogTerm, upTo metadata.LogIndex) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lookLocked()
	if upTo > 0 && term > d.mu.guide.Term {
		d.mu.guide = metadata.Position{Term: term, Index: upTo}
	}
}

// lookLocked finds out whether the leader has brought this member up to date: all
// that was in the leader's log when it began to call is agreed, and is here. That is
// all that was agreed before, too.
func (d *door) lookLocked() {
	if d.mu.helped || d.mu.guide.Term == 0 {
		return
	}
	if term, index := d.agreed(); term == d.mu.guide.Term && index >= d.mu.guide.Index {
		d.helpLocked()
	}
}

// isOver tells whether a leader has brought this member up to date since the start.
func (d *door) isOver() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lookLocked()
	return d.mu.helped
}

// help notes that this member leads, or that a leader wants it to: then it has
// everything.
func (d *door) help() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.helpLocked()
}

func (d *door) helpLocked() {
	if !d.mu.helped {
		d.mu.helped = true
		close(d.over)
		d.wake()
	}
}

func (d *door) wake() {
	select {
	case d.news <- struct{}{}:
	default:
	}
}

// lengthOf is how long the log of the leader is at least that sends a.
func lengthOf(a *raft.AppendEntriesRequest) metadata.LogIndex {
	long := max(a.PrevLogEntry, a.LeaderCommitIndex)
	if n := len(a.Entries); n > 0 {
		long = max(long, a.Entries[n-1].Index)
	}
	return metadata.LogIndex(long)
}
