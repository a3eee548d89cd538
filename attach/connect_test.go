package attach

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/attach/greet"
	"github.com/sextantdisk/sextant/attach/nbdlink"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/ports"
	"github.com/sextantdisk/sextant/nbd"
	"github.com/sextantdisk/sextant/nbd/nbdtest"
)

// failingDriver is a fake driver whose calls fail.
type failingDriver struct{ err error }

func (r failingDriver) Connect(nbdlink.Device) (nbdlink.Index, error)       { return 0, r.err }
func (r failingDriver) Replace(nbdlink.Index, string, int) error            { return r.err }
func (r failingDriver) Check(nbdlink.Index, string) error                   { return r.err }
func (r failingDriver) Patience(nbdlink.Index, string, time.Duration) error { return r.err }
func (r failingDriver) Disconnect(nbdlink.Index) error                      { return r.err }
func (r failingDriver) Dead() <-chan nbdlink.Index                          { return nil }
func (r failingDriver) Expire(nbdlink.Index, string, time.Duration) error   { return nil }
func (r failingDriver) Resize(nbdlink.Index, string, block.ByteCount) error { return r.err }

// wantRefusal attaches vol1, and expects an error of the given kind that matches the pattern
// message.
func wantRefusal(t *testing.T, cfg Config, kind block.Kind, message string) {
	t.Helper()
	cfg.Volume, cfg.Client, cfg.Logger = "vol1", "me", slog.New(slog.DiscardHandler)
	if cfg.Driver == nil {
		cfg.Driver = failingDriver{errors.New("the driver was asked")}
	}
	_, err := Attach(t.Context(), cfg)
	if !errors.Is(err, kind) || !regexp.MustCompile("^"+message+"$").MatchString(fmt.Sprint(err)) {
		t.Errorf("%v\nwant: %s", err, message)
	}
}

// canonical is the canonical export name from a gateway that supports client names.
const canonical = "853a8229/me"

// description is how released gateways describe a volume.
const description = "sextant volume of 1 MiB"

// gateway starts a server for the named volume. If refusal is not nil, opening the volume fails
// with it.
func gateway(t *testing.T, volume string, refusal error) greet.Address {
	t.Helper()
	b := nbdtest.NewBackend(nbd.Export{Name: volume, Canonical: canonical, Description: description, Size: block.MiB})
	b.OnOpen = func(context.Context, string) error { return refusal }
	return greet.Address(nbdtest.Serve(t, nbd.Config{Backend: b}).Addr)
}

// serveExport starts an NBD server with one export.
func serveExport(t *testing.T, e nbd.Export) greet.Address {
	t.Helper()
	return greet.Address(nbdtest.Serve(t, nbd.Config{Backend: nbdtest.NewBackend(e)}).Addr)
}

// listener calls f for each accepted connection, and keeps the connections open until the test
// ends.
func listener(t *testing.T, f func(net.Conn)) greet.Address {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			defer c.Close()
			f(c)
		}
	}()
	t.Cleanup(func() { l.Close(); <-done })
	return greet.Address(l.Addr().String())
}

func TestNoGatewayAnswers(t *testing.T) {
	free, err := ports.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	refuses := greet.Address(free.String())
	ends := listener(t, func(c net.Conn) { c.Close() })
	down := listener(t, func(net.Conn) {})
	wantRefusal(t, Config{Gateways: []greet.Address{refuses, ends, down, "unix:/no/such.sock", "host.invalid:1"}}, block.Unavailable,
		fmt.Sprintf(`cannot reach any gateway: %s \(connection refused\), %s \(connection closed\), %s \(timed out\), unix:/no/such.sock \(no such file or directory\), `+
			`host.invalid:1 \((no such host|cannot resolve its name: .*)\). Check that one is running, or name others with --gateway`, refuses, ends, down))
}

// TestGatewayThatRefuses checks that one gateway's refusal is reported in preference to the others
// being unreachable.
func TestGatewayThatRefuses(t *testing.T) {
	const gone = greet.Address("unix:/no/such.sock")
	other := gateway(t, "vol2", nil)
	held := gateway(t, "vol1", block.Errorf(block.Held, "volume vol1 is held by gateway g3"))
	away := gateway(t, "vol1", block.Errorf(block.Unavailable, "the metadata service does not answer"))
	old := gateway(t, "vol1", block.Errorf(block.NotFound, "no such export"))
	nameless := serveExport(t, nbd.Export{Name: "vol1", Description: description, Size: block.MiB})
	secret := greet.Address(nbdtest.Serve(t, nbd.Config{Backend: nbdtest.NewBackend(), TLS: &tls.Config{}, RequireTLS: true}).Addr)
	foreign := listener(t, func(c net.Conn) { _, _ = c.Write([]byte(strings.Repeat("SSH-2.0 ", 4))) })
	for _, r := range []struct {
		gateway greet.Address
		kind    block.Kind
		message string
	}{
		{other, block.NotFound, `gateway %s: there is no export "vol1" \(see 'sextant volume list'\)`},
		{held, block.Held, "gateway %s: volume vol1 is held by gateway g3"},
		{away, block.Unavailable, "gateway %s: the metadata service does not answer"},
		{old, block.Version, "gateway %s is too old to replace connections safely: upgrade it"},
		{nameless, block.Version, "gateway %s is too old to replace connections safely: upgrade it"},
		{secret, block.Unavailable, `gateway %s requires TLS: add --tls-certificates DIR, or attach through the Unix socket of a gateway on this machine \(--gateway unix:PATH\)`},
		{foreign, block.Mismatch, "no NBD server listens on %s"},
	} {
		wantRefusal(t, Config{Gateways: []greet.Address{gone, r.gateway}}, r.kind, fmt.Sprintf(r.message, r.gateway))
	}
	wantRefusal(t, Config{Gateways: []greet.Address{other, held}}, block.NotFound, fmt.Sprintf("gateway %s: .*; gateway %s: .*", other, held))
}

// sysfs replaces sysBlock with a temporary directory that has the given files for nbd3.
func sysfs(t *testing.T, files map[string]string) Device {
	t.Helper()
	before := sysBlock
	sysBlock = t.TempDir()
	t.Cleanup(func() { sysBlock = before })
	for name, text := range files {
		path := filepath.Join(sysBlock, "nbd3", name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text+"\n"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return Device{Index: 3, Volume: "vol1"}
}

func TestDeviceInUse(t *testing.T) {
	g := gateway(t, "vol1", nil)
	sysfs(t, map[string]string{"pid": "812"})
	busy := failingDriver{block.Errorf(block.Held, "device or resource busy")}
	wantRefusal(t, Config{Gateways: []greet.Address{g}, Driver: busy, Index: 3, Chosen: true}, block.Held,
		`/dev/nbd3 is in use \(pid 812\): omit the device to use a free one`)
	wantRefusal(t, Config{Gateways: []greet.Address{g}, Driver: busy}, block.Held, "device or resource busy")
}

func TestReadOnlyDevice(t *testing.T) {
	for text, want := range map[string]bool{"0": false, "1": true} {
		if got := sysfs(t, map[string]string{"ro": text}).ReadOnly(); got != want {
			t.Errorf("ro is %s: read-only %v", text, got)
		}
	}
}

// TestA9DeviceInUseStays checks that a mounted device is not detached, and that its helper is not
// stopped.
func TestA9DeviceInUseStays(t *testing.T) {
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		t.Fatal(err)
	}
	f := strings.Fields(string(mounts)) // for the first mount, field 2 is the device and field 4 the path
	d := sysfs(t, map[string]string{"dev": f[2], "holders/dm-0": ""})
	_, err = Detach(d, false, func(nbdlink.Index) error {
		t.Error("the device was disconnected")
		return nil
	})
	if !errors.Is(err, block.Held) || !strings.HasPrefix(err.Error(), "/dev/nbd3 is mounted on "+unescape(f[4])) ||
		!strings.HasSuffix(err.Error(), "under dm-0: release it first, or use --force, which loses unwritten data") {
		t.Error(err)
	}
}

// TestA10OneHelper checks that a volume has only one helper on a machine.
func TestA10OneHelper(t *testing.T) {
	volume := fmt.Sprintf("test-%d", os.Getpid())
	first, err := Claim(volume)
	if err != nil {
		t.Fatal(err)
	}
	_, err = Claim(volume)
	if want := "another process on this machine already keeps volume " + volume +
		" attached; 'sextant attach' shows its state"; !errors.Is(err, block.Held) || err.Error() != want {
		t.Errorf("%v, want: %s", err, want)
	}
	first.Close()
	again, err := Claim(volume)
	if err != nil {
		t.Fatal(err)
	}
	again.Close()
}
