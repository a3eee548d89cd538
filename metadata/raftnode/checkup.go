package raftnode

import (
	"context"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/state"
)

// checkupEvery is how often a leader asks the other members how they do, and how long it
// waits for an answer.
const checkupEvery = time.Second

// checkup is what a leader knows of how the other members do (rule H18). It begins
// empty with each term of leading.
type checkup struct {
	mu struct {
		sync.Mutex
		of map[metadata.MemberID]finding
	}
}

// finding is what was heard of one member.
type finding struct {
	at    time.Time // of its last answer, or when it was asked first
	moved time.Time // when it last had everything, or got on
	heard bool
	told  metadata.Condition
}

func (c *checkup) begin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.of = make(map[metadata.MemberID]finding)
}

// ask notes that a member is asked.
func (c *checkup) ask(id metadata.MemberID, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.of == nil { // the term was over before it began
		return
	}
	if _, known := c.mu.of[id]; !known {
		c.mu.of[id] = finding{at: now, moved: now}
	}
}

// hear notes an answer. Up to agreed the log was agreed when the member was asked.
func (c *checkup) hear(id metadata.MemberID, now time.Time, told metadata.Condition, agreed metadata.LogIndex) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, asked := c.mu.of[id]
	if !asked { // by an earlier term
		return
	}
	if told.Knows == 0 || told.Applied >= agreed || told.Applied != f.told.Applied {
		f.moved = now
	}
	f.at, f.heard, f.told = now, true, told
	c.mu.of[id] = f
}

// condition is how a member does now, that has to have applied the log up to agreed.
func (c *checkup) condition(id metadata.MemberID, now time.Time, agreed metadata.LogIndex) metadata.Condition {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, known := c.mu.of[id]
	if !known {
		return metadata.Condition{Away: true}
	}
	told := f.told
	told.Silent = now.Sub(f.at)
	told.Away = !f.heard || told.Silent >= metadata.AwayAfter
	if told.Knows > 0 && told.Applied < agreed {
		told.Behind, told.Stands = agreed-told.Applied, now.Sub(f.moved)
	}
	return told
}

// condition is how this member does.
func (c *consensus) condition() metadata.Condition {
	told := metadata.Condition{Applied: metadata.LogIndex(c.raft.AppliedIndex()), LongestWrite: c.watchdog.longestWrite(), Knows: state.Version, Certificate: c.peers.EndsWithin()}
	if space, err := vfs.OS().Space(c.folder.dir); err == nil { // an error: nothing is told of it
		told.Free = space.Free
	}
	return told
}

// examined are the members with how they do, as far as this leader has heard.
func (d *duties) examined() []metadata.Member {
	if d.standalone != nil {
		return nil
	}
	members, agreed, now := d.members(), metadata.LogIndex(d.raft.AppliedIndex()), time.Now()
	for i := range members {
		m := &members[i]
		if m.ID == d.member {
			m.Condition = d.condition()
		} else {
			m.Condition = d.checkup.condition(m.ID, now, agreed)
		}
	}
	return members
}

// checkUp asks the other members how they do, until the term of leading is over. Members
// of before level 5 answer, too, and tell nothing of themselves.
func (d *duties) checkUp(ctx context.Context) {
	clients := make(map[string]*metadata.Client)
	defer func() {
		for _, c := range clients {
			c.Close()
		}
	}()
	tick := time.NewTicker(checkupEvery)
	defer tick.Stop()
	for {
		var asked sync.WaitGroup
		for _, m := range d.members() {
			if m.ID == d.member {
				continue
			}
			d.checkup.ask(m.ID, time.Now())
			if clients[m.Address] == nil {
				c, err := metadata.Dial([]string{m.Address}, metadata.Options{Timeout: checkupEvery, Attempt: checkupEvery, Peers: d.peers})
				if err != nil {
					continue // nobody can be there
				}
				c.SetSeen(d.id.cluster, metadata.Position{}) // a member that began another cluster by mistake may be cured
				clients[m.Address] = c
			}
			c := clients[m.Address]
			asked.Go(func() { d.examine(ctx, m, c) })
		}
		asked.Wait()
		d.soft.clocks.keep(d.members())
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (d *duties) examine(ctx context.Context, m metadata.Member, c *metadata.Client) {
	ctx, cancel := context.WithTimeout(ctx, checkupEvery)
	defer cancel()
	agreed := metadata.LogIndex(d.raft.AppliedIndex())
	asked := d.soft.clock.Elapsed()
	info, err := c.ClusterInfo(ctx)
	if err == nil && info.Cluster == d.id.cluster {
		d.soft.clocks.hear(m.ID, info.Clock, asked)
		d.checkup.hear(m.ID, time.Now(), info.Condition, agreed)
	}
}
