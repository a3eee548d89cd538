//go:build system

package attach

import (
	_ "embed"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/vm"
)

//go:embed guest/helper.sh
var helperScript string

//go:embed guest/patience.sh
var patienceScript string

//go:embed guest/outdated.sh
var outdatedScript string

//go:embed guest/tls.sh
var tlsScript string

// ext4Tools are what a guest needs for ext4.
var ext4Tools = []string{"mkfs.ext4", "e2fsck"}

// TestA10HelperIsKilledAtEachStep: one helper keeps a volume, and when it is killed, whatever it
// was doing, the next one takes the device over.
func TestA10HelperIsKilledAtEachStep(t *testing.T) {
	newStage(t).run(t, 3*time.Minute, vm.Options{Script: helperScript, Tools: ext4Tools})
}

// TestA9NobodyWaitsForEver: while all gateways are away requests wait for --patience, or
// until a person detaches the disk by force.
func TestA9NobodyWaitsForEver(t *testing.T) {
	newStage(t).run(t, 3*time.Minute, vm.Options{Script: patienceScript, Tools: ext4Tools})
}

// TestA12DiskDoesNotGoOnOverWhatOthersHaveWritten: its requests fail at once, though it would have waited for
// an hour.
func TestA12DiskDoesNotGoOnOverWhatOthersHaveWritten(t *testing.T) {
	newStage(t).run(t, 3*time.Minute, vm.Options{Script: outdatedScript, Tools: ext4Tools})
}

// TestA14DiskBehindTLS: it outlives its gateway and its helper, grows, and is detached, as without TLS.
func TestA14DiskBehindTLS(t *testing.T) {
	newStageBehindTLS(t).run(t, 8*time.Minute, vm.Options{Script: tlsScript, Tools: ext4Tools})
}
