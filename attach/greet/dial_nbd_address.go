package greet

import (
	"context"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// Address is where a gateway listens: HOST:PORT, unix:PATH, or a result of WithTLS.
type Address string

// The parts of a TLS address. The parameter names are those of libnbd's URIs.
const (
	tlsScheme = "nbds://"
	dirParam  = "tls-certificates"
	nameParam = "tls-hostname"
)

// WithTLS returns the address of a gateway that is reached over TLS. dir is the directory with
// the client's certificate files. The gateway's certificate must be valid for name, or for the host
// if name is empty.
func WithTLS(hostPort, dir, name string) Address {
	v := url.Values{dirParam: {dir}}
	if name != "" {
		v.Set(nameParam, name)
	}
	return Address(tlsScheme + hostPort + "?" + v.Encode())
}

// ParseTLS parses nbds://HOST:PORT, with optional parameters. Its boolean result reports whether
// text has that scheme. Error kind: Invalid.
func ParseTLS(text string) (hostPort, dir, name string, is bool, err error) {
	rest, is := strings.CutPrefix(text, tlsScheme)
	if !is {
		return "", "", "", false, nil
	}
	hostPort, query, _ := strings.Cut(rest, "?")
	v, err := url.ParseQuery(query)
	if err != nil {
		return "", "", "", true, block.Errorf(block.Invalid, "%q: cannot parse the parameters after the ?", text)
	}
	return strings.TrimSuffix(hostPort, "/"), v.Get(dirParam), v.Get(nameParam), true, nil
}

// String returns the address for display, without its parameters.
func (a Address) String() string {
	short, _, _ := strings.Cut(string(a), "?")
	return short
}

// HostPort returns the gateway's HOST:PORT, or "" for a Unix socket.
func (a Address) HostPort() string {
	if hostPort, _, _, is, err := ParseTLS(string(a)); is && err == nil {
		return hostPort
	}
	if strings.HasPrefix(string(a), "unix:") {
		return ""
	}
	return string(a)
}

// At returns the address of the same gateway at hostPort, one of its host's resolved addresses. The
// certificate must still be valid for the original host name.
func (a Address) At(hostPort string) Address {
	at, dir, name, is, err := ParseTLS(string(a))
	if !is || err != nil {
		return Address(hostPort)
	}
	if host, _, err := net.SplitHostPort(at); name == "" && err == nil {
		name = host
	}
	return WithTLS(hostPort, dir, name)
}

func (a Address) dial(ctx context.Context) (net.Conn, error) {
	network, to := "tcp", a.HostPort()
	if path, ok := strings.CutPrefix(string(a), "unix:"); ok {
		network, to = "unix", path
	}
	d := net.Dialer{KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 5 * time.Second, Count: 6}}
	c, err := d.DialContext(ctx, network, to)
	if err != nil {
		return nil, block.Wrap(block.Unavailable, err, "gateway %s", a)
	}
	return c, nil
}
