//go:build system

package integration

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/block"
)

// TestH36CommandsNameTheClient checks each command that says who uses a volume.
func TestH36CommandsNameTheClient(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Extra: rollingLogs()})
	sextant, _ := operator(t, c)
	sextant("cluster", "set", "backup="+t.TempDir())
	mustCreate(t, c, "v")
	conn := dial(t, c.URI(0, "v/web17"))
	busy := regexp.MustCompile(`\nv +web17 +\S+ +0 +[\d.]+ +0B/s +[1-9]\S+/s +- +[\d.]+m?s\n`)
	await(t, time.Minute, "shown by top", func() bool {
		if err := conn.Write(make([]byte, block.Size), 0); err != nil {
			t.Fatal(err)
		}
		return busy.MatchString(sextant("top"))
	})
	for command, want := range map[string]string{
		"volume show v":                         `\nconnected +web17 at 127\.0\.0\.1:\d+\n`,
		"volume show v --json":                  `(?s)"clients": null.*"connected": \{.*"name": "web17"`,
		"volume list":                           `\nv .* web17 `,
		"status":                                `\nGATEWAY +ZONE +UP +VOLUMES +CLIENTS .*\n\S+ +zone-0 +up +1 +1 `,
		"top --json --count 2 --interval 100ms": `(?s)"web17".*"p99_seconds".*"web17"`,
	} {
		await(t, time.Minute, "shown by "+command, func() bool { // the lease lapses if the gateway stalls
			out := sextant(strings.Fields(command)...)
			shown := regexp.MustCompile(want).MatchString(out)
			if !shown {
				t.Logf("sextant %s does not match %s:\n%s", command, want, out)
			}
			return shown
		})
	}
	for _, args := range [][]string{{"volume", "delete", "v"}, {"volume", "rename", "v", "w"}, {"volume", "rollback", "v", "--time", "1s ago"}} {
		if _, err := c.Sextant(t.Context(), args...); err == nil || !strings.Contains(err.Error(), "volume v is in use by web17 at 127.0.0.1:") {
			t.Errorf("sextant %v: %v", args, err)
		}
	}
	conn.Close()
	await(t, time.Minute, "shown as gone", func() bool {
		return regexp.MustCompile(`\nconnected +none\n`).MatchString(sextant("volume", "show", "v"))
	})
}
