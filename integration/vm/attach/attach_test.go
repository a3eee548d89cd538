//go:build system

package attach

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/vm"
	"github.com/sextantdisk/sextant/internal/testutil"
)

func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == csiClient {
		if err := callCSI(os.Args[1], os.Args[2]); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		return
	}
	goleak.VerifyTestMain(m)
}

// maxLargeMkfs limits the time to create a 1 TiB ext4 in the guest.
const maxLargeMkfs = time.Minute

// TestFilesystems runs vm.FilesystemTest for ext4, XFS and Btrfs, each on a fresh volume. It also
// checks that creating ext4 on a 1 TiB volume takes less than a minute. Btrfs and that volume are
// left to the soak tier.
func TestFilesystems(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Extra: map[string][]string{"segment": {"--log-file-size", "16MiB"}}})
	fresh := func(name, size, pgSize string) vm.Volume {
		if _, err := c.Sextant(t.Context(), "volume", "create", name, "--size", size, "--pg-size", pgSize); err != nil {
			t.Fatal(err)
		}
		return vm.Volume{Addr: c.Gateways[0].Addr("listen"), Export: name}
	}
	// Use 64 MiB groups, so that each file system spans many of them.
	volumes, tested := vm.Volumes{Ext4: fresh("ext4", "1GiB", "64MiB"), XFS: fresh("xfs", "1GiB", "64MiB")}, []string{"ext4", "xfs"}
	if testutil.Soak {
		volumes.Btrfs, volumes.Large = fresh("btrfs", "1GiB", "64MiB"), fresh("large", "1TiB", "10GiB")
		tested = append(tested, "btrfs")
	}
	steps := vm.FilesystemTest(t, volumes)
	for _, fs := range tested {
		for _, step := range []string{"attach", "mkfs", "write", "verify", "trim", "check", "detach"} {
			if _, ok := steps[fs+"-"+step]; !ok {
				t.Errorf("step %s-%s was not done", fs, step)
			}
		}
	}
	if d, ok := steps["large-mkfs"]; testutil.Soak && (!ok || d > maxLargeMkfs) {
		t.Errorf("mkfs of 1 TiB took %v, want at most %v", d, maxLargeMkfs)
	}
	t.Logf("steps: %v", steps)
}
