package nbd_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log/slog"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/certs/certstest"
	"github.com/sextantdisk/sextant/nbd"
	"github.com/sextantdisk/sextant/nbd/nbdtest"
)

const errTLSReqd = 1<<31 + 5

// serveTLS starts a server with TLS, and returns it with a TLS configuration for its clients.
func serveTLS(t *testing.T, change func(*nbd.Config)) (*nbdtest.Running, *tls.Config) {
	t.Helper()
	ca := certstest.NewCA(t, "ca")
	f, _ := ca.Gateway()
	caller, _ := ca.ClientConfig()
	s, _ := serve(t, func(c *nbd.Config, _ *nbdtest.Backend) {
		c.TLS = f.TLS()
		if change != nil {
			change(c)
		}
	})
	return s, caller
}

// secure sends STARTTLS, and switches the client to TLS.
func (c *client) secure(cfg *tls.Config) {
	c.t.Helper()
	c.option(startTLS, nil)
	c.wantReply(startTLS, ack)
	c.Conn = tls.Client(c.Conn, cfg)
}

func TestC1NothingIsRevealedWithoutTLS(t *testing.T) {
	t.Parallel()
	log := &logBuffer{}
	s, cfg := serveTLS(t, func(c *nbd.Config) { c.RequireTLS, c.Log = true, slog.New(slog.NewTextHandler(log, nil)) })
	c := hello(t, s)
	for _, opt := range []uint32{list, info, goOpt, structured, setMeta, 99} {
		for _, data := range [][]byte{nil, goData("disk"), make([]byte, 70_000)} {
			c.option(opt, data)
			if why := c.wantReply(opt, errTLSReqd); !bytes.Contains(why, []byte("nbds://")) {
				t.Errorf("option %d: the client's error is %q", opt, why)
			}
		}
	}
	log.update(func(b *strings.Builder) {
		if message := b.String(); strings.Count(message, "does not use TLS") != 1 {
			t.Errorf("want one client in the log:\n%s", message)
		}
	})
	c.secure(cfg)
	c.option(goOpt, goData("disk"))
	c.wantReply(goOpt, infoReply)
	c.wantReply(goOpt, ack)
	c.alive()

	c = hello(t, s)
	c.option(abort, nil)
	c.wantReply(abort, ack)
	c = hello(t, s)
	c.option(exportName, []byte("disk"))
	c.wantEnd()

	c = dialOn(t, "unix", s.Socket)
	c.put(u32(3))
	c.option(goOpt, goData("disk"))
	c.wantReply(goOpt, infoReply)
}

// TestC3RevokedClientIsDisconnected checks that a connected client is disconnected when its
// certificate is revoked.
func TestC3RevokedClientIsDisconnected(t *testing.T) {
	t.Parallel()
	ca := certstest.NewCA(t, "ca")
	f, dir := ca.Gateway()
	s, _ := serve(t, func(c *nbd.Config, _ *nbdtest.Backend) { c.TLS = f.TLS() })
	connect := func() (*client, *x509.Certificate) {
		cfg, cert := ca.ClientConfig()
		return session(t, s, "disk", func(c *client) { c.secure(cfg) }), cert
	}
	plain := session(t, s, "disk")
	good, _ := connect()
	bad, cert := connect()
	s.Server.Review(f.Revoked)
	bad.alive()
	ca.Revoke(dir, cert)
	if _, err := f.Look(); err != nil {
		t.Fatal(err)
	}
	s.Server.Review(f.Revoked)
	bad.wantEnd()
	good.alive()
	plain.alive()
}

func TestC2NegotiationBeforeTLSIsDiscarded(t *testing.T) {
	t.Parallel()
	s, cfg := serveTLS(t, nil)
	// A man in the middle injects an option after STARTTLS.
	c := hello(t, s)
	c.put([]byte("IHAVEOPT"), u32(startTLS), u32(0), []byte("IHAVEOPT"), u32(structured), u32(0))
	c.wantEnd()

	c = hello(t, s)
	withStatus("disk")(c)
	c.secure(cfg)
	c.option(setMeta, metaData("disk", "base:allocation")) // needs structured replies
	c.wantReply(setMeta, errInvalid)
	c.option(startTLS, nil)
	c.wantReply(startTLS, errInvalid)
	c.option(goOpt, goData("disk"))
	c.wantReply(goOpt, infoReply)
	c.wantReply(goOpt, ack)
	c.do(0, blockStatus, 0, 4096, nil, nbd.EINVAL)
	c.read(0, 4096) // gets a simple reply
}

// TestC9NamesAreNotTaken checks that while a client with a certificate is connected, no other
// client can take its name, with or without a certificate.
func TestC9NamesAreNotTaken(t *testing.T) {
	t.Parallel()
	ca := certstest.NewCA(t, "ca")
	f, _ := ca.Gateway()
	s, _ := serve(t, func(c *nbd.Config, _ *nbdtest.Backend) { c.TLS = f.TLS() })
	as := func(name string) func(*client) {
		cfg, _ := ca.ClientConfig(func(c *x509.Certificate) { c.Subject.CommonName = name })
		return func(c *client) { c.secure(cfg) }
	}
	plain := session(t, s, "disk/me")
	web1 := session(t, s, "disk/me", as("web1"))
	plain.wantEnd()
	for caller, secure := range map[string]func(*client){"another certificate": as("web2"), "none": func(*client) {}} {
		c := hello(t, s)
		secure(c)
		c.option(goOpt, goData("disk/me"))
		if message := string(c.wantReply(goOpt, errPolicy)); !strings.Contains(message, "a client with another certificate is using volume disk under the client name me") {
			t.Errorf("with %s the error is %q", caller, message)
		}
	}
	web1.alive()
	renewed := session(t, s, "disk/me", as("web1"))
	web1.wantEnd()
	renewed.Close()
	session(t, s, "disk/me", as("web2")).alive()
}

// TestD12IdleTLSConnectionDelaysNoWrite checks that over TLS, a client's second connection does not
// wait for its first, idle one.
func TestD12IdleTLSConnectionDelaysNoWrite(t *testing.T) {
	t.Parallel()
	s, cfg := serveTLS(t, nil)
	secured := func(c *client) { c.secure(cfg) }
	first := session(t, s, "disk", secured)
	first.do(0, write, 0, 100_000, pattern(1, 100_000), nbd.OK)
	second := session(t, s, "disk", secured)
	second.SetDeadline(time.Now().Add(testWait / 2))
	second.do(0, write, 0, 100_000, pattern(2, 100_000), nbd.OK)
	if !bytes.Equal(first.read(0, 100_000), pattern(2, 100_000)) {
		t.Error("the second write is not visible")
	}
}

// TestN40CleanTLSShutdown checks that the last replies are followed by a clean TLS shutdown, both
// when the client disconnects and when the server shuts down.
func TestN40CleanTLSShutdown(t *testing.T) {
	t.Parallel()
	held := make(chan *nbd.Request, 1)
	var wait guarded[bool]
	s, cfg := serveTLS(t, func(c *nbd.Config) {
		c.Backend.(*nbdtest.Backend).Hook = func(r *nbd.Request) bool {
			if wait.get() {
				held <- r
			}
			return wait.get()
		}
	})
	secured := func(c *client) { c.secure(cfg) }
	wantGoodbye := func(c *client) {
		t.Helper()
		if _, err := c.Read(make([]byte, 1)); err != io.EOF { // without close_notify it would be ErrUnexpectedEOF
			t.Errorf("the connection ends with %v", err)
		}
	}
	c := session(t, s, "disk", secured)
	c.request(0, write, 1, 0, 4096, pattern(1, 4096))
	c.request(0, disc, 2, 0, 0, nil)
	c.wantSimple(1, nbd.OK)
	wantGoodbye(c)

	wait.set(true)
	c = session(t, s, "disk", secured)
	c.request(0, write, 3, 0, 4096, pattern(3, 4096))
	r := <-held
	done := make(chan error, 1)
	go func() { done <- s.Server.Shutdown(t.Context()) }()
	until(t, "nothing is read any more", s.Server.ReadsNoMoreForTesting)
	r.Complete(nil)
	c.wantSimple(3, nbd.OK)
	wantGoodbye(c)
	c.Close()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// TestC10StalledHandshakesBlockNoOtherClient checks that clients that start TLS and then stall take
// no handshake slot from others, and are disconnected at the timeout.
func TestC10StalledHandshakesBlockNoOtherClient(t *testing.T) {
	t.Parallel()
	stall := func(t *testing.T, s *nbdtest.Running) *client {
		c := hello(t, s)
		c.option(startTLS, nil)
		c.wantReply(startTLS, ack)
		return c
	}
	s, cfg := serveTLS(t, func(c *nbd.Config) { c.Handshakes = 4*runtime.GOMAXPROCS(0) + 1 })
	for range 4 * runtime.GOMAXPROCS(0) {
		stall(t, s)
	}
	session(t, s, "disk", func(c *client) { c.secure(cfg) }).alive()

	synctest.Test(t, func(t *testing.T) {
		s, _ := serveVirtual(t, func(c *nbd.Config, _ *nbdtest.Backend) { c.TLS, c.HandshakeTimeout = &tls.Config{}, shortHandshake })
		began := time.Now()
		stall(t, s).wantEnd()
		if took := time.Since(began); took != shortHandshake {
			t.Errorf("the connection ended after %v, want %v", took, shortHandshake)
		}
	})
}

// logBuffer collects a server's log output.
type logBuffer struct{ guarded[strings.Builder] }

func (s *logBuffer) Write(p []byte) (n int, err error) {
	s.update(func(b *strings.Builder) { n, err = b.Write(p) })
	return n, err
}

// TestRefusalsAreExplained checks that the gateway's log explains why a client was refused.
func TestRefusalsAreExplained(t *testing.T) {
	t.Parallel()
	ca, foreign := certstest.NewCA(t, "ours"), certstest.NewCA(t, "theirs")
	dir := t.TempDir()
	ca.Server(dir)
	f, err := certs.Open(dir, true)
	if err != nil {
		t.Fatal(err)
	}
	with := func(write func(dir string)) *tls.Config {
		dir := t.TempDir()
		write(dir)
		pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "client-cert.pem"), filepath.Join(dir, "client-key.pem"))
		if err != nil {
			t.Fatal(err)
		}
		return &tls.Config{InsecureSkipVerify: true, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }}
	}
	short := with(func(dir string) { foreign.Intermediate("between").Client(dir) })
	pair, _ := short.GetClientCertificate(nil)
	pair.Certificate = pair.Certificate[:1]
	for want, cfg := range map[string]*tls.Config{
		"it presented no certificate from a CA in this machine's ca-cert.pem": {InsecureSkipVerify: true},
		`from a CA (\"between\") that is not in this machine's ca-cert.pem: ` +
			`both sides need files from the same CA; if that CA is an intermediate, append its certificate`: short,
		`from a CA (\"theirs\") that is not in`: with(func(dir string) { foreign.Client(dir) }),
		", and the date here is":                with(func(dir string) { ca.Client(dir, certstest.Expired) }),
		"it does not accept this gateway (tls":  {ServerName: "elsewhere", RootCAs: x509.NewCertPool()},
		"is not TLS":                            nil,
	} {
		log := &logBuffer{}
		s, _ := serve(t, func(c *nbd.Config, _ *nbdtest.Backend) {
			c.TLS, c.Log = f.TLS(), slog.New(slog.NewTextHandler(log, nil))
		})
		c := hello(t, s)
		c.option(startTLS, nil)
		c.wantReply(startTLS, ack)
		if cfg == nil {
			c.put([]byte("hello, is anybody there?"))
		} else {
			c.Conn = tls.Client(c.Conn, cfg)
		}
		c.wantEnd()
		until(t, "the log says "+want, func() bool {
			message := ""
			log.update(func(b *strings.Builder) { message = b.String() })
			return strings.Contains(message, want)
		})
	}
}

// TestConcurrentRepliesOverTLS checks that replies of all sizes, from many goroutines, arrive
// intact.
func TestConcurrentRepliesOverTLS(t *testing.T) {
	t.Parallel()
	s, cfg := serveTLS(t, nil)
	var wg sync.WaitGroup
	for i := range byte(4) {
		c := session(t, s, "huge", func(c *client) { c.secure(cfg) })
		wg.Go(func() {
			for k, n := range []int{1, 4096, 5 << 20, 100_000, 16 << 10, 64 << 10, 64<<10 - 16} {
				off := uint64(i)<<30 + uint64(k)<<24
				want := pattern(i+byte(k), n)
				c.do(0, write, off, uint32(n), want, nbd.OK)
				if !bytes.Equal(c.read(off, uint32(n)), want) {
					t.Errorf("%d bytes at %d come back different", n, off)
				}
			}
		})
	}
	wg.Wait()
}
