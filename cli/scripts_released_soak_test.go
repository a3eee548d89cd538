//go:build soak

package cli_test

import "testing"

func TestReleasedSystemScriptsOnTerminal(t *testing.T) {
	runReleasedScripts(t, true, releasedScript.system)
}
