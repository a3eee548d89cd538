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
	"github.com/sextantdisk/sextant/internal/testutil"
)

// rounds is how many times the full sequence of faults runs. If it is 0, the sequence runs once,
// without the slow faults.
var rounds = flag.Int("attach.rounds", 0, "so many rounds of everything that may happen to a gateway")

// maxPause limits a write's latency under any gateway fault. maxPauseBusy applies when rounds is 0:
// other tests then keep the CPUs busy, and the guest's emulated programs are slow to start.
const (
	maxPause     = 10 * time.Second
	maxPauseBusy = 30 * time.Second
)

//go:embed guest/outlive.sh
var outliveScript string

// TestA2DiskOutlivesItsGateway writes to ext4 and XFS on separate volumes and verifies the data.
// Meanwhile it kills the helpers and all gateways, restarts one gateway at once, and later kills
// one permanently. The file systems grow with their volumes. With rounds, it also kills the
// gateways under running helpers, cuts the link to one, and pauses one for 45 s. No request may
// fail or take long.
func TestA2DiskOutlivesItsGateway(t *testing.T) {
	s := newFixture(t)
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
	events, most := []string{"helper", "failover"}, testutil.Limit(maxPauseBusy)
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
