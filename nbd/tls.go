package nbd

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/internal/secret"
	"github.com/sextantdisk/sextant/internal/trust"
)

// tlsDemand is what a client without TLS is told.
const tlsDemand = "this gateway requires TLS: use nbds://, or nbd-client with -certfile, -keyfile and -cacertfile"

// lacksTLS reports whether the client has yet to ask for TLS. Who may use a Unix socket is
// decided by its file mode (C1).
func (h *handshake) lacksTLS() bool {
	return h.srv.cfg.RequireTLS && !mutant.On(mutant.PlainLetIn) && h.conn.link == h.conn.nc && !h.conn.local()
}

// demandTLS refuses an option, whatever it is and however long. EXPORT_NAME has no error reply.
func (h *handshake) demandTLS(opt option, length uint32) error {
	if !h.demanded && h.srv.doubts.May() {
		h.srv.cfg.Log.Warn("client refused: it does not use TLS", "client", h.conn.client())
	}
	h.demanded = true
	if opt == optExportName {
		return block.Errorf(block.Invalid, "export name without TLS")
	}
	if err := h.conn.in.skip(int64(length)); err != nil {
		return err
	}
	h.refuse(opt, repErrTLSReqd, tlsDemand)
	return h.flush()
}

// startTLS is NBD_OPT_STARTTLS. Whatever was said before may come from somebody in between: it
// is forgotten, and nothing of it may wait to be read (C2).
func (h *handshake) startTLS(data []byte) error {
	switch {
	case len(data) != 0:
		h.refuse(optStartTLS, repErrInvalid, "this option takes no data")
		return nil
	case h.conn.link != h.conn.nc:
		h.refuse(optStartTLS, repErrInvalid, "this connection has TLS")
		return nil
	case h.srv.cfg.TLS == nil:
		h.refuse(optStartTLS, repErrPolicy, "this server has no TLS")
		return nil
	case h.conn.in.buffered() != 0:
		return block.Errorf(block.Invalid, "%d bytes came before the answer to STARTTLS", h.conn.in.buffered())
	}
	h.reply(optStartTLS, repAck, nil)
	if err := h.flush(); err != nil {
		return err
	}
	h.deadline = time.Now().Add(h.srv.cfg.HandshakeTimeout)
	h.conn.setDeadline(h.deadline)
	s, err := secret.Server(h.conn.nc, &h.conn.inlet, h.srv.cfg.TLS, h.srv.turns)
	if err != nil {
		if h.srv.doubts.May() {
			h.srv.cfg.Log.Warn("client refused: there is no TLS with it", "client", h.conn.client(), "why", explain(err))
		}
		h.conn.linger() // or the client would not get to read why
		return err
	}
	h.conn.link, h.conn.in.src = s, s
	h.conn.identify(s.ConnectionState().PeerCertificates)
	if !mutant.On(mutant.PlainRemembered) {
		h.structured, h.context = false, selection{}
	}
	return nil
}

// Review cuts the clients behind TLS whom refuse gives a reason for: a connection may last longer than
// the trust in its client (C3).
func (s *Server) Review(refuse func(tls.ConnectionState) error) {
	var serving []*conn
	s.mu.Lock()
	for c := range s.mu.conns {
		if c.phase == phaseServing { // its link does not change any more
			serving = append(serving, c)
		}
	}
	s.mu.Unlock()
	for _, c := range serving {
		if behind, ok := c.link.(*secret.Conn); ok {
			if err := refuse(behind.ConnectionState()); err != nil {
				c.sever(err)
			}
		}
	}
}

// lookThere is what a client may dislike.
const lookThere = "look at ca-cert.pem there, and at the name by which it calls this gateway"

// explain says in words for the operator why there is no TLS with a client.
func explain(err error) string {
	var (
		noTLS tls.RecordHeaderError
		said  *net.OpError
	)
	if why := trust.Disliked(err, time.Now()); why != "" {
		return "it " + why
	}
	switch {
	case errors.As(err, &noTLS):
		return "what it sent is not TLS"
	case errors.As(err, &said) && said.Op == "remote error":
		return "it does not accept this gateway (" + said.Err.Error() + "): " + lookThere
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		return "it went away; if it does not accept this gateway, " + lookThere
	}
	return err.Error()
}
