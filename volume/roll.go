package volume

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// A machine that has lost its gateway goes on later with what it has in memory: a file system does not read
// again what it knows. If another one has mounted and changed the volume meanwhile, that would destroy the
// file system. So the metadata service keeps for each volume who may come back (A12), and a gateway tells it
// before a client that was not there begins to write.

// roll is who may come back to a volume. If it is empty nothing is known, and all may.
type roll []metadata.Attachment

// join adds a new attachment; here are the clients that are served now. Who is away longest makes room.
func (r roll) join(client *Client, here []string) (roll, error) {
	next := slices.Clone(r)
	if len(next) >= metadata.MaxAttached {
		away := slices.IndexFunc(next, func(a metadata.Attachment) bool { return !slices.Contains(here, a.Client) })
		if away < 0 {
			return r, block.Errorf(block.NoSpace, "%d machines have the volume attached, and no more are supported", len(next))
		}
		next = slices.Delete(next, away, away+1)
	}
	return append(next, metadata.Attachment{Client: client.String(), Caller: client.caller()}), nil
}

func (r roll) mayReturn(client string) bool {
	return len(r) == 0 || slices.ContainsFunc(r, func(a metadata.Attachment) bool { return a.Client == client })
}

// writes reports whether nothing changes when a client begins to write: nobody else is on the roll, or it has
// written before. Then the others know of it, as machines do that share a file system made for that.
func (r roll) writes(client string, attached bool) bool {
	if !attached {
		return !slices.ContainsFunc(r, func(a metadata.Attachment) bool { return a.Client != "" })
	}
	return slices.ContainsFunc(r, func(a metadata.Attachment) bool { return a.Client == client && a.Writes })
}

// write notes that a client begins to write. All but the others that are here are struck off.
func (r roll) write(client *Client, here []string) (next roll) {
	for _, a := range r {
		if a.Client != client.String() && slices.Contains(here, a.Client) {
			next = append(next, a)
		}
	}
	switch {
	case client.Attachment != "":
		next = append(next, metadata.Attachment{Client: client.String(), Writes: true, Caller: client.caller()})
	case len(next) == 0:
		next = roll{{}}
	}
	return next
}

// rolled is a volume's roll, as the metadata service has it.
type rolled struct {
	mu     sync.Mutex // held while the service is told
	all    roll
	number metadata.NoteNumber   // of the last call
	list   metadata.AccessNumber // the access list that all is based on
}

// newAttachment gives a client an attachment; none if the service keeps no roll yet.
func (s *guests) newAttachment(ctx context.Context, c Client) (string, error) {
	c.Attachment = strings.ToLower(rand.Text()[:8])
	next, err := s.roll.all.join(&c, s.here())
	if err != nil {
		return "", block.Wrap(block.KindOf(err), err, "volume %s", s.info.Name)
	}
	err = s.tellRollLocked(ctx, next)
	if errors.Is(err, block.Version) {
		return "", nil
	}
	return c.Attachment, err
}

// tellWriter notes that a client begins to write, and reports whether that took time.
func (s *guests) tellWriter(g *Guest) (waited bool, err error) {
	s.roll.mu.Lock()
	defer s.roll.mu.Unlock()
	s.mu.Lock()
	s.adoptRollLocked()
	out := g.out
	s.mu.Unlock()
	if out {
		return false, errHungUp // it must not put itself back on the roll (U6)
	}
	if s.roll.all.writes(g.String(), g.Attachment != "") {
		return false, nil
	}
	next := s.roll.all.write(&g.Client, s.alive(g.String()))
	if slices.Equal(next, s.roll.all) {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(s.ctx, placeTimeout)
	defer cancel()
	if err = s.tellRollLocked(ctx, next); errors.Is(err, block.Version) {
		err = nil // the service keeps no roll, so all may come back
	}
	return true, err
}

// updateCaller records the credentials of a returning client if they have changed, as when it
// moves from a Unix socket to TLS. Otherwise removing the old ones would remove it from the roll.
func (s *guests) updateCaller(ctx context.Context, g *Guest) error {
	i := slices.IndexFunc(s.roll.all, func(a metadata.Attachment) bool { return a.Client == g.String() })
	if i < 0 || s.roll.all[i].Caller == g.caller() {
		return nil
	}
	next := slices.Clone(s.roll.all)
	next[i].Caller = g.caller()
	return s.tellRollLocked(ctx, next)
}

// listAware is the part of *metadata.Client that refuses a roll based on an outdated access list.
type listAware interface {
	NoteAttachedUnder(ctx context.Context, volume block.VolumeID, epoch block.VolumeEpoch, number metadata.NoteNumber, all []metadata.Attachment, list metadata.AccessNumber) error
}

var _ listAware = (*metadata.Client)(nil)

func (s *guests) tellRollLocked(ctx context.Context, next roll) (err error) {
	s.roll.number++
	if m, ok := s.cfg.Metadata.(listAware); ok {
		err = m.NoteAttachedUnder(ctx, s.info.ID, s.epoch, s.roll.number, next, s.roll.list)
	} else {
		err = s.cfg.Metadata.NoteAttached(ctx, s.info.ID, s.epoch, s.roll.number, next)
	}
	if errors.Is(err, block.Stale) {
		return errListChanging // the next lease renewal brings the list and its roll
	}
	if err == nil {
		s.roll.all = next
	}
	return err
}
