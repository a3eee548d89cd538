package timeparse

import (
	"cmp"
	"fmt"
	"strings"
	"time"
	_ "time/tzdata" // the container image has no zone files
)

// zone is the default zone, for times that do not specify one.
type zone struct {
	location *time.Location
	err      error // set if the zone is unknown; location is then UTC, and must not be used as the default
}

const zoneAdvice = "add an offset such as +02:00, UTC, or a zone such as Europe/Paris"

func loadZone(name string) zone {
	location, err := time.LoadLocation(name)
	if err != nil || location == time.Local {
		return zone{time.UTC, fmt.Errorf("the time zone %q is unknown: %s", name, zoneAdvice)}
	}
	return zone{location: location}
}

// localZone returns the zone chosen, with an error if Go fell back to UTC because tz is unknown.
func localZone(chosen *time.Location, tz string) zone {
	if tz = strings.TrimPrefix(tz, ":"); chosen.String() == "UTC" && tz != "" && tz != "UTC" && tz != "UTC0" {
		return zone{time.UTC, fmt.Errorf("TZ=%s is not a known time zone: correct it, or %s", tz, zoneAdvice)}
	}
	return zone{location: chosen}
}

// abbreviations maps the zone abbreviations that have one meaning worldwide to their offsets in
// minutes.
var abbreviations = map[string]int{
	"WET": 0, "WEST": 60, "CET": 60, "CEST": 120, "MET": 60, "MEST": 120, "MEZ": 60, "MESZ": 120, "EET": 120, "EEST": 180, "MSK": 180,
	"WAT": 60, "CAT": 120, "SAST": 120, "EAT": 180, "IDT": 180, "PKT": 300, "WIB": 420, "WITA": 480, "WIT": 540,
	"HKT": 480, "SGT": 480, "JST": 540, "KST": 540, "AWST": 480, "ACST": 570, "ACDT": 630, "CHST": 600, "AEST": 600, "AEDT": 660, "NZST": 720, "NZDT": 780,
	"NST": -210, "NDT": -150, "ADT": -180, "EST": -300, "EDT": -240, "MST": -420, "MDT": -360, "PDT": -420,
	"AKST": -540, "AKDT": -480, "HST": -600, "HDT": -540,
}

// ambiguous are abbreviations with several meanings. They are accepted only if the local zone uses them.
var ambiguous = map[string]string{
	"AST": "-04:00 (Atlantic) or +03:00 (Arabia)",
	"BST": "+01:00 (Britain) or +06:00 (Bangladesh)",
	"CDT": "-05:00 (North America) or -04:00 (Cuba)",
	"CST": "-06:00 (North America), +08:00 (China) or -05:00 (Cuba)",
	"IST": "+05:30 (India), +01:00 (Ireland) or +02:00 (Israel)",
	"PST": "-08:00 (North America) or +08:00 (Philippines)",
}

func isUTC(name string) bool { return name == "Z" || name == "UT" || name == "UTC" || name == "GMT" }

// isAbbreviation reports whether a word is a known abbreviation, or is in capitals like one.
func isAbbreviation(word string) bool {
	name := strings.ToUpper(word)
	_, known := abbreviations[name]
	return word == name || known || ambiguous[name] != "" || isUTC(name)
}

// location returns the zone that the fields name, or else the local one.
func (f *fields) location(now time.Time, local zone) (*time.Location, error) {
	name := strings.ToUpper(f.zoneName)
	switch {
	case f.offset != nil && (name == "Z" || strings.Contains(name, "/")):
		return nil, errForm
	case f.offset != nil && !isAbbreviation(f.zoneName):
		// It may be a month in another language: "mar 07 abr" is a Tuesday in April.
		return nil, fmt.Errorf("%s is not an English month or weekday, or a known time zone: give the date as YYYY-MM-DD", f.zoneName)
	case f.offset != nil: // an explicit offset overrides an abbreviation next to it
		return f.offset, nil
	case name == "":
		return local.location, local.err
	case isUTC(name):
		return time.UTC, nil
	case strings.Contains(name, "/"):
		z := loadZone(f.zoneName)
		return z.location, z.err
	}
	// An abbreviation's offset can change over the years, so look at the local zone around that date.
	around := now
	if f.month != 0 {
		around = time.Date(cmp.Or(f.year, now.Year()), f.month, f.day, f.hour, f.minute, 0, 0, local.location)
	}
	for _, months := range []int{0, -3, 3, 6} {
		if used, offset := around.AddDate(0, months, 0).In(local.location).Zone(); strings.EqualFold(used, name) {
			return time.FixedZone(used, offset), nil
		}
	}
	if minutes, ok := abbreviations[name]; ok {
		return time.FixedZone(name, minutes*60), nil
	}
	if meanings, ok := ambiguous[name]; ok {
		return nil, fmt.Errorf("%s can mean %s: write the offset instead", name, meanings)
	}
	return nil, fmt.Errorf("%s is not a known time zone: remove it, and %s", f.zoneName, zoneAdvice)
}
