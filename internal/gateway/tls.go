package gateway

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/metrics"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/nbd"
)

// ClientTLS is a gateway's TLS configuration for NBD clients. The zero value disables TLS.
type ClientTLS struct {
	certs    *certs.Folder
	required bool
	implicit bool // TLS is optional because the gateway has --certs and no --tls (L16)
}

// TLSOptions holds the values of the flags that configure TLS for NBD clients.
type TLSOptions struct {
	Mode       string // --tls
	Dir        string // --tls-certificates
	ClusterDir string // --certs
	Anonymous  bool   // --tls-anonymous
}

func (o TLSOptions) mode() string {
	switch {
	case o.Mode != "":
		return o.Mode
	case o.Dir != "":
		return "require"
	case o.ClusterDir != "":
		return "on" // existing clients without certificates keep working
	}
	return "off"
}

// Validate checks that the options fit together.
func (o TLSOptions) Validate() error {
	switch mode := o.mode(); {
	case mode == "off":
		if o.Anonymous {
			return errors.New("--tls-anonymous has no effect without TLS: set --tls-certificates DIR")
		}
	case mode != "on" && mode != "require":
		return fmt.Errorf("--tls must be off, on or require, not %q", mode)
	case o.Dir == "" && o.ClusterDir == "":
		return fmt.Errorf("--tls %s requires --tls-certificates DIR, a directory with %s, %s and %s", mode, certs.CAFile, certs.CertFile, certs.KeyFile)
	}
	return nil
}

// Load validates the options and loads the certificates that they name.
func (o TLSOptions) Load() (ClientTLS, error) {
	if err := o.Validate(); err != nil || o.mode() == "off" {
		return ClientTLS{}, err
	}
	required := o.mode() == "require" // otherwise a client can avoid the certificate check by not using TLS
	loaded, err := certs.Open(cmp.Or(o.Dir, o.ClusterDir), required && !o.Anonymous)
	if err != nil {
		return ClientTLS{}, err
	}
	return ClientTLS{certs: loaded, required: required, implicit: o.Mode == "" && o.Dir == ""}, nil
}

// Enabled reports whether clients can use TLS.
func (t ClientTLS) Enabled() bool { return t.certs != nil }

func (t ClientTLS) config() *tls.Config {
	if t.certs == nil {
		return nil
	}
	return t.certs.TLS()
}

// expiryCounter returns a counter, for 'sextant status', with the seconds until the earlier of the
// gateway's two certificates expires: the one for NBD clients or the one for the cluster. It
// returns nil unless that is soon.
func (t ClientTLS) expiryCounter(p *certs.Peers) map[string]uint64 {
	first := t.certs
	if p != nil && (first == nil || p.Until().Before(first.Until())) {
		first = p.Folder
	}
	if first == nil || !first.EndsSoon() {
		return nil
	}
	return map[string]uint64{metadata.CounterCertificate: uint64(max(0, time.Until(first.Until())) / time.Second)}
}

// RegisterMetrics exports when the certificates expire.
func (t ClientTLS) RegisterMetrics(m metrics.Registry) {
	m.Gauge("certificate_expires_seconds", "Time until the certificate for NBD clients expires; negative once it has expired, +Inf without TLS.", func() float64 {
		if t.certs == nil {
			return math.Inf(1)
		}
		return time.Until(t.certs.Until()).Seconds()
	})
}

// openByDefault reports whether the gateway admits network clients without a certificate only
// because the operator has set --certs but not --tls (L16).
func (t ClientTLS) openByDefault(listeners []net.Listener) bool {
	return t.implicit && slices.ContainsFunc(listeners, func(ln net.Listener) bool { return ln.Addr().Network() != "unix" })
}

// clientNotices returns the status notices about a gateway's clients. They list the clients whose
// certificates expire soon and, if openByDefault is set, the clients without a certificate.
func clientNotices(clients []nbd.Connected, openByDefault bool, now time.Time) []metadata.GatewayNotice {
	plain, expiring := make(map[string]bool), make(map[string]bool)
	first := certs.WarnBefore
	for _, c := range clients {
		switch left := c.Expires.Sub(now); {
		case c.Certificate == "" && !c.Local:
			host, _, _ := net.SplitHostPort(c.Address)
			if host = cmp.Or(host, c.Address); c.Name != "" {
				host = c.Name + " at " + host
			}
			plain[host] = true
		case c.Certificate != "" && left < certs.WarnBefore:
			expiring[c.Certificate], first = true, min(first, left)
		}
	}
	var all []metadata.GatewayNotice
	if openByDefault {
		all = append(all, metadata.GatewayNotice{Kind: metadata.NoticePlainClients, Names: slices.Sorted(maps.Keys(plain)), Total: len(plain)})
	}
	if len(expiring) > 0 {
		all = append(all,
			metadata.GatewayNotice{Kind: metadata.NoticeClientCertificates, Names: slices.Sorted(maps.Keys(expiring)), Total: len(expiring), Left: first})
	}
	return all
}
