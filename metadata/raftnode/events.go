package raftnode

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
)

// well is what is noted of somebody who was in trouble and is not any more.
const well = "is back"

// isGivenUp is noted of a node whose copies are made anew.
const isGivenUp = "is given up: its copies are made anew on other nodes"

// eventText bounds what an event says.
const eventText = 200

// troubles is what is wrong with nodes and members now, by subject; empty: nothing.
func troubles(nodes []metadata.Node, members []metadata.Member) map[string]string {
	now := make(map[string]string)
	for _, n := range nodes {
		what := ""
		switch {
		case n.Health.Failed != "":
			what = "its disk has failed: " + n.Health.Failed
		case !n.Up && n.Maintenance > 0:
			what = "is down for maintenance"
		case n.GivenUp && n.Copies() == 0:
			what = "is given up, and all its copies are on other nodes"
		case n.GivenUp:
			what = isGivenUp
		case n.State == metadata.NodeDraining && n.Copies() == 0:
			what = "is emptied: all its copies are on other nodes"
		case !n.Up:
			what = "is silent"
		case n.Unreachable:
			what = "is unreachable, though it sends heartbeats"
		}
		now["node "+string(n.ID)] = what
	}
	for _, m := range members {
		what := ""
		if m.Condition.Away {
			what = "is silent"
		}
		now["member "+string(m.ID)] = what
	}
	return now
}

// news are the events to be noted, after those that are: what has changed. So a new leader
// does not repeat what the one before has noted.
func news(noted []metadata.Event, now map[string]string, at time.Time) []metadata.Event {
	last := make(map[string]string)
	for _, e := range noted {
		last[e.Subject] = e.What
	}
	var events []metadata.Event
	for subject, what := range now {
		what = shortened(what)
		if what == "" && last[subject] != "" {
			what = well
		}
		if what != last[subject] {
			events = append(events, metadata.Event{At: at, Subject: subject, What: what})
		}
	}
	slices.SortFunc(events, func(a, b metadata.Event) int { return cmp.Compare(a.Subject, b.Subject) })
	return events
}

// shortened is text that fits into an event.
func shortened(text string) string {
	if len(text) > eventText {
		text = text[:eventText] + "…"
	}
	return strings.ToValidUTF8(text, "?")
}

// done is the event of what a person has had done. It goes with the command, so it is noted if
// and only if that was carried out.
func done(subject, format string, args ...any) *pb.Event {
	return metadata.EventToPB(metadata.Event{At: time.Now(), Subject: subject, What: shortened(fmt.Sprintf(format, args...))})
}

// noteEvents has agreed what has happened to nodes and members. A young leader has not
// heard everybody yet.
func (d *duties) noteEvents(ctx context.Context) {
	if d.level() < state.EventsLevel || d.soft.young() {
		return
	}
	var noted []metadata.Event
	d.fsm.view(func(s *state.State) { noted = s.Events() })
	nodes := d.nodes(false)
	now := troubles(nodes, d.examined())
	maps.Copy(now, d.zonesLeftOut(nodes))
	events := news(noted, now, time.Now())
	if len(events) == 0 {
		return
	}
	c := &pb.NoteEvents{}
	for _, e := range events {
		c.Events = append(c.Events, metadata.EventToPB(e))
	}
	if _, err := d.propose(ctx, &pb.Command{Body: &pb.Command_NoteEvents{NoteEvents: c}}); err != nil && ctx.Err() == nil {
		d.log.Warn("events are not noted", "err", err)
	}
}

// ListEvents tells what has happened.
func (s *forCluster) ListEvents(ctx context.Context, req *pb.ListEventsRequest) (*pb.ListEventsReply, error) {
	if _, err := s.verify(ctx); err != nil {
		return nil, err
	}
	reply := &pb.ListEventsReply{}
	s.fsm.view(func(st *state.State) {
		for _, e := range metadata.EventsSince(st.Events(), time.Unix(0, req.GetAfterNs())) {
			reply.Events = append(reply.Events, metadata.EventToPB(e))
		}
	})
	return reply, nil
}
