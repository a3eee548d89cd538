package setting_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata/setting"
)

// TestTable checks that setting names are unique, and that each setting's values can be printed and
// parsed back.
func TestTable(t *testing.T) {
	seen := map[string]bool{}
	for _, s := range setting.All() {
		if seen[s.Name] || s.Meaning == "" || s.Least > s.Standard && !s.Off || s.Standard > s.Most {
			t.Errorf("%+v", s)
		}
		seen[s.Name] = true
		for _, v := range []setting.Value{s.Standard, s.Least, s.Most} {
			got, err := setting.Read(s.Name, s.Unit.Text(v))
			if err != nil || got.Value != v || got.Setting != s || got.Standard {
				t.Errorf("%s=%s is read as %+v, %v", s.Name, s.Unit.Text(v), got, err)
			}
		}
	}
}

// TestTextSettings checks that a text setting keeps its value, except for the words that clear it.
func TestTextSettings(t *testing.T) {
	for text, want := range map[string]string{" s3://b/x ": "s3://b/x", "None": "", "off": "", "default": "", "": ""} {
		got, err := setting.Read("backup", text)
		if err != nil || got.Word != setting.Backup || got.Text != want || got.Standard != (want == "") {
			t.Errorf("backup=%s is read as %+v, %v", text, got, err)
		}
	}
	if _, err := setting.Read("backup", strings.Repeat("x", setting.MaxWord+1)); !errors.Is(err, block.Invalid) {
		t.Errorf("a text without end: %v", err)
	}
}

func TestRead(t *testing.T) {
	for name, texts := range map[string]map[string]setting.Value{
		"place-up-to":  {"80%": 80, "80": 80, " 80 % ": 80},
		"lost-after":   {"20m": 1200, "2h": 7200, "1h30": 5400, "90": 90, "1 day": 86400},
		"keep-events":  {"1000": 1000},
		"keep-seconds": {"90": 90, "2d": 2 * 86400},
		"keep-days":    {"60": 60 * 86400, " 1.5 ": 36 * 3600, "2w": 14 * 86400, "0": 0},
		"keep-weeks":   {"12": 84 * 86400, "180d": 180 * 86400},
		"keep-deleted": {"0": 0, "12h": 12 * 3600},
		"repair-after": {"10m": 600, "off": 0, "Off": 0, "0": 0, "5s": 5},
		"repair-rate":  {"200MiB": 200 << 20, "200MiB/s": 200 << 20, "1g": 1 << 30},
	} {
		for text, want := range texts {
			if got, err := setting.Read(name, text); err != nil || got.Value != want {
				t.Errorf("%s=%s is %+v, %v; want %d", name, text, got, err, want)
			}
		}
	}
	if got, err := setting.Read("lost-after", "Default"); err != nil || !got.Standard || got.Value != setting.LostAfter.Standard {
		t.Errorf("the default is %+v, %v", got, err)
	}
	for _, c := range []struct {
		name, text string
		kind       block.Kind
		saying     string
	}{
		{"lost-afer", "20m", block.NotFound, "the settings are place-up-to, down-after, lost-after"},
		{"keep-days", "2592000", block.Invalid, `"2592000" is not a period of at most 3650d: a number without a unit counts days`},
		{"keep-weeks", "3600", block.Invalid, `"3600" is not a period of at most 3650d: a number without a unit counts weeks`},
		{"lost-after", "soon", block.Invalid, `lost-after: time "soon" is not understood`},
		{"lost-after", "90.5s", block.Invalid, "not a whole number of seconds"},
		{"lost-after", "5s", block.Invalid, "lost-after must be 1m to 30d, not 5s"},
		{"place-up-to", "0.8", block.Invalid, "not a whole number, such as 80%"},
		{"place-up-to", "-5%", block.Invalid, "not a whole number"},
		{"place-up-to", "81%", block.Invalid, "place-up-to must be 10% to 80%, not 81%"},
		{"repair-after", "4s", block.Invalid, "repair-after must be 5s to 30d, not 4s"},
		{"repair-rate", "1MiB", block.Invalid, "repair-rate must be 16MiB to 2GiB, not 1MiB"},
		{"backup-verify", "90", block.Invalid, "backup-verify: 90 has no unit: write 90d"},
		{"keep-deleted", "7", block.Invalid, "keep-deleted: 7 has no unit: write 7d"},
		{"keep-days", "86400", block.Invalid, `keep-days: "86400" is not a period of at most 3650d`},
		{"keep-events", "", block.Invalid, "not a whole number, such as 4096"},
		{"keep-events", "99999999999999999999", block.Invalid, "not a whole number"},
	} {
		if _, err := setting.Read(c.name, c.text); !errors.Is(err, c.kind) || !strings.Contains(err.Error(), c.saying) {
			t.Errorf("%s=%s: %v; want %q", c.name, c.text, err, c.saying)
		}
	}
}

// TestValuesOfOtherBuilds checks that a value that a newer build allowed is clamped to this build's
// range, and that an unknown unit is printed as it is.
func TestValuesOfOtherBuilds(t *testing.T) {
	v := setting.Values{"place-up-to": 95, "lost-after": 1, "of-the-future": 7}
	if v.Of(setting.PlaceUpTo) != setting.PlaceUpTo.Most || v.Time(setting.LostAfter) != time.Minute || v.Of(setting.KeepEvents) != 4096 {
		t.Errorf("%d %v %d", v.Of(setting.PlaceUpTo), v.Time(setting.LostAfter), v.Of(setting.KeepEvents))
	}
	if v := (setting.Values{"repair-after": 0}); v.Of(setting.RepairAfter) != 0 {
		t.Error("what was turned off is on")
	}
	if _, given := v.Given(setting.DownAfter); given {
		t.Error("a setting that was never set counts as set")
	}
	if got := setting.Unit("furlongs").Text(3); got != "3 furlongs" {
		t.Errorf("an unknown unit is shown as %q", got)
	}
}
