//go:build system

package boot

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/vm"
	"github.com/sextantdisk/sextant/internal/testutil"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// refusals is how many of the helper's connections fail during the second boot before the gateway
// starts. It exceeds systemd's default restart limit.
const refusals = 6

// maxRun is the timeout for a guest. A run takes 20 s, or several times that on a busy machine.
const maxRun = 10 * time.Minute

// unitStopTimeout is systemd's default. A shutdown that takes longer has waited for a hung unit.
const unitStopTimeout = 90 * time.Second

// maxShutdown is how long a guest may take to shut down. It takes 3 s.
const maxShutdown = 30 * time.Second

// functions holds the shell definitions that the scripts of both boots share.
const functions = `
state() { systemctl show --property "$1" --value "$2"; }
helper=sextant-attach-helper@vol1.service
`

// firstStart runs after the manual's commands. It writes a file and checks that stopping the unit
// detaches the disk.
const firstStart = `
echo written > /mnt/file
systemctl stop sextant-attach@vol1
until now=$(state ActiveState $helper); [ "$now" != active ] && [ "$now" != deactivating ]; do sleep 0.1; done
[ "$now" = inactive ] || { echo "the helper is $now, and attaches again what was detached"; exit 1; }
if grep /mnt /proc/mounts || [ -e /sys/block/nbd0/backend ]; then echo "it is not detached"; exit 1; fi
systemctl start mnt.mount
`

// secondStart runs after the reboot, and does not attach or mount anything itself.
const secondStart = `
[ "$(cat /mnt/file)" = written ]
mounted=$(state ActiveEnterTimestampMonotonic mnt.mount)

before=$(state MainPID $helper)
kill -9 "$before"
until now=$(state MainPID $helper); [ "$now" != "$before" ] && [ "$now" != 0 ]; do sleep 0.1; done
sextant attach vol1 --check
dd if=/dev/urandom of=/mnt/more bs=64k count=4 conv=fsync
[ "$(state ActiveEnterTimestampMonotonic mnt.mount)" = "$mounted" ] || { echo "the file system was remounted"; exit 1; }

if sextant detach vol1 2> /tmp/refused; then echo "it was detached while it is mounted"; exit 1; fi
grep "mounted on /mnt" /tmp/refused
`

// TestDiskReturnsAfterAReboot follows the manual verbatim and reboots. The file system must be
// mounted even though the gateway starts late. It also checks that the helper can be killed, that a
// mounted disk cannot be detached, and that each shutdown unmounts the disk before detaching it.
func TestDiskReturnsAfterAReboot(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Extra: map[string][]string{"segment": {"--log-file-size", "16MiB"}}})
	if _, err := c.Sextant(t.Context(), "volume", "create", "vol1", "--size", "256MiB", "--pg-size", "64MiB"); err != nil {
		t.Fatal(err)
	}
	gateway := c.Gateways[0]
	at, err := vm.GuestAddr(gateway.Addr("listen"))
	if err != nil {
		t.Fatal(err)
	}
	files, commands := installed(t), ""
	for _, e := range examples(t, "docs/operating/attach.md", "## Attach a volume at boot", "#") {
		if name := inEtc.FindStringSubmatch(e.about); name != nil {
			files[name[1]] += strings.ReplaceAll(e.text, "192.0.2.1,192.0.2.2", at)
		} else {
			commands += e.text
		}
	}
	if files["/etc/fstab"] == "" || commands == "" {
		t.Fatalf("the manual has the files %q and the commands %q", slices.Sorted(maps.Keys(files)), commands)
	}
	var writes strings.Builder
	for _, name := range slices.Sorted(maps.Keys(files)) {
		fmt.Fprintf(&writes, "mkdir -p $(dirname %[1]s)\ncat > %[1]s <<'END'\n%[2]sEND\n", name, files[name])
	}
	start(t, vm.Options{Script: functions + writes.String() + commands + firstStart})

	// Widen systemd's default 10 s window: a real machine would see all the failures within it.
	files["/etc/systemd/system.conf.d/slow.conf"] = "[Manager]\nDefaultStartLimitIntervalSec=5min\n"
	gateway.Kill()
	startLater(t, gateway)
	start(t, vm.Options{Script: functions + secondStart, Texts: files})
}

// startLater drops the first few connections to a gateway's address, and then starts the gateway.
func startLater(t *testing.T, gateway *cluster.Daemon) {
	t.Helper()
	l, err := net.Listen("tcp", gateway.Addr("listen"))
	if err != nil {
		t.Fatal(err)
	}
	stop := context.AfterFunc(t.Context(), func() { l.Close() })
	var task sync.WaitGroup
	task.Go(func() {
		defer stop()
		for range refusals {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Close()
		}
		l.Close()
		if err := gateway.Start(t.Context()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(task.Wait)
}

// start boots the guest once and checks that it shuts down correctly.
func start(t *testing.T, o vm.Options) {
	t.Helper()
	var done time.Time
	onLine := o.OnLine
	o.Systemd, o.Programs = true, map[string]string{"/usr/bin/sextant": cluster.Build(t)}
	o.OnLine = func(line string) {
		if strings.HasPrefix(line, "@@ status") {
			done = time.Now()
		}
		if onLine != nil {
			onLine(line)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), maxRun)
	defer cancel()
	out, err := vm.Run(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	if took := time.Since(done); took > testutil.Size(unitStopTimeout, maxShutdown) {
		t.Errorf("the guest took %v to shut down", took)
	}
	_, end, _ := strings.Cut(out.Console, "@@ status")
	unmounted, detached := strings.Index(end, "(nbd0): unmounting"), strings.Index(end, "vol1 is detached")
	if unmounted < 0 || detached < unmounted {
		t.Errorf("the disk is not unmounted and then detached:\n%s", end)
	}
}
