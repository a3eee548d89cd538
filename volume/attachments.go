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

// An attachment is one client machine's use of a volume, together with the data that it has cached. The
// metadata service lists the attachments that may reconnect. A machine is dropped from that list before
// another starts to write without it, because its cache would then corrupt the file system (A12).

// attachmentList lists the attachments that may reconnect to a volume. An empty list means that
// nothing was recorded, so any attachment may reconnect.
type attachmentList []metadata.Attachment

// add adds a new attachment. here lists the connected clients. If the attachment list is full, the
// oldest attachment that is not connected is evicted.
func (l attachmentList) add(client *Client, here []string) (attachmentList, error) {
	next := slices.Clone(l)
	if len(next) >= metadata.MaxAttached {
		gone := slices.IndexFunc(next, func(a metadata.Attachment) bool { return !slices.Contains(here, a.Client) })
		if gone < 0 {
			return l, block.Errorf(block.NoSpace, "the volume is already attached to %d machines, which is the limit", len(next))
		}
		next = slices.Delete(next, gone, gone+1)
	}
	return append(next, metadata.Attachment{Client: client.String(), Caller: client.caller()}), nil
}

func (l attachmentList) mayReconnect(client string) bool {
	return len(l) == 0 || slices.ContainsFunc(l, func(a metadata.Attachment) bool { return a.Client == client })
}

// isWriter reports whether a client can start to write without a change to the attachment list. A
// client without an attachment can if the list names no attachments. One with an attachment can if it
// has written before: the others then expect its writes, as in a cluster file system.
func (l attachmentList) isWriter(client string, attached bool) bool {
	if !attached {
		return !slices.ContainsFunc(l, func(a metadata.Attachment) bool { return a.Client != "" })
	}
	return slices.ContainsFunc(l, func(a metadata.Attachment) bool { return a.Client == client && a.Writes })
}

// withWriter returns the attachment list after a client has started to write. here lists the
// connected clients. The attachments of all other clients are removed.
func (l attachmentList) withWriter(client *Client, here []string) (next attachmentList) {
	for _, a := range l {
		if a.Client != client.String() && slices.Contains(here, a.Client) {
			next = append(next, a)
		}
	}
	switch {
	case client.Attachment != "":
		next = append(next, metadata.Attachment{Client: client.String(), Writes: true, Caller: client.caller()})
	case len(next) == 0:
		next = attachmentList{{}}
	}
	return next
}

// attachmentState is the gateway's copy of the attachment list that the metadata service has for a
// volume.
type attachmentState struct {
	mu     sync.Mutex // held during calls to the metadata service
	all    attachmentList
	number metadata.NoteNumber   // sequence number of the last call
	list   metadata.AccessNumber // the version of the access list that all is based on
}

// newAttachment creates an attachment for a client. It returns "" if the metadata service does not
// support attachment lists yet.
func (s *clientSet) newAttachment(ctx context.Context, c Client) (string, error) {
	c.Attachment = strings.ToLower(rand.Text()[:8])
	next, err := s.attachments.all.add(&c, s.connected())
	if err != nil {
		return "", block.Wrap(block.KindOf(err), err, "volume %s", s.info.Name)
	}
	err = s.storeAttachmentsLocked(ctx, next)
	if errors.Is(err, block.Version) {
		return "", nil
	}
	return c.Attachment, err
}

// recordWriter records that a client starts to write, and reports whether it had to wait.
func (s *clientSet) recordWriter(g *AdmittedClient) (waited bool, err error) {
	s.attachments.mu.Lock()
	defer s.attachments.mu.Unlock()
	s.mu.Lock()
	s.adoptAttachmentsLocked()
	out := g.revoked
	s.mu.Unlock()
	if out {
		return false, errDisconnected // it must not put itself back on the attachment list (U6)
	}
	if s.attachments.all.isWriter(g.String(), g.Attachment != "") {
		return false, nil
	}
	next := s.attachments.all.withWriter(&g.Client, s.alive(g.String()))
	if slices.Equal(next, s.attachments.all) {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(s.ctx, placeTimeout)
	defer cancel()
	if err = s.storeAttachmentsLocked(ctx, next); errors.Is(err, block.Version) {
		err = nil // the service does not support attachment lists, so all clients may reconnect
	}
	return true, err
}

// updateCaller records the credentials of a reconnecting client if they have changed, as when it
// moves from a Unix socket to TLS. Otherwise, revoking the old credentials would remove the client
// from the attachment list.
func (s *clientSet) updateCaller(ctx context.Context, g *AdmittedClient) error {
	i := slices.IndexFunc(s.attachments.all, func(a metadata.Attachment) bool { return a.Client == g.String() })
	if i < 0 || s.attachments.all[i].Caller == g.caller() {
		return nil
	}
	next := slices.Clone(s.attachments.all)
	next[i].Caller = g.caller()
	return s.storeAttachmentsLocked(ctx, next)
}

// listAware is the part of *metadata.Client that refuses an attachment list based on an outdated
// access list.
type listAware interface {
	NoteAttachedUnder(ctx context.Context, volume block.VolumeID, epoch block.VolumeEpoch, number metadata.NoteNumber,
		all []metadata.Attachment, list metadata.AccessNumber) error
}

var _ listAware = (*metadata.Client)(nil)

func (s *clientSet) storeAttachmentsLocked(ctx context.Context, next attachmentList) (err error) {
	s.attachments.number++
	if m, ok := s.cfg.Metadata.(listAware); ok {
		err = m.NoteAttachedUnder(ctx, s.info.ID, s.epoch, s.attachments.number, next, s.attachments.list)
	} else {
		err = s.cfg.Metadata.NoteAttached(ctx, s.info.ID, s.epoch, s.attachments.number, next)
	}
	if errors.Is(err, block.Stale) {
		return errListChanging // the next lease renewal brings the access list and its attachments
	}
	if err == nil {
		s.attachments.all = next
	}
	return err
}
