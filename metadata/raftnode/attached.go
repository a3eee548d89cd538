package raftnode

import (
	"context"
	"fmt"
	"strings"

	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
)

// NoteAttached keeps which clients may come back to a volume (A12).
func (s *forGateways) NoteAttached(ctx context.Context, req *pb.NoteAttachedRequest) (*pb.NoteAttachedReply, error) {
	if err := s.needs("refusing clients that come back too late", state.AttachedLevel); err != nil {
		return nil, err
	}
	if _, err := s.propose(ctx, &pb.Command{Body: &pb.Command_NoteAttached{NoteAttached: req}}); err != nil {
		return nil, err
	}
	return &pb.NoteAttachedReply{}, nil
}

// attached are the clients that may come back to a volume that was just opened. A gateway of before does
// not tell when others begin to write: so nobody may.
func (s *forGateways) attached(ctx context.Context, v metadata.Volume, level uint32) ([]metadata.Attachment, error) {
	var all []metadata.Attachment
	s.fsm.view(func(st *state.State) { all = st.Of(v.ID).Attached() })
	if level >= state.AttachedLevel || len(all) == 0 {
		return all, nil
	}
	none := []metadata.Attachment{{}}
	_, err := s.NoteAttached(ctx, &pb.NoteAttachedRequest{Volume: metadata.IDToPB(v.ID), Epoch: uint32(v.Epoch), Number: 1, Attached: metadata.AttachedToPB(none)})
	return none, err
}

// roll is what a gateway gets with a new access list (U6); attached was read together with v. Below
// state.RevocationLevel there is none: outdated notes are accepted, so the gateway may have a newer one.
func (s *forGateways) roll(v metadata.Volume, attached []metadata.Attachment) *pb.Roll {
	if s.level() < state.RevocationLevel {
		return nil
	}
	return &pb.Roll{Attached: metadata.AttachedToPB(attached), Waiting: s.soft.orphans(v, "")}
}

// machineOf is the name of a client without its attachment.
func machineOf(client string) string {
	name, _, _ := strings.Cut(client, "/")
	return name
}

// follows reports whether a client that is served elsewhere is the one that asks here. An attachment is only
// ever on one machine. Who has the same name and another attachment may be a copy of that machine; if the
// other one were gone its gateway would leave the attachment out.
func follows(asks, served string) bool {
	return served == asks || served == machineOf(asks)
}

// namesake is what a client is told, too, that is refused a volume because of one with its name.
func (l *lease) namesake(asks string) string {
	for _, c := range l.clients {
		if asks != "" && machineOf(c) == machineOf(asks) && !follows(asks, c) {
			return fmt.Sprintf(". It serves another machine there that is called %s: if this one is a copy of it, give it an /etc/machine-id of its own, or attach with --client NAME", machineOf(asks))
		}
	}
	return ""
}
