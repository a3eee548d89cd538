//go:build system

package integration

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// lostClusterScript backs up a mounted file system, in which a file is only in the journal at the time
// $then. The volume is overwritten afterwards, and the cluster is destroyed.
const lostClusterScript = `
set -eux
ip link set lo up
for dir in /srv /mnt /media; do mount -t tmpfs tmpfs $dir; done
truncate -s 64M live.img
mkfs.ext4 -q -b 4096 live.img
mount --mkdir live.img live
echo figures >live/report.txt
sync live/report.txt
cp live.img crashed.img
umount live

sextant dev --data data --backup /srv/backup --log-level warn >ready &
until grep -qs ^ready ready; do kill -0 $!; sleep 0.1; done
sextant volume create db --size 64MiB --pg-size 16MiB
nbdcopy crashed.img nbd://127.0.0.1/db
sextant snapshot create db@good
then=$(date -u +%FT%T.%NZ)
qemu-io -f raw -c 'write -z 0 64M' nbd://127.0.0.1/db
sextant snapshot create db@erased
kill $!
wait $!
rm -r data
mount -o remount,ro /srv
`

// wholeImageScript reads the same restore point in all other ways.
const wholeImageScript = `
export SEXTANT_BACKUP=/srv/backup
sextant backup serve db@good >uri &
until [ -s uri ]; do kill -0 $!; sleep 0.1; done
[ $(stat -c %a db.sock) = 600 ]
nbdinfo --is read-only "$(cat uri)"
nbdinfo --map "$(cat uri)" | grep hole
qemu-img compare -f raw -F raw crashed.img "$(cat uri)"
kill $!
wait $!
[ ! -e db.sock ]

nbdcopy -- [ sextant backup serve db@good ] - | cmp - crashed.img

mkfifo pipe
cmp pipe crashed.img &
sextant backup export db@good --to pipe
wait $!

head -c 65M /dev/urandom >used.img
device=$(losetup --find --show used.img)
trap "losetup --detach $device" EXIT
sextant backup export db@good --to $device 2>&1 | grep 'add --overwrite-device'
sextant backup export db@good --to $device --overwrite-device
cmp -n 64M crashed.img used.img
`

// TestK59RecoverAFileWithoutACluster runs the manual's three commands for a machine without the nbd
// module. Package vm/attach tests the kernel's driver.
//
// It is not parallel, because its mount namespace would keep the mounts of other tests busy.
func TestK59RecoverAFileWithoutACluster(t *testing.T) {
	page, err := os.ReadFile("../docs/operating/recover-files.md")
	testutil.Must(t, err)
	_, section, _ := strings.Cut(string(page), "## Without the nbd module")
	commands := regexp.MustCompile(`(?m)^    (.*\\\n)*.*\n`).FindAllString(strings.ReplaceAll(section, "'yesterday 18:00'", "$then"), 5)
	script := lostClusterScript + commands[0] + "until [ -e /media/old ]; do kill -0 $!; sleep 0.1; done\n" +
		commands[1] + commands[2] + "grep figures report.txt\n" + commands[3] + commands[4] + "wait $!\n" + wholeImageScript

	bin := t.TempDir()
	testutil.Must(t, os.Symlink(cluster.Build(t), filepath.Join(bin, "sextant")))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "bash", "-c", script)
	shell.Dir, shell.Env = t.TempDir(), []string{"PATH=" + bin + ":" + os.Getenv("PATH")}
	shell.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS}
	out, err := shell.CombinedOutput()
	t.Logf("%s", out)
	testutil.Must(t, err)
}
