package sizebench

import (
	"fmt"
	"testing"

	"github.com/sextantdisk/sextant/internal/testutil"
)

// The reference disk, to which the measurements are extrapolated. Sizes are in bytes.
const (
	Disk      = 8e12
	Live      = 0.7 * Disk
	Index     = Live * 12 / 4096
	Load      = 100e6 // bytes per second that clients write to it
	Bandwidth = 500e6 // bytes per second that it reads
)

// Job is a background job, with a limit on its cost.
type Job struct {
	Name string
	// Size is the smaller of the two sizes, in the given Unit.
	Size int
	Unit string
	// Slow leaves the larger size to the soak tier.
	Slow bool
	// Figure says what Measure returns.
	Figure  string
	Measure func(t *testing.T, size int) float64
	// Limit is the highest figure that passes, or the lowest if AtLeast is set.
	Limit   float64
	AtLeast bool
	// Reference returns what the figure at the larger size means for the reference disk.
	Reference func(figure float64) string
}

// Run measures the job at both sizes. With -v it prints a row of the table, with tabs between the columns.
func Run(t *testing.T, j Job) {
	t.Helper()
	sizes, bound := []int{j.Size, 10 * j.Size}, "at most"
	if j.Slow && !testutil.Soak {
		sizes = sizes[:1]
	}
	if j.AtLeast {
		bound = "at least"
	}
	var figures []float64
	for _, size := range sizes {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			got := j.Measure(t, size)
			figures = append(figures, got)
			if ok := j.AtLeast && got >= j.Limit || !j.AtLeast && got <= j.Limit; !ok {
				t.Errorf("%s, %d %s: %.3g %s, want %s %g", j.Name, size, j.Unit, got, j.Figure, bound, j.Limit)
			}
		})
	}
	if testing.Verbose() && len(figures) == 2 {
		fmt.Printf("%s\t%d, %d %s\t%s\t%.3g, %.3g\t%s %g\t%s\n",
			j.Name, sizes[0], sizes[1], j.Unit, j.Figure, figures[0], figures[1], bound, j.Limit, j.Reference(figures[1]))
	}
}

// Time formats how long it takes to move n bytes at rate bytes per second.
func Time(n, rate float64) string {
	switch seconds := n / rate; {
	case seconds >= 3600:
		return fmt.Sprintf("%.1f h", seconds/3600)
	case seconds >= 120:
		return fmt.Sprintf("%.0f min", seconds/60)
	default:
		return fmt.Sprintf("%.0f s", seconds)
	}
}
