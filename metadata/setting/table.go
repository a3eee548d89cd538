package setting

// all holds the settings in table order. Only add writes to it.
var all []*Setting

// The table of settings. To add a setting, add a line here, and read its value from Values. Members
// that run older builds store the value without knowing the setting. All members must reach the
// same state, so if the state machine itself depends on a setting (as on KeepEvents), its default
// and range may change only with the cluster version.
var (
	PlaceUpTo   = add("place-up-to", Percent, 75, 10, 80, "how full a disk may be and still get new groups")
	DownAfter   = add("down-after", Seconds, 3, 3, minute, "time without a heartbeat until a node is down")
	LostAfter   = add("lost-after", Seconds, 10*minute, minute, 30*day, "time until status advises replacing a node that is down")
	RepairAfter = orOff(add("repair-after", OrOff, 10*minute, 5, 30*day, "time until a failed node's copies are rebuilt"))
	// ZoneReduceAfter controls when a zone is dropped. It does not cause copies to be rebuilt.
	ZoneReduceAfter = orOff(add("zone-reduce-after", OrOff, 60*minute, 5, 30*day, "time until attached volumes drop a failed zone"))

	RepairRate  = add("repair-rate", Bytes, 2<<30, 16<<20, 2<<30, "bytes that each daemon may copy per second for repair")
	BackupEvery = add("backup-every", Seconds, 5, 1, 60*minute, "how long a write may wait before it is backed up")
	// BackupVerify is off by default, because reading a store can cost more than keeping it.
	BackupVerify = orOff(add("backup-verify", OrOff, 0, minute, 3650*day, "how often all data in the backup is read back"))

	KeepSeconds = retention("s", add("keep-seconds", Seconds, 7*day, minute, 3650*day, "how long the backup keeps every restore point"))
	KeepDays    = retention("d", add("keep-days", Seconds, 30*day, 0, 3650*day, "how long the backup keeps the end of each day"))
	KeepWeeks   = retention("w", add("keep-weeks", Seconds, 90*day, 0, 3650*day, "how long the backup keeps the end of each week"))
	KeepDeleted = retention("", add("keep-deleted", Seconds, 7*day, 0, 365*day, "how long a deleted volume can be undeleted"))
	KeepEvents  = add("keep-events", Count, 4096, 100, 16384, "number of events kept")
)

// orOff allows a setting to be 0, whatever its range.
func orOff(s *Setting) *Setting {
	s.Off = true
	return s
}

// retention marks a setting that says how long data is kept. bareUnit is the unit that its name implies, if any.
func retention(bareUnit string, s *Setting) *Setting {
	s.retention, s.bareUnit = true, bareUnit
	return s
}

const (
	minute = 60
	day    = 24 * 60 * minute
)

func add(name string, unit Unit, standard, least, most Value, meaning string) *Setting {
	s := &Setting{Name: name, Unit: unit, Standard: standard, Least: least, Most: most, Meaning: meaning}
	all = append(all, s)
	return s
}
