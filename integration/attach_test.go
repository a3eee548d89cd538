//go:build system

package integration

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/attach/greet"
	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
)

// TestA7VolumeFollowsItsClient checks that a named client that loses its gateway can take the
// volume to another one while the first is still running, unless the first also serves another
// client.
func TestA7VolumeFollowsItsClient(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Gateways: 2, Extra: rollingLogs()})
	mustCreate(t, c, "v")
	here := dial(t, c.URI(0, "v/web1"))
	mustWrite(t, here, 1)
	if conn, err := stamp.Dial(t.Context(), c.URI(1, "v/web2")); err == nil {
		conn.Close()
		t.Error("another client took over the volume")
	} else if here := c.Gateways[0].Addr("listen"); !strings.Contains(err.Error(), here) || !strings.Contains(err.Error(), "Connect to that gateway, or stop it") {
		t.Errorf("%v: it does not send the client to %s", err, here)
	}
	there := dial(t, c.URI(1, "v/web1"))
	mustWrite(t, there, 2)
	if err := here.Write(pattern(3), 0); err == nil {
		t.Error("the former gateway still writes")
	}
	guest, m := dial(t, c.URI(1, "v")), client(t, c)
	await(t, time.Minute, "reported with both clients", func() bool {
		v, err := m.Volume(t.Context(), "v")
		return err == nil && v.Connected.Any() && v.Connected.Total == 2
	})
	if conn, err := stamp.Dial(t.Context(), c.URI(0, "v/web1")); err == nil {
		conn.Close()
		t.Error("a gateway with another client loses the volume")
	}
	guest.Close()
	there.Close()
	if b, err := firstByte(t, c.URI(1, "v")); err != nil || b != 2 {
		t.Errorf("read %d, %v", b, err)
	}
}

// TestB5GatewayUsesTheClientsIOTimeout takes the write quorum down for longer than the gateway's
// I/O timeout. A client that requested a longer timeout sees no error; other clients do.
func TestB5GatewayUsesTheClientsIOTimeout(t *testing.T) {
	t.Parallel()
	extra := rollingLogs()
	extra["nbd"] = []string{"--hold", "1s"}
	c := cluster.Start(t, cluster.Options{Extra: extra})
	for _, volume := range []string{"patient", "one", "other"} {
		mustCreate(t, c, volume)
		conn := dial(t, c.URI(0, volume))
		// Placing and opening a group can take longer than this I/O timeout.
		await(t, time.Minute, "written", func() bool { return conn.Write(pattern(1), 0) == nil })
	}
	patient := dial(t, c.URI(0, "patient/web1%3Fpatience=1h"))
	for _, d := range c.Segments[:3] {
		d.Kill()
	}
	done := make(chan error, 1)
	go func() { done <- patient.Write(pattern(2), 0) }()
	for _, volume := range []string{"one", "other"} { // takes twice the I/O timeout
		if err := dial(t, c.URI(0, volume+"/web1")).Write(pattern(2), 0); err == nil {
			t.Error("a write without a quorum is acknowledged")
		}
	}
	for _, d := range c.Segments[:3] {
		if err := d.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// TestA12StaleClientIsRefused has a machine lose its gateway while another client opens
// the volume and writes to it. Every gateway then refuses the machine as stale, until it detaches
// and attaches again.
func TestA12StaleClientIsRefused(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Gateways: 2, Extra: rollingLogs()})
	mustCreate(t, c, "v")
	attach := func(gateway int, name string) (string, error) {
		f, e, err := greet.Go(t.Context(), greet.Address(c.Gateways[gateway].Addr("listen")), name)
		if err == nil {
			f.Close()
		}
		return e.Name, err
	}
	first, err := attach(0, "v/web1/new")
	if err != nil {
		t.Fatal(err)
	}
	c.Gateways[0].Kill()
	if _, err := attach(1, first); err != nil {
		t.Errorf("reconnecting to another gateway: %v", err)
	}
	by := dial(t, c.URI(1, "v"))
	if _, err := attach(1, first); err != nil {
		t.Errorf("reconnecting while another client only reads: %v", err)
	}
	mustWrite(t, by, 1)
	by.Close()
	if err := c.Gateways[0].Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i := range c.Gateways {
		if _, err := attach(i, first); !errors.Is(err, block.Stale) || !strings.Contains(err.Error(), "unmount the volume there and attach it again") {
			t.Errorf("reconnecting to gateway %d returned %v", i, err)
		}
	}
	if _, err := attach(0, "v/web1/new"); err != nil {
		t.Errorf("a new attachment: %v", err)
	}
}

// TestGatewayReportsOtherClients checks that the gateway lists a volume's other clients. An
// operator who attaches it needs to know that another machine may have it mounted.
func TestGatewayReportsOtherClients(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	mustCreate(t, c, "v")
	for _, name := range []string{"v", "v/web2", "v/web1", "v/web1"} {
		dial(t, c.URI(0, name))
	}
	for client, want := range map[string]string{"web1": "web2", "web3": "web1 web2"} {
		e, err := greet.Ask(t.Context(), greet.Address(c.Gateways[0].Addr("listen")), "v/"+client)
		if got := strings.Join(e.Others, " "); err != nil || got != want {
			t.Errorf("%s sees the other clients %q, want %q (%v)", client, got, want, err)
		}
	}
}
