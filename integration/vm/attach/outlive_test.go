//go:build system

package attach

import (
	_ "embed"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/vm"
)

// rounds is how often everything goes wrong, one after the other, and all of it; 0: once, and
// without what takes long.
var rounds = flag.Int("attach.rounds", 0, "so many rounds of everything that may happen to a gateway")

// maxPause is how long a write may take, whatever happens to its gateway. Without rounds other tests
// keep the processors busy, and the guest's programs, which are emulated, take long to start.
const (
	maxPause     = 10 * time.Second
	maxPauseBusy = 30 * time.Second
)

//go:embed guest/outlive.sh
var outliveScript string

// TestA2DiskOutlivesItsGateway: ext4 and XFS are written to, each on a volume of its own, and what
// was written is read back. In the middle of it the helpers and all gateways are killed and one
// gateway is back at once; then one is killed for good. The file systems grow with their volumes.
// With rounds the gateways are also killed while the helpers live, the link to one is cut, and one
// stands still for 45 s. No request fails, and none takes long.
func TestA2DiskOutlivesItsGateway(t *testing.T) {
	s := newStage(t)
	longest := make(map[string]time.Duration)
	s.run(t, time.Duration(*rounds+1)*6*time.Minute, vm.Options{Script: fmt.Sprintf("rounds=%d\n", *rounds) + outliveScript, OnLine: func(line string) {
		var what, fs string
		var us float64
		if n, _ := fmt.Sscanf(line, "@@ longest %s %s %g", &what, &fs, &us); n == 3 {
			d := time.Duration(us) * time.Microsecond
			t.Logf("%s: the longest write of %s took %v", what, fs, d.Round(time.Millisecond))
			longest[what] = max(longest[what], d)
		} else if strings.HasPrefix(line, "@@ round") {
			t.Log(line)
		}
	}})
	events, most := []string{"helper", "failover"}, maxPauseBusy
	if *rounds > 0 {
		events, most = append(events, "restart", "cut", "silence", "growth"), maxPause
	}
	for _, what := range events {
		d, done := longest[what]
		if !done || d > most {
			t.Errorf("%s: the longest write took %v, want at most %v", what, d, most)
		}
		t.Logf("longest of all, %s: %v", what, d.Round(time.Millisecond))
	}
}
