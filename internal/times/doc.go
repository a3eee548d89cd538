// Package times parses and prints the times that commands and the console exchange with people.
//
// Parse accepts what people type ("14:03", "yesterday 18:00", "10m ago") and what psql, date, journalctl,
// systemctl and Go programs print. It never guesses: an unknown zone, an ambiguous abbreviation, and a
// time that a clock change repeated or skipped are errors. Everything that this package prints has its
// zone, and parses to the same second on any machine. The zone database is embedded, because containers
// often have none.
//
// Non-job: whether a backup has a restore point at that time.
//
// Goroutines: none; all functions may be called from any.
package times
