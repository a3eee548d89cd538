package timeparse

import (
	"regexp"
	"strconv"
	"strings"
	"time"
)

// fields are the parts of a written time. Tools print them in many orders, but each part can be
// recognized by its form. Absent parts are zero.
type fields struct {
	year        int
	month       time.Month
	day         int
	weekday     string // as time.Weekday prints it
	relativeDay string // "today" or "yesterday"

	hasClock             bool
	hour, minute, second int
	fraction             string // the digits after the second

	offset   *time.Location // a numeric offset
	zoneName string         // an abbreviation, or a name in the zone database
	utcClock string         // the same time in UTC, as Format appends it
}

var (
	monotonicSuffix = regexp.MustCompile(` m=[+-][\d.]+$`) // appended by Go's Time.String
	utcSuffix       = regexp.MustCompile(`(?i) \((\d\d:\d\d:\d\d) UTC\)$`)
	isoSeparator    = regexp.MustCompile(`(?i)^(\d{4}-\d\d-\d\d)T(\d)`)
	spacedMeridiem  = regexp.MustCompile(`(?i)(\d) ([ap]m)\b`)

	yearFirst  = regexp.MustCompile(`^(\d{4})[-/](\d\d)[-/](\d\d)(z)?$`)
	dayFirst   = regexp.MustCompile(`^(\d\d)\.(\d\d)\.(\d{4})$`)
	clockWord  = regexp.MustCompile(`^(\d\d?)(?::(\d\d)(?::(\d\d)(?:[.,](\d+))?)?)?([ap]m)?(z|[+-][\d:]+)?$`)
	dayWord    = regexp.MustCompile(`^(0?[1-9]|[1-3]\d)(?:st|nd|rd|th)?$`)
	yearWord   = regexp.MustCompile(`^[1-9]\d{3}$`)
	offsetWord = regexp.MustCompile(`^(?:utc|gmt)?([+-])(\d\d?)(?::?([0-5]\d))?$`)
	zoneWord   = regexp.MustCompile(`^(?:z|[a-z]{2,5}|[a-z]+(?:/[a-z0-9_+-]+){1,2})$`)
)

// scan splits text into its parts. A part that is unknown or occurs twice is an error.
func (f *fields) scan(text string) error {
	text = monotonicSuffix.ReplaceAllString(text, "")
	if m := utcSuffix.FindStringSubmatch(text); m != nil {
		text, f.utcClock = strings.TrimSuffix(text, m[0]), m[1]
	}
	text = isoSeparator.ReplaceAllString(text, "$1 $2")
	text = spacedMeridiem.ReplaceAllString(text, "$1$2")
	for word := range strings.FieldsSeq(text) {
		if !f.take(strings.TrimSuffix(word, ",")) {
			return errForm
		}
	}
	return nil
}

func (f *fields) take(word string) bool {
	lower := strings.ToLower(word)
	if m := yearFirst.FindStringSubmatch(lower); m != nil {
		return f.takeDate(m[1], m[2], m[3]) && (m[4] == "" || setOnce(&f.zoneName, "Z"))
	}
	if m := dayFirst.FindStringSubmatch(lower); m != nil {
		return f.takeDate(m[3], m[2], m[1])
	}
	if m := clockWord.FindStringSubmatch(lower); m != nil && m[2]+m[5] != "" {
		return f.takeClock(m[1], m[2], m[3], m[4], m[5]) && (m[6] == "" || f.take(m[6]))
	}
	if m := dayWord.FindStringSubmatch(lower); m != nil {
		return setOnce(&f.day, number(m[1]))
	}
	if m := offsetWord.FindStringSubmatch(lower); m != nil {
		return f.takeOffset(m[1], number(m[2]), number(m[3]))
	}
	for month := time.January; month <= time.December; month++ {
		if abbreviates(lower, month.String()) {
			return setOnce(&f.month, month)
		}
	}
	for day := time.Sunday; day <= time.Saturday; day++ {
		if abbreviates(lower, day.String()) {
			return setOnce(&f.weekday, day.String())
		}
	}
	switch {
	case lower == "at":
		return true
	case lower == "today" || lower == "yesterday":
		return setOnce(&f.relativeDay, lower)
	case yearWord.MatchString(lower):
		return setOnce(&f.year, number(lower))
	}
	return zoneWord.MatchString(lower) && setOnce(&f.zoneName, word)
}

func (f *fields) takeDate(year, month, day string) bool {
	return setOnce(&f.year, number(year)) && setOnce(&f.month, time.Month(number(month))) && setOnce(&f.day, number(day))
}

func (f *fields) takeClock(hour, minute, second, fraction, meridiem string) bool {
	f.hour, f.minute, f.second, f.fraction = number(hour), number(minute), number(second), fraction
	if meridiem != "" {
		if f.hour > 12 {
			return false
		}
		if f.hour %= 12; meridiem == "pm" {
			f.hour += 12
		}
	}
	return f.hour < 24 && f.minute < 60 && f.second < 60 && setOnce(&f.hasClock, true)
}

// takeOffset records a UTC offset, and reports whether it is valid. The same offset may appear
// twice, because Go prints "+0400 +04" for a zone without an abbreviation.
func (f *fields) takeOffset(sign string, hours, minutes int) bool {
	seconds := (hours*60 + minutes) * 60
	if sign == "-" {
		seconds = -seconds
	}
	if f.offset != nil {
		_, known := time.Time{}.In(f.offset).Zone()
		return known == seconds
	}
	f.offset = time.FixedZone("", seconds)
	return hours < 24
}

// setOnce stores value in field and returns true, unless field is already set or value is zero.
func setOnce[T comparable](field *T, value T) bool {
	var zero T
	if *field != zero || value == zero {
		return false
	}
	*field = value
	return true
}

func abbreviates(word, name string) bool {
	return len(word) >= 3 && strings.HasPrefix(strings.ToLower(name), word)
}

func number(digits string) int {
	n, _ := strconv.Atoi(digits)
	return n
}

// nanoseconds converts the digits after a decimal point.
func nanoseconds(digits string) int { return number((digits + "000000000")[:9]) }
