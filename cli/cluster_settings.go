package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/admin"
	"github.com/sextantdisk/sextant/internal/backup/store"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	"github.com/sextantdisk/sextant/internal/suggest"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/setting"
)

// settingJSON is a setting in JSON output. Its numbers are in Unit: percent, seconds, or none.
type settingJSON struct {
	Name    string `json:"name"`
	Unit    string `json:"unit"`
	Value   uint64 `json:"value"`
	Default uint64 `json:"default"`
	Least   uint64 `json:"least"`
	Most    uint64 `json:"most"`
	Meaning string `json:"meaning"`
	Text    string `json:"text,omitempty"` // the value, if the unit is text
}

func toSettingJSON(s metadata.SettingInForce) settingJSON {
	return settingJSON{
		Name: s.Name, Unit: string(s.Unit), Value: uint64(s.Value), Default: uint64(s.Standard),
		Least: uint64(s.Least), Most: uint64(s.Most), Meaning: s.Meaning, Text: s.Text,
	}
}

// findSetting returns the named setting, or the zero value if the metadata service does not know it.
func findSetting(all []metadata.SettingInForce, name string) metadata.SettingInForce {
	s, _ := sliceutil.Find(all, func(s metadata.SettingInForce) bool { return s.Name == name })
	return s
}

func settingsTable(w *tabwriter.Writer, settings []metadata.SettingInForce) {
	printRow(w, "SETTING", "VALUE", "DEFAULT", "RANGE", "MEANING")
	for _, s := range settings {
		if s.Unit == setting.Text {
			printRow(w, s.Name, displayValue(s), "none", "", s.Meaning)
			continue
		}
		printRow(w, s.Name, s.Unit.Text(s.Value), s.Unit.Text(s.Standard), s.Unit.Text(s.Least)+" to "+s.Unit.Text(s.Most), s.Meaning)
	}
}

// displayValue formats a setting's value as a user would type it.
func displayValue(s metadata.SettingInForce) string {
	if s.Unit == setting.Text {
		return cmp.Or(s.Text, "none")
	}
	return s.Unit.Text(s.Value)
}

// normalizeStoreAddress returns value in the form to be stored. It validates backup store
// addresses, which the metadata service cannot do, and makes directory paths absolute.
func normalizeStoreAddress(name, value string) (string, error) {
	isStore := name == setting.Backup.Name || name == setting.BackupBegun.Name
	if !isStore || slices.Contains([]string{"default", "none", "off"}, strings.ToLower(strings.TrimSpace(value))) {
		return value, nil
	}
	at, err := store.ParseAddress(value)
	return at.String(), err
}

// withExplicitUnit adds the unit to the value of a retention setting, because metadata servers of
// earlier releases read a bare number as seconds.
func withExplicitUnit(name, value string) (string, error) {
	if !slices.Contains([]string{setting.KeepDays.Name, setting.KeepWeeks.Name, setting.KeepDeleted.Name}, name) {
		return value, nil
	}
	change, err := setting.Read(name, value)
	if err != nil || change.Standard {
		return value, err
	}
	return change.Setting.Unit.Text(change.Value), nil
}

// refuseMonths refuses keep-days or keep-weeks of a few minutes, if keep-seconds is longer. Such a
// value keeps nothing, and the user probably meant months.
func refuseMonths(current []metadata.SettingInForce, typed map[string]string) error {
	keepSeconds := findSetting(current, setting.KeepSeconds.Name).Value
	if change, err := setting.Read(setting.KeepSeconds.Name, typed[setting.KeepSeconds.Name]); err == nil {
		keepSeconds = change.Value
	}
	for _, name := range []string{setting.KeepDays.Name, setting.KeepWeeks.Name} {
		number, minutes := strings.CutSuffix(strings.ToLower(strings.TrimSpace(typed[name])), "m")
		if n, err := strconv.ParseUint(number, 10, 8); err == nil && minutes && n > 0 && setting.Value(n*60) < keepSeconds {
			return fmt.Errorf("%s=%dm means minutes. For months, write %s=%dd; for minutes, write %s=%ds", name, n, name, n*365/12, name, n*60)
		}
	}
	return nil
}

// setSettings changes the given settings atomically.
func setSettings(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	for c.Bool("wait") {
		if _, err := m.Settings(ctx); !errors.Is(err, block.Unavailable) || !clock.Sleep(ctx, clock.Real(), statusPollInterval) {
			break
		}
	}
	reading, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	before, err := m.Settings(reading)
	if err != nil {
		return err
	}
	var changes []metadata.SettingText
	typed := map[string]string{}
	for _, arg := range c.Args().Slice() {
		name, value, given := strings.Cut(arg, "=")
		name = strings.TrimSpace(name)
		if err := checkSettingName(before, name); err != nil {
			return usagef(c, "%v", err)
		}
		if !given || value == "" {
			return usagef(c, "%s has no value: write %s=VALUE, or %s=default", name, name, name)
		}
		typed[name] = value
		if value, err = normalizeStoreAddress(name, value); err != nil {
			return usagef(c, "%v", err)
		}
		if value, err = withExplicitUnit(name, value); err != nil {
			return usagef(c, "%v", err)
		}
		changes = append(changes, metadata.SettingText{Name: name, Value: value})
	}
	if err := refuseMonths(before, typed); err != nil {
		return usagef(c, "%v", err)
	}
	if c.Bool("keep-copies") {
		if changes, err = admin.WithoutFewerCopies(reading, m, changes, warner(c)); err != nil {
			return err
		}
		if len(changes) == 0 {
			return printResult(c, jsonList(before, toSettingJSON), nil)
		}
	}
	changes, encryption, err := withBackupKey(ctx, c, m, findSetting(before, setting.Backup.Name).Text, changes) // may prompt
	if err != nil {
		return err
	}
	ctx, cancel = context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	after, err := m.SetSettings(ctx, changes)
	if errors.Is(err, block.Invalid) {
		return usagef(c, "%v", err)
	}
	if err != nil {
		return err
	}
	for i, s := range after {
		switch asked := slices.ContainsFunc(changes, func(t metadata.SettingText) bool { return t.Name == s.Name }); {
		case !asked:
		case i < len(before) && before[i].Name == s.Name && displayValue(before[i]) != displayValue(s):
			notef(c, "%s changed from %s to %s", s.Name, displayValue(before[i]), displayValue(s))
		default:
			notef(c, "%s is %s", s.Name, displayValue(s))
		}
	}
	if encryption != "" {
		notef(c, "%s", encryption)
	}
	if retentionShortened(before, after) {
		notef(c, "restore points older than the new limit will be deleted from the backup. To see how many, run: sextant backup gc --dry-run")
	}
	return printResult(c, jsonList(after, toSettingJSON), nil)
}

// retentionShortened reports whether any retention period for restore points was shortened.
func retentionShortened(before, after []metadata.SettingInForce) bool {
	return slices.ContainsFunc([]string{setting.KeepSeconds.Name, setting.KeepDays.Name, setting.KeepWeeks.Name}, func(name string) bool {
		return findSetting(after, name).Value < findSetting(before, name).Value
	})
}

// checkSettingName returns an error that lists the valid settings if name is not one of them.
func checkSettingName(settings []metadata.SettingInForce, name string) error {
	names := sliceutil.Map(settings, func(s metadata.SettingInForce) string { return s.Name })
	if slices.Contains(names, name) {
		return nil
	}
	if slices.Contains([]string{"keep-hours", "keep-months", "keep-years", "keep-zone"}, name) {
		return fmt.Errorf("unknown setting %q: set this for each volume, with 'sextant volume set VOLUME --keep'", name)
	}
	return fmt.Errorf("unknown setting %q%s (valid settings: %s)", name, suggest.DidYouMean(suggest.Closest(name, names)), strings.Join(names, ", "))
}
