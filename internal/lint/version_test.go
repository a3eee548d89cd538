package lint

import (
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/internal/release"
)

// TestTreeVersions checks that the chart, the changelog and the table of releases agree with the
// file VERSION and with package release.
func TestTreeVersions(t *testing.T) {
	const table = "docs/reference/releases.md"
	wantLine := func(file, start string) {
		t.Helper()
		if !strings.Contains(readFile(t, file), "\n"+start) {
			t.Errorf("%s needs a line that starts with %q", file, start)
		}
	}
	version := strings.TrimSpace(readFile(t, "VERSION"))
	wantLine("deploy/chart/Chart.yaml", "version: "+strings.TrimPrefix(version, "v")+"\n")
	wantLine("deploy/chart/Chart.yaml", "appVersion: "+version+"\n")
	wantLine("CHANGELOG.md", "## "+version+"\n")
	wantLine(table, "| "+version+" | this tree | "+treeIndex(t).values["metadata.Level"]+" |")
	for _, r := range release.Earlier() {
		wantLine(table, "| "+r.Version+" | "+r.Commit+" |")
		if r.Version == version {
			t.Errorf("%s is already released: raise the number in VERSION", version)
		}
	}
}
