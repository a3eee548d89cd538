package gateway

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"flag"
	"io"
	"log/slog"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/certs/certstest"
	"github.com/sextantdisk/sextant/internal/gateway/gatewaytest"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
)

// accessLists are the columns of accessTable. "*" means no access list, and "all" a list that was
// removed again.
var accessLists = []string{"*", "all", "web1", "web1:ro", "client/web1", "client/web1:ro", "local", "local web1:ro",
	"viewer/web1:ro segment/web1 admin/web1", "web2 client/web3"}

// accessTable gives each principal's rights under each access list once it has connected: write
// (w), read (r) or none (-). It is transcribed from the manual, not computed.
var accessTable = []struct {
	transport   string // tcp, tls or unix
	certificate string // ROLE/ID, or CN=NAME for another CA
	name        string // the name that the client claims
	rights      string
}{
	{"tcp", "", "", "ww--------"},
	{"tcp", "", "web1", "wwwr---r--"},
	{"tcp", "", "web3", "ww--------"},
	{"tcp", "", "local", "ww--------"},
	{"tls", "", "", "ww--------"},
	{"tls", "", "web1", "wwwr---r--"},
	{"unix", "", "", "ww----ww--"},
	{"unix", "", "web1", "wwwr--wr--"},
	{"unix", "", "web3", "ww----ww--"},
	{"tls", "client/web1", "", "wwwrwr-r--"},
	{"tls", "client/web1", "web2", "wwwrwr-r--"},
	{"tls", "client/web2", "web1", "ww-------w"},
	{"tls", "client/local", "", "ww--------"},
	{"tls", "CN=web1", "", "wwwr---r--"},
	{"tls", "CN=client/web1", "", "ww--------"},
	{"tls", "CN=viewer/web1", "", "ww--------"},
	{"tls", "CN=local", "", "ww--------"},
	{"tls", "viewer/web1", "", "--------r-"},
	{"tls", "viewer/bob", "web1", "----------"},
	{"tls", "segment/web1", "", "--------w-"},
	{"tls", "metadata/web1", "", "----------"},
	{"tls", "admin/web1", "", "ww------w-"},
	{"tls", "gateway/web1", "", "ww--------"},
}

// accessModes lists which clients can connect in each TLS mode, and whether status warns (L16).
var accessModes = []struct {
	flags                              string
	plain, anonymous, certified, warns bool
}{
	{"", true, false, false, false},
	{"--certs DIR --tls off", true, false, false, false},
	{"--certs DIR", true, true, true, true},
	{"--certs DIR --tls on", true, true, true, false},
	{"--certs DIR --tls require", false, false, true, false},
	{"--tls-certificates DIR", false, false, true, false},
	{"--tls-certificates DIR --tls-anonymous", false, true, true, false},
}

// TestL15AccessTable tries every principal, list form and TLS mode on a real gateway.
func TestL15AccessTable(t *testing.T) {
	t.Parallel()
	m := gatewaytest.StartMetadata(t)
	for i, list := range accessLists {
		gatewaytest.CreateVolume(t, m, string(rune('a'+i)), list)
	}
	ca, other := certstest.NewCA(t, "ca"), certstest.NewCA(t, "other")
	_, dir := ca.Gateway()
	for _, mode := range accessModes {
		t.Run(strings.TrimSpace("nbd "+mode.flags), func(t *testing.T) {
			g := gatewayWith(t, m, strings.ReplaceAll(mode.flags, "DIR", dir))
			for _, row := range accessTable {
				want := row.rights
				connects := map[string]bool{"unix": true, "tcp": mode.plain, "tls": mode.anonymous}[row.transport]
				if row.certificate != "" {
					connects = mode.certified
				}
				if !connects {
					want = strings.Repeat("-", len(want))
				}
				cfg := clientConfig(t, ca, row.transport, row.certificate)
				for _, option := range []uint32{optionInfo, optionGo} {
					got := ""
					for i := range accessLists {
						c := dialGateway(t, g, row.transport, cfg)
						got += c.ask(option, strings.TrimSuffix(string(rune('a'+i))+"/"+row.name, "/"))
						c.close()
					}
					if got != want {
						t.Errorf("%s %q as %q, option %d: got %s, want %s", row.transport, row.certificate, row.name, option, got, want)
					}
				}
			}
			stranger := dialGateway(t, g, "tls", clientConfig(t, other, "tls", "client/web1"))
			if got := stranger.ask(optionGo, "a"); got != "-" {
				t.Errorf("a certificate of an unknown CA: got %s", got)
			}
		})
	}
}

func TestL16StatusWarnsUntilTheOperatorChooses(t *testing.T) {
	t.Parallel()
	m := gatewaytest.StartMetadata(t)
	_, dir := certstest.NewCA(t, "ca").Gateway()
	for _, mode := range accessModes {
		t.Run(strings.TrimSpace("nbd "+mode.flags), func(t *testing.T) {
			g := gatewayWith(t, m, strings.ReplaceAll(mode.flags, "DIR", dir))
			if text := gatewayWarnings(t, m, g); strings.Contains(text, "without TLS") != mode.warns {
				t.Errorf("status warns: %q", text)
			}
		})
	}
	if (ClientTLS{implicit: true}).openByDefault(gatewayWith(t, m, "").listeners[1:]) {
		t.Error("a gateway with only a Unix socket counts as open")
	}
}

func TestL16StatusNamesPlainAndExpiringClients(t *testing.T) {
	t.Parallel()
	m, ca := gatewaytest.StartMetadata(t), certstest.NewCA(t, "ca")
	_, dir := ca.Gateway()
	gatewaytest.CreateVolume(t, m, "v", "*")
	g := gatewayWith(t, m, "--certs "+dir)
	soon := func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(36*time.Hour)
	}
	for export, c := range map[string]*rawClient{
		"v/vm1": dialGateway(t, g, "tcp", nil),
		"v/vm2": dialGateway(t, g, "unix", nil),
		"v/vm3": dialGateway(t, g, "tls", clientConfig(t, ca, "tls", "client/web1")),
		"v/vm4": dialGateway(t, g, "tls", clientConfig(t, ca, "tls", "client/web2", soon)),
	} {
		if c.ask(optionGo, export) != "w" {
			t.Fatalf("%s was refused", export)
		}
	}
	waitUntil(t, func() bool { return len(g.server.Connected()) == 4 })
	text := gatewayWarnings(t, m, g)
	for _, want := range []string{"connected that way: vm1 at 127.0.0.1\n", "its clients (web2) expires within 2 days"} {
		if !strings.Contains(text, want) {
			t.Errorf("status warns %q, want %q", text, want)
		}
	}
}

func waitUntil(t *testing.T, done func() bool) {
	t.Helper()
	for deadline := time.After(time.Minute); !done(); {
		select {
		case <-deadline:
			t.Fatal("timed out")
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// gatewayWarnings sends a report for g and returns the resulting status warnings. It fails the test
// if status reports a problem for g.
func gatewayWarnings(t *testing.T, m *metadata.Client, g *Gateway) (text string) {
	t.Helper()
	g.reporter.stop() // so that no earlier report arrives later
	report := metadata.GatewayReport{Gateway: g.reporter.id, Address: g.Addr()}
	for _, notices := range g.reporter.notices {
		report.Notices = append(report.Notices, notices()...)
	}
	report.Gateway += "-again"
	testutil.Must(t, m.ReportGateway(t.Context(), report))
	st, err := m.Status(t.Context())
	testutil.Must(t, err)
	subject := "gateway " + string(report.Gateway)
	if slices.ContainsFunc(st.Problems, func(p metadata.Problem) bool { return p.Subject == subject }) {
		t.Errorf("status --check would fail: %+v", st.Problems)
	}
	for _, w := range st.Warnings {
		if w.Subject == subject {
			text += w.What + "\n"
		}
	}
	return text
}

// gatewayWith starts a gateway on TCP and a Unix socket with the given TLS flags.
func gatewayWith(t *testing.T, m *metadata.Client, flags string) *Gateway {
	t.Helper()
	g, err := Start(t.Context(), testConfig(t, m, flags))
	testutil.Must(t, err)
	t.Cleanup(g.Close)
	return g
}

func testConfig(t *testing.T, m *metadata.Client, flags string) Config {
	t.Helper()
	var options TLSOptions
	set := flag.NewFlagSet("nbd", flag.ContinueOnError)
	set.StringVar(&options.Mode, "tls", "", "")
	set.StringVar(&options.Dir, "tls-certificates", "", "")
	set.StringVar(&options.ClusterDir, "certs", "", "")
	set.BoolVar(&options.Anonymous, "tls-anonymous", false, "")
	testutil.Must(t, set.Parse(strings.Fields(flags)))
	clientTLS, err := options.Load()
	testutil.Must(t, err)
	dir := testutil.SocketDir(t)
	return Config{Metadata: m, Logger: slog.New(slog.DiscardHandler), Listen: "127.0.0.1:0", Socket: filepath.Join(dir, "s"), Takeover: true, TLS: clientTLS}
}

// clientConfig returns the TLS configuration for a row of accessTable, or nil.
func clientConfig(t *testing.T, ca *certstest.CA, transport, certificate string, changes ...certstest.Change) *tls.Config {
	t.Helper()
	switch {
	case transport != "tls":
		return nil
	case certificate == "":
		return &tls.Config{InsecureSkipVerify: true}
	}
	cfg, _ := ca.ClientConfig(append(changes, func(c *x509.Certificate) {
		common, foreign := strings.CutPrefix(certificate, "CN=")
		if c.Subject, c.URIs = (pkix.Name{CommonName: common}), nil; !foreign {
			name, err := certs.ParseName(certificate)
			testutil.Must(t, err)
			c.Subject.CommonName, c.URIs = name.ID, []*url.URL{name.URI()}
		}
	})...)
	return cfg
}

// NBD protocol constants.
const (
	optionStartTLS, optionInfo, optionGo = 5, 6, 7
	replyAck, replyInfo                  = 1, 3
	exportReadOnly                       = 1 << 1
)

// rawClient speaks the NBD handshake.
type rawClient struct {
	t       *testing.T
	conn    net.Conn
	refused bool // the server rejected STARTTLS
}

func dialGateway(t *testing.T, g *Gateway, transport string, cfg *tls.Config) *rawClient {
	t.Helper()
	at := g.listeners[0].Addr()
	if transport == "unix" {
		at = g.listeners[1].Addr()
	}
	conn, err := net.Dial(at.Network(), at.String())
	testutil.Must(t, err)
	t.Cleanup(func() { conn.Close() })
	testutil.Must(t, conn.SetDeadline(time.Now().Add(2*time.Minute)))
	_, err = io.ReadFull(conn, make([]byte, 18))
	testutil.Must(t, err)
	_, err = conn.Write([]byte{0, 0, 0, 3})
	testutil.Must(t, err)
	c := &rawClient{t: t, conn: conn}
	if cfg != nil {
		c.send(optionStartTLS, nil)
		kind, _ := c.reply()
		c.conn, c.refused = tls.Client(conn, cfg), kind != replyAck
	}
	return c
}

func (c *rawClient) close() { c.conn.Close() }

func (c *rawClient) send(option uint32, data []byte) {
	p := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32([]byte("IHAVEOPT"), option), uint32(len(data)))
	_, _ = c.conn.Write(append(p, data...)) // reply detects a closed connection
}

// reply returns the next reply, or kind 0 if the connection has ended.
func (c *rawClient) reply() (kind uint32, data []byte) {
	var head [20]byte
	if _, err := io.ReadFull(c.conn, head[:]); err != nil {
		return 0, nil
	}
	data = make([]byte, binary.BigEndian.Uint32(head[16:]))
	_, err := io.ReadFull(c.conn, data)
	testutil.Must(c.t, err)
	return binary.BigEndian.Uint32(head[12:]), data
}

// ask sends INFO or GO, and returns the granted right in the notation of accessTable.
func (c *rawClient) ask(option uint32, export string) string {
	if c.refused {
		return "-"
	}
	c.send(option, append(append(binary.BigEndian.AppendUint32(nil, uint32(len(export))), export...), 0, 0))
	kind, data := c.reply()
	if kind != replyInfo {
		return "-"
	}
	c.reply()
	if binary.BigEndian.Uint16(data[10:])&exportReadOnly != 0 {
		return "r"
	}
	return "w"
}
