package cli

import (
	"io"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/testutil"
)

func TestBenchWarnsWithJSONOutput(t *testing.T) {
	var stderr strings.Builder
	app := newApp("v-test", io.Discard, &stderr)
	app.Command("bench").Action = func(c *cli.Context) error {
		cfg, err := benchConfig(c)
		testutil.Must(t, err)
		cfg.Warn("another run")
		return nil
	}
	testutil.Must(t, app.RunContext(t.Context(), []string{"sextant", "bench", "--output", "json"}))
	if !strings.Contains(stderr.String(), "warning: another run") {
		t.Errorf("standard error has %q", &stderr)
	}
}
