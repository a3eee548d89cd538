//go:build system

package attach

import (
	_ "embed"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/vm"
	"github.com/sextantdisk/sextant/internal/block"
)

//go:embed guest/memory.sh
var memoryScript string

// TestA11MemoryIsShort: the gateways are away, and dirty pages wait for the disk up to the kernel's
// limit. Writing goes on when there is a gateway, and the helper is the same.
func TestA11MemoryIsShort(t *testing.T) {
	newStage(t).run(t, 3*time.Minute, vm.Options{Script: memoryScript, Tools: ext4Tools, Memory: 256 * block.MiB})
}
