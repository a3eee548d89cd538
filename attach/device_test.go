package attach

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/attach/greet"
	"github.com/sextantdisk/sextant/attach/nbdlink"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/nbd"
	"github.com/sextantdisk/sextant/nbd/nbdtest"
)

// creatingDriver is a fake driver that creates nbd3, and records its flags.
type creatingDriver struct {
	failingDriver
	flags uint16
}

func (r *creatingDriver) Connect(d nbdlink.Device) (nbdlink.Index, error) {
	r.flags = d.Flags
	return 3, nil
}

// awaitQueue waits until a queue setting of nbd3 has the given value.
func awaitQueue(t *testing.T, name, want string) {
	t.Helper()
	testutil.Eventually(t, name+" to be "+want, func() bool { return queueSetting(name) == want })
}

func queueSetting(name string) string {
	text, _ := os.ReadFile(filepath.Join(sysBlock, "nbd3/queue", name))
	return strings.TrimSpace(string(text))
}

// attachFake attaches vol1 as nbd3, whose sysfs directory has one more file, and waits until the
// device is tuned.
func attachFake(t *testing.T, file, text string, readOnly bool) (*Supervisor, *creatingDriver) {
	t.Helper()
	sysfs(t, map[string]string{"uevent": "", "queue/io_timeout": "", "queue/max_sectors_kb": "", "queue/scheduler": "", file: text})
	driver := &creatingDriver{}
	k, err := Attach(t.Context(), Config{
		Volume: "vol1", Client: "me", Gateways: []greet.Address{gateway(t, "vol1", nil)}, ReadOnly: readOnly,
		Driver: driver, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(k.socket.shutdown)
	awaitQueue(t, "scheduler", "none") // the last setting
	return k, driver
}

// TestA15KernelSeesNoWriteCache checks that the kernel gets all of the gateway's flags except FLUSH
// and FUA.
func TestA15KernelSeesNoWriteCache(t *testing.T) {
	const flushAndFUA = 4 | 8
	offered, err := greet.Ask(t.Context(), gateway(t, "vol1", nil), greet.Name{Volume: "vol1", Client: "me"}.String())
	if err != nil || offered.Flags&flushAndFUA != flushAndFUA {
		t.Fatalf("the gateway offers flags %#x: %v", offered.Flags, err)
	}
	for readOnly, extra := range map[bool]uint16{false: 0, true: greet.ReadOnly} {
		_, driver := attachFake(t, "queue/read_ahead_kb", "128", readOnly)
		if want := offered.Flags - flushAndFUA + extra; driver.flags != want {
			t.Errorf("read-only %v: the kernel got flags %#x, want %#x", readOnly, driver.flags, want)
		}
	}
}

// TestA15OtherServersAreRefused covers a server like nbdkit, which accepts any export name and
// repeats it. It may have a write cache, so the kernel must not get its socket.
func TestA15OtherServersAreRefused(t *testing.T) {
	b := nbdtest.NewBackend(nbd.Export{Name: "vol1", Canonical: "vol1/me/new", Size: block.MiB})
	other := greet.Address(nbdtest.Serve(t, nbd.Config{Backend: b}).Addr)
	wantRefusal(t, Config{Gateways: []greet.Address{other}}, block.Mismatch,
		"the NBD server on "+string(other)+" is not a Sextant gateway: check --gateway")
}

func TestA16ReadAheadIsRaised(t *testing.T) {
	for kernel, preset := range map[string]string{"6.1": "128", "6.12": "256"} {
		t.Run("Linux "+kernel, func(t *testing.T) {
			k, _ := attachFake(t, "queue/read_ahead_kb", preset, false)
			if got := queueSetting("read_ahead_kb"); got != "2048" {
				t.Fatalf("read_ahead_kb is %s, want 2048", got)
			}
			if err := k.device.setQueue("read_ahead_kb", preset); err != nil { // as some kernels do on a resize
				t.Fatal(err)
			}
			k.grow(2 * block.MiB)
			awaitQueue(t, "read_ahead_kb", "2048")
		})
	}
}

func TestA16ChosenReadAheadIsKept(t *testing.T) {
	attachFake(t, "queue/read_ahead_kb", "16", false)
	if got := queueSetting("read_ahead_kb"); got != "16" {
		t.Errorf("read_ahead_kb is %s, want the operator's 16", got)
	}
}

// TestA16AttachSucceedsWithoutReadAhead makes the setting a directory, which not even root can read
// or write.
func TestA16AttachSucceedsWithoutReadAhead(t *testing.T) {
	attachFake(t, "queue/read_ahead_kb/x", "", false)
	awaitQueue(t, "io_timeout", ioTimeoutMillis)
}
