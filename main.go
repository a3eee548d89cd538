// Command sextant is Sextant's only binary. It contains the daemons and the admin commands.
package main

import (
	"cmp"
	_ "embed"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/sextantdisk/sextant/cli"
	"github.com/sextantdisk/sextant/internal/timerslack"
)

//go:embed VERSION
var versionFile string

// version overrides versionFile if the build sets it.
var version string

// slack is the kernel timer slack for each daemon's command. It bounds how late Go's sysmon thread
// may wake to hand a blocked system call's processor to another thread. The threads of a gateway
// ("nbd") rarely block for long.
var slack = map[string]time.Duration{
	"dev": time.Millisecond, "nbd": time.Millisecond, "metadata": time.Millisecond, "segment": 5 * time.Millisecond,
}

func main() {
	if len(os.Args) > 1 {
		if err := timerslack.Widen(slack[os.Args[1]]); err != nil {
			fmt.Fprintln(os.Stderr, "sextant:", err) // not fatal; the daemon is only slower
		}
	}
	os.Exit(cli.Main(cmp.Or(version, strings.TrimSpace(versionFile)), os.Args, os.Stdout, os.Stderr))
}
