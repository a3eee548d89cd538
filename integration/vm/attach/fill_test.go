//go:build soak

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

// growTo is how many GiB a volume has in the end that begins with one; 0: a smaller one grows once.
var growTo = flag.Int("grow.to", 0, "GiB that a volume of 1 GiB grows to by itself")

//go:embed guest/grow.sh
var growScript string

// TestH22FileSystemIsFilled while its volume grows by itself. The kernel sees each new size, and all
// that was written is there in the end. A volume grows once a minute.
func TestH22FileSystemIsFilled(t *testing.T) {
	first, last, within := 512, 1536, 6*time.Minute
	if *growTo > 0 {
		first, last, within = 1024, 1024**growTo, time.Duration(*growTo)*5*time.Minute
	}
	steps := 0
	newStage(t).run(t, within, vm.Options{Script: fmt.Sprintf("first=%d last=%d\n", first, last) + growScript, Tools: append([]string{"resize2fs"}, ext4Tools...), OnLine: func(line string) {
		if strings.HasPrefix(line, "@@ grown") {
			steps++
			t.Log(line)
		}
	}})
	if want := max(1, *growTo-1); steps != want {
		t.Errorf("it has grown %d times, want %d", steps, want)
	}
}
