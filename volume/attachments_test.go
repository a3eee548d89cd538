package volume

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
)

// attachmentStore is a fake metadata service that stores a volume's attachment list, unless err is
// set.
type attachmentStore struct {
	Metadata // nil: no other method is called
	all      []metadata.Attachment
	err      error
}

func (s *attachmentStore) NoteAttached(_ context.Context, _ block.VolumeID, _ block.VolumeEpoch, _ metadata.NoteNumber, all []metadata.Attachment) error {
	if s.err == nil {
		s.all = all
	}
	return s.err
}

// movingVolume is a volume that moves from one gateway to the next.
type movingVolume struct {
	*Volume
	t       *testing.T
	service *attachmentStore
}

func newServed(t *testing.T) *movingVolume {
	s := &movingVolume{t: t, service: &attachmentStore{}}
	s.next()
	return s
}

// next simulates the loss of the gateway. The next gateway opens the volume.
func (s *movingVolume) next() {
	s.Volume = scriptedVolume(s.t, clock.NewFake(time.Unix(1000, 0)), testIOTimeout)
	s.cfg.Metadata, s.clients.attachments.all = s.service, s.service.all
	s.ctx, s.cancel = context.WithCancel(s.t.Context())
}

// attach connects a machine for the first time.
func (s *movingVolume) attach(name string) *AdmittedClient {
	s.t.Helper()
	g, err := s.Meet(s.t.Context(), Client{Name: name, New: true})
	if err != nil {
		s.t.Fatal(err)
	}
	return g
}

func (s *movingVolume) write(g *AdmittedClient) {
	s.t.Helper()
	if err := g.beginWriting(newTestWaiter()); err != nil {
		s.t.Fatal(err)
	}
}

// reconnect reconnects clients of a former gateway. The result is nil for each one that is refused.
func (s *movingVolume) reconnect(former ...*AdmittedClient) (clients []*AdmittedClient) {
	s.t.Helper()
	for _, f := range former {
		g, err := s.Meet(s.t.Context(), f.Client)
		if err != nil && (!errors.Is(err, block.Stale) || !strings.Contains(err.Error(), "while "+f.Name+" was disconnected")) {
			s.t.Fatal(err)
		}
		clients = append(clients, g)
	}
	return clients
}

// TestA12OutdatedClientIsRefused has a machine wait for a gateway while others use its volume. It
// may resume unless a client that had not written before has written since.
func TestA12OutdatedClientIsRefused(t *testing.T) {
	t.Parallel()
	for what, others := range map[string]struct {
		do  func(s *movingVolume)
		may bool
	}{
		"no other client": {func(*movingVolume) {}, true},
		"one reads":       {func(s *movingVolume) { s.attach("web2") }, true},
		"a machine writes": {func(s *movingVolume) {
			s.write(s.attach("web2"))
		}, false},
		"an unnamed client writes": {func(s *movingVolume) {
			g, err := s.Meet(t.Context(), Client{})
			if err != nil {
				t.Fatal(err)
			}
			s.write(g)
		}, false},
		"an earlier client writes at the next gateway": {func(s *movingVolume) {
			web2 := s.attach("web2")
			s.next()
			s.write(s.reconnect(web2)[0])
		}, false},
		"the machine itself was rebooted": {func(s *movingVolume) { s.write(s.attach("web1")) }, false},
	} {
		t.Run(what, func(t *testing.T) {
			s := newServed(t)
			web1 := s.attach("web1")
			s.write(web1)
			s.next()
			others.do(s)
			s.next()
			if may := s.reconnect(web1)[0] != nil; may != others.may {
				t.Errorf("it may resume: %v", may)
			}
		})
	}
}

// TestA12SharingMachinesMayReconnect has two machines write concurrently, as with a cluster
// file system. Both may reconnect, even if the first one writes before the second is back.
func TestA12SharingMachinesMayReconnect(t *testing.T) {
	t.Parallel()
	s := newServed(t)
	web1, web2 := s.attach("web1"), s.attach("web2")
	s.write(web1)
	s.write(web2)
	s.next()
	s.write(s.reconnect(web2)[0])
	if s.reconnect(web1)[0] == nil {
		t.Error("the second one is refused")
	}
}

// TestA12FirstWriteWaitsForMetadata checks that a client's first write waits while the
// metadata service is unreachable, and is dropped if the client disconnects.
func TestA12FirstWriteWaitsForMetadata(t *testing.T) {
	t.Parallel()
	s := newServed(t)
	web1 := s.attach("web1")
	s.service.err = block.Errorf(block.Unavailable, "no leader")
	w := newTestWaiter()
	w.gone.Store(true)
	if err := web1.beginWriting(w); !errors.Is(err, block.Closed) || web1.writes.Load() {
		t.Errorf("%v, writes: %v", err, web1.writes.Load())
	}
	s.service.err = block.Errorf(block.Version, "the cluster version is too old")
	if g := s.attach("web2"); g.Attachment != "" {
		t.Errorf("it reconnects as %v, which is not recorded", g)
	}
	s.write(web1)
}

// fakePeer is a fake Peer.
type fakePeer struct{ gone bool }

func (m *fakePeer) Lives() bool  { return !m.gone }
func (m *fakePeer) Silent() bool { return m.gone }
func (m *fakePeer) Expel()       { m.gone = true }

// TestA12UnreachableMachineCountsAsDisconnected checks that an unreachable machine counts as
// disconnected when another client starts to write, although its connection is still open.
func TestA12UnreachableMachineCountsAsDisconnected(t *testing.T) {
	t.Parallel()
	for _, gone := range []bool{false, true} {
		s := newServed(t)
		web1 := s.attach("web1")
		web1.Watch(&fakePeer{gone})
		s.write(s.attach("web2"))
		if may := s.reconnect(web1)[0] != nil; may == gone {
			t.Errorf("it was cut off: %v, and may reconnect: %v", gone, may)
		}
	}
}

// TestA7DownMachineReleasesItsName checks that a lease report lists a client without its
// attachment once its machine has stopped responding.
func TestA7DownMachineReleasesItsName(t *testing.T) {
	t.Parallel()
	s := newServed(t)
	web1 := s.attach("web1")
	machine := &fakePeer{}
	web1.Watch(machine)
	if got := s.clients.reportedNames(); len(got) != 1 || got[0] != "web1/"+web1.Attachment {
		t.Errorf("it serves %q", got)
	}
	machine.gone = true
	if got := s.clients.reportedNames(); len(got) != 1 || got[0] != "web1" {
		t.Errorf("it serves %q, which is down", got)
	}
}
