//go:build system

package attach

import (
	_ "embed"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/vm"
)

//go:embed guest/slow.sh
var slowScript string

// TestA8GrowsWhileRequestsAreSlow: one volume's limit would hold its requests for minutes. The other
// has no write quorum, and loses its gateway meanwhile. Both devices grow, and no request fails.
func TestA8GrowsWhileRequestsAreSlow(t *testing.T) {
	newStage(t).run(t, 4*time.Minute, vm.Options{Script: slowScript, Tools: []string{"fio"}, NewerKernel: true})
}
