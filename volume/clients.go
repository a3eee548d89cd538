package volume

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/internal/trust"
	"github.com/sextantdisk/sextant/metadata"
)

// A volume tells with each renewal of its lease which clients it serves, as they have named
// themselves. When a client cannot reach its gateway any more, though that lives, it goes to
// another one: the volume may follow it if it was the only one (A7).

// Client is who uses a volume over one connection.
type Client struct {
	Name string // how it calls itself, or empty
	// Attachment stands for what a client of that name has in memory: it comes back with it (A12).
	// Empty: it does not. New: it is to get one.
	Attachment string
	New        bool
	// Certificate is whom the client's certificate names, or empty. Local: it uses a Unix socket.
	Certificate string
	Local       bool
	Role        trust.Role    // in that certificate, if the cluster's CA issued it
	Address     string        // for people
	Patience    time.Duration // how long its requests may wait, if that is longer than Config.Hold (B5)
}

// String is how a gateway calls the client when it asks for a volume, or has one.
func (c *Client) String() string {
	if c.Attachment == "" {
		return c.Name
	}
	return c.Name + "/" + c.Attachment
}

// Peer is the machine of a client.
type Peer interface {
	Lives() bool  // waits, for seconds at most, until that is known
	Silent() bool // it has said nothing for so long that it counts as gone
	Expel()       // ends its connection, and does not wait for that
}

// Guest is a client that a volume serves.
type Guest struct {
	Client
	Right  metadata.Right // what it may do
	out    bool           // it may do less since; guarded by the lock of guests
	v      *Volume
	writes bool // it has begun to; its handle's own
	peer   atomic.Pointer[Peer]
}

// guests are the clients that a volume serves, and who may come back to it (roll.go).
type guests struct {
	*tenure
	unattended atomic.Bool   // it is open for no client
	wanted     chan struct{} // has a token when somebody waits for the volume elsewhere
	roll       rolled
	failed     *stranded // the volume's failed writes that can still commit

	mu struct {
		sync.Mutex
		here    map[*Guest]struct{}
		waiting []string // see Others
		access  listed
	}
}

// Meet lets a client use the volume. Leave must follow. Error kinds: NotFound: it is not on the volume's list;
// Stale: the client has been away, and others have written meanwhile (A12); Fenced: another gateway has the volume;
// NoSpace; Unavailable; those of a volume that has ended.
func (v *Volume) Meet(ctx context.Context, c Client) (*Guest, error) {
	g := &Guest{Client: c, v: v}
	err := v.admit(ctx, g)
	for began := v.now(); errors.Is(err, errListChanging) && v.now()-began < placeTimeout && ctx.Err() == nil; {
		v.rest(admitRetry)
		if err = v.ended(); err == nil {
			err = v.admit(ctx, g)
		}
	}
	if err != nil {
		if errors.Is(err, block.Fenced) { // and the next renewal of the lease would find that, too
			v.end(block.Wrap(block.Fenced, err, "volume %s", v.info.Name))
		}
		return nil, err
	}
	return g, nil
}

func (s *guests) admit(ctx context.Context, g *Guest) error {
	s.roll.mu.Lock()
	defer s.roll.mu.Unlock()
	s.mu.Lock()
	s.adoptRollLocked()
	err := s.rightLocked(g)
	s.mu.Unlock()
	switch {
	case err != nil:
		return err
	case g.New:
		id, err := s.newAttachment(ctx, g.Client)
		if err != nil {
			return err
		}
		g.Attachment, g.New = id, false
	case g.Attachment != "" && !s.roll.all.mayReturn(g.String()) && !mutant.On(mutant.OutdatedReturns):
		return block.Errorf(block.Stale, "others have written to volume %[1]s while %[2]s was away, so what %[2]s has in memory is out of date: unmount it there, and attach it anew", s.info.Name, g.Name)
	case g.Attachment != "":
		if err := s.updateCaller(ctx, g); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.rightLocked(g); err != nil { // the list has changed since
		return err
	}
	patience := int64(g.Patience)
	if len(s.mu.here) == 0 {
		s.mu.here = make(map[*Guest]struct{})
	} else {
		patience = max(patience, s.holding.patience.Load())
	}
	s.holding.patience.Store(patience)
	s.mu.here[g] = struct{}{}
	s.mu.waiting = slices.DeleteFunc(slices.Clone(s.mu.waiting), func(name string) bool { return name == g.Name })
	s.unattended.Store(false)
	return nil
}

// Leave is called when the client has gone.
func (g *Guest) Leave() {
	g.v.guests.mu.Lock()
	defer g.v.guests.mu.Unlock()
	delete(g.v.guests.mu.here, g)
}

// Watch is given the client's machine.
func (g *Guest) Watch(p Peer) {
	g.v.guests.mu.Lock()
	defer g.v.guests.mu.Unlock()
	g.peer.Store(&p)
	g.cutLocked()
}

// NewHandle makes the handle of the client.
func (g *Guest) NewHandle() *Handle { return &Handle{v: g.v, guest: g} }

// here are the clients that are served now.
func (s *guests) here() (all []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for g := range s.mu.here {
		all = append(all, g.String())
	}
	return all
}

// deserted reports whether the volume is open for no client, or the last one has gone.
func (s *guests) deserted() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unattended.Load() || s.mu.here != nil && len(s.mu.here) == 0
}

// alive are those of them whose machines are there for sure, but for one client. A connection may be open
// minutes after its machine was cut off.
func (s *guests) alive(but string) (all []string) {
	s.mu.Lock()
	served := slices.Collect(maps.Keys(s.mu.here))
	s.mu.Unlock()
	var asked sync.WaitGroup
	lives := make([]bool, len(served))
	for i, g := range served {
		if g.Attachment == "" || g.String() == but {
			continue
		}
		asked.Go(func() {
			p := g.peer.Load()
			lives[i] = p == nil || (*p).Lives()
		})
	}
	asked.Wait()
	for i, g := range served {
		if lives[i] {
			all = append(all, g.String())
		}
	}
	return all
}

// clients are those that a lease report names. Whoever has the name of one that is silent may have the
// volume: its machine was started anew.
func (s *guests) clients() (all []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for g := range s.mu.here {
		name := g.String()
		if p := g.peer.Load(); p != nil && g.Attachment != "" && (*p).Silent() {
			name = g.Name
		}
		all = append(all, name)
	}
	slices.Sort(all)
	if all = slices.Compact(all); len(all) > metadata.MaxClients {
		return []string{""}
	}
	return all
}

// Others are the clients that have named themselves, but for one: also those of a former gateway that may
// wait for this one.
func (s *guests) Others(client string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.Clone(s.mu.waiting)
	for g := range s.mu.here {
		all = append(all, g.Name)
	}
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(c string) bool { return c == "" || c == client })
}

// begin is called before the first change of the client: whoever is away now cannot come back after it
// (A12). It waits for the metadata service, if that has to be told.
func (g *Guest) begin(w Waiter) error {
	v, began := g.v, g.v.now()
	for {
		waited, err := v.tellWriter(g)
		if err == nil && waited && hungUp(w) {
			err = errHungUp
		}
		g.writes = err == nil
		if !errors.Is(err, block.Unavailable) || v.heldOut(began) {
			return err
		}
		if hungUp(w) {
			return errHungUp
		}
		v.rest(placeRetry)
		if err := v.ended(); err != nil {
			return err
		}
	}
}
