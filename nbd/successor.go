package nbd

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/internal/takeover"
)

// A client may name itself. It has one connection to an export at a time then: when it
// comes back, nothing of the former connection takes effect after the first request of
// the new one, whatever the network still brings (A6). A kernel that connects anew sends
// again what was not answered; a late copy of that must not overwrite what came since.
//
// A copy of a machine has its name, too. It has another attachment, and so does a machine that
// was started anew. The two differ in one thing: the kernel of a machine that lives answers on the
// former connection.

// clientKey is a client that has named itself, at one export.
type clientKey struct{ export, client string }

const (
	// silentAfter is for how long a machine has said nothing that counts as gone. Asked for a
	// sign each second (keepAlive), one that lives gives it.
	silentAfter = 3 * time.Second
	// signPause is between two looks.
	signPause = 50 * time.Millisecond
)

// succeed ends the former connection of c's client, if it has named itself. When it
// returns nil, whatever that one has sent either has its place before all that c will send, or
// is dropped. Error kind: Held: the former connection is alive, and c may not displace it.
func (s *Server) succeed(c *conn, e *Export) error {
	if e.Client == "" {
		return nil
	}
	key := clientKey{e.Name, e.Client}
	s.mu.Lock()
	c.attachment, c.party = e.Attachment, takeover.Party{Certificate: c.certified, Role: c.role, Writes: !e.ReadOnly}
	former := s.mu.clients[key]
	var gone *conn
	for ; former != nil && former != gone; former = s.mu.clients[key] {
		refusal := former.refusalLocked(c, e)
		if refusal == nil {
			break
		}
		s.mu.Unlock()
		if former.Lives() {
			return refusal
		}
		gone = former
		s.mu.Lock()
	}
	if former != nil && former != gone && !former.Silent() {
		c.displaced = former.displaced
		c.displaced.Displaced(time.Now())
	}
	s.mu.clients[key], c.key = c, key
	s.mu.Unlock()
	if former == nil || mutant.On(mutant.FormerStays) {
		return nil
	}
	if former.cut() {
		s.cfg.Log.Info("a client has connected anew", "export", e.Name, "name", e.Client, "client", c.client(), "before", former.client())
	}
	<-former.deaf
	return nil
}

// refusalLocked returns why next, a client of the same name, may not end c while c is alive (L15).
// It returns nil if it may.
func (c *conn) refusalLocked(next *conn, e *Export) error {
	if err := takeover.Check(c.party, next.party, e.Name, e.Client); err != nil {
		return err
	}
	switch now := time.Now(); {
	case c.attachment != next.attachment:
		return block.Errorf(block.Held, "%s has volume %s and is there: if this machine is a copy of it, give it an /etc/machine-id of its own, or attach with --client NAME", e.Client, e.Name)
	case c.attachment == "" && c.displaced.Contested(now): // an attachment exists on one machine only
		return c.displaced.Refuse(now, e.Name, e.Client, c.client())
	}
	return nil
}

// Lives implements Peer.
func (c *conn) Lives() bool {
	for began := time.Now(); ; time.Sleep(signPause) {
		waited := time.Since(began)
		quiet, known := c.quietFor()
		switch {
		case c.over.Load() || c.hungUp():
			return false
		case known && quiet+signPause < waited, !known && waited >= lookEvery:
			return true
		case known && waited >= silentAfter:
			return false
		}
	}
}

// Silent implements Peer.
func (c *conn) Silent() bool {
	quiet, known := c.quietFor()
	return known && quiet >= silentAfter || c.over.Load() || c.closed()
}

// Expel implements Peer. What the client has begun is finished, and nothing more of it is begun (see Request.Cut).
func (c *conn) Expel() { c.cut() }

// quietFor is for how long nothing has come from the client's machine; false if that is no other
// machine: the end of a Unix socket is seen at once.
func (c *conn) quietFor() (quiet time.Duration, known bool) {
	c.control(func(fd int) {
		if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			quiet, known = time.Duration(min(info.Last_ack_recv, info.Last_data_recv))*time.Millisecond, true
		}
	})
	return quiet, known
}

// partLocked forgets a connection that has ended.
func (s *Server) partLocked(c *conn) {
	if s.mu.clients[c.key] == c {
		delete(s.mu.clients, c.key)
	}
}
