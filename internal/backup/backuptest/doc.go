// Package backuptest runs a real metadata leader and a store in memory, for tests of the backup.
//
// Use it inside a testing/synctest bubble, so that waits of minutes or months take no time.
// It has no volumes with data: Upload stores small packs in place of a gateway. It starts no goroutines.
package backuptest
