package lint

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestTreeUnitOrder checks the order in which systemd stops the packaged units, which is the
// reverse of After=. A unit that writes must stop before the units that carry its writes.
func TestTreeUnitOrder(t *testing.T) {
	units, err := filepath.Glob(filepath.Join(root, "systemd", "*.service"))
	if err != nil || len(units) == 0 {
		t.Fatalf("no units: %v", err)
	}
	after := map[string][]string{}
	for _, file := range units {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		unit := filepath.Base(file)
		for line := range strings.Lines(strings.ReplaceAll(string(text), "@%i", "@")) {
			key, value, _ := strings.Cut(line, "=")
			for _, other := range strings.Fields(value) {
				switch key {
				case "After":
					after[unit] = append(after[unit], other)
				case "Before":
					after[other] = append(after[other], unit)
				}
			}
		}
	}
	for _, order := range [][2]string{
		{"sextant-attach@.service", "sextant-attach-helper@.service"},
		{"sextant-attach-helper@.service", "sextant-nbd.service"},
		{"sextant-attach-helper@.service", "sextant-nbd.socket"},
		{"sextant-attach-helper@.service", "network-online.target"},
		{"libvirt-guests.service", "sextant-nbd.service"},
		{"sextant-nbd.service", "network-online.target"},
		{"sextant-segment@.service", "network-online.target"},
		{"sextant-metadata@.service", "network-online.target"},
	} {
		if !slices.Contains(after[order[0]], order[1]) {
			t.Errorf("nothing makes %s stop before %s", order[0], order[1])
		}
	}
}

// TestTreeDropIns checks that a page about drop-ins names the section of their settings. systemd
// ignores a setting that is outside its section.
func TestTreeDropIns(t *testing.T) {
	for page, text := range documents(t) {
		if !strings.Contains(text, "systemctl edit") && !strings.Contains(text, "drop-in") {
			continue
		}
		for setting, section := range map[string]string{"After=": "[Unit]", "Environment=": "[Service]", "ReadWritePaths=": "[Service]"} {
			if strings.Contains(text, setting) && !strings.Contains(text, section) {
				t.Errorf("%s: say that %s belongs under %s", page, setting, section)
			}
		}
	}
}
