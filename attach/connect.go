package attach

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"

	"github.com/sextantdisk/sextant/attach/greet"
	"github.com/sextantdisk/sextant/internal/block"
)

// connectFirst tries the gateways in order, to get a device's first connection. The operator is
// waiting, so the error gives the reason for each gateway. Error kinds: those of greet.Go, and Version
// if a gateway is too old.
func (k *Supervisor) connectFirst(ctx context.Context) (at int, s *socket, e greet.Export, err error) {
	return tryGateways(k.cfg.Gateways, func(a greet.Address) (*socket, greet.Export, error) { return k.openNamed(ctx, a) })
}

// tryGateways calls open for each gateway in order, and returns the first success.
func tryGateways(gateways []greet.Address, open func(greet.Address) (*socket, greet.Export, error)) (at int, s *socket, e greet.Export, err error) {
	var down, refusals []string
	kind := block.Unavailable
	for at, gateway := range gateways {
		s, e, err := open(gateway)
		if err == nil {
			return at, s, e, nil
		}
		if why := connectFailure(err); why != "" {
			down = append(down, fmt.Sprintf("%s (%s)", gateway, why))
			continue
		}
		if len(refusals) == 0 {
			kind = block.KindOf(err)
		}
		refusals = append(refusals, err.Error())
	}
	if len(refusals) > 0 {
		return 0, nil, e, block.Errorf(kind, "%s", strings.Join(refusals, "; "))
	}
	return 0, nil, e, block.Errorf(block.Unavailable, "cannot reach any gateway: %s. Check that one is running, or name others with --gateway",
		strings.Join(down, ", "))
}

// openNamed opens the volume under this machine's client name (A6). It detects two kinds of server
// that do not support client names: an old gateway, which rejects the name although it has the
// volume, and a third-party server, which accepts any name and may have a write cache (A15).
func (k *Supervisor) openNamed(ctx context.Context, gateway greet.Address) (*socket, greet.Export, error) {
	name := k.cfg.name(k.cfg.Volume, greet.NewAttachment)
	s, e, err := open(ctx, gateway, name)
	old := false
	switch {
	case err == nil && e.Name == name: // a gateway never returns NewAttachment
		s.shutdown()
		return nil, e, block.Errorf(block.Mismatch, "the NBD server on %s is not a Sextant gateway: check --gateway", gateway)
	case err == nil && !strings.Contains(e.Name, "/"):
		s.shutdown()
		old = true
	case errors.Is(err, block.NotFound):
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		_, unnamed := greet.Ask(ctx, gateway, k.cfg.Volume)
		old = unnamed == nil
	}
	if old {
		return nil, e, block.Errorf(block.Version, "gateway %s is too old to replace connections safely: upgrade it", gateway)
	}
	return s, e, err
}

// connectFailure returns a short reason why a gateway did not respond, or "" if it responded with a
// refusal.
func connectFailure(err error) string {
	var name *net.DNSError
	var call *net.OpError
	var number syscall.Errno
	switch {
	case errors.As(err, &name) && name.IsNotFound:
		return "no such host"
	case errors.As(err, &name):
		return "cannot resolve its name: " + name.Err
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		return "timed out"
	case errors.As(err, &number):
		return number.Error()
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "connection closed"
	case errors.As(err, &call):
		return call.Err.Error()
	}
	return ""
}

// explainBusy improves the error when the device that the operator specified is already in use.
func explainBusy(cfg Config, err error) error {
	if !errors.Is(err, block.Held) || !cfg.Chosen {
		return err
	}
	d := Device{Index: cfg.Index}
	by := ""
	if pid, err := d.attribute("pid"); err == nil {
		by = fmt.Sprintf(" (pid %s)", pid)
	}
	return block.Errorf(block.Held, "%s is in use%s: omit the device to use a free one", d.Path(), by)
}

// ClientName returns the name under which this machine identifies itself to gateways. It is the
// host name plus the start of the machine id, because clones often keep the host name.
func ClientName() string {
	host, _ := os.Hostname()
	host = strings.Map(func(r rune) rune {
		if strings.ContainsRune("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_", r) {
			return r
		}
		return '-'
	}, host)
	name := host[:min(len(host), 50)]
	if id, err := os.ReadFile("/etc/machine-id"); err == nil && len(id) >= 6 {
		name += "-" + string(id[:6])
	}
	if block.CheckName("client", name) != nil {
		return "client"
	}
	return name
}
