package attach

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/attach/nbdlink"
	"github.com/sextantdisk/sextant/internal/block"
)

// resizeDriver is a fake driver that records the sizes that it is given.
type resizeDriver struct {
	failingDriver
	sizes []block.ByteCount
	busy  func() // simulates what happens while a command waits for the driver
}

func (r *resizeDriver) Check(nbdlink.Index, string) error {
	r.busy()
	return nil
}

func (r *resizeDriver) Resize(_ nbdlink.Index, _ string, size block.ByteCount) error {
	r.sizes = append(r.sizes, size)
	return nil
}

// TestA8OnlyALiveDeviceGrows checks that a device grows only while its socket is alive, and never
// shrinks, even after a reconnect.
func TestA8OnlyALiveDeviceGrows(t *testing.T) {
	s, _, err := open(t.Context(), gateway(t, "vol1", nil), "vol1")
	if err != nil {
		t.Fatal(err)
	}
	defer s.shutdown()
	driver := &resizeDriver{busy: func() {}}
	k := &Supervisor{cfg: Config{Driver: driver, Logger: slog.New(slog.DiscardHandler)}, device: Device{Size: block.MiB}, socket: s}
	k.device.Index = sysfs(t, map[string]string{"queue/read_ahead_kb": defaultReadAheadKiB[0]}).Index
	k.machine, _ = newStateMachine(1, 0, false, 0)
	k.setStatus("one", "")

	k.grow(3 * block.MiB)
	awaitQueue(t, "read_ahead_kb", readAheadKiB)
	k.setStatus("another", "")
	k.grow(2 * block.MiB)
	k.machine.phase = phaseVerifying
	k.grow(4 * block.MiB)
	k.machine.phase, driver.busy = phaseUp, func() { k.socket = nil }
	k.grow(5 * block.MiB)

	if want := 3 * block.MiB; !slices.Equal(driver.sizes, []block.ByteCount{want}) || k.Status().Size != want {
		t.Errorf("the driver was given %v, and the status says %v; want %v only", driver.sizes, k.Status().Size, want)
	}
}
