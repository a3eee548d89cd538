// Package login knows who may look at the console, by name and password (V1).
//
// Non-job: it asks nobody for a password; browsers do, when package console has them.
//
// Invariants: only a whole file adds users. One that is being written, or has a mistake, can only remove them.
// Nobody learns from how long an answer takes which names there are. Strangers who guess take one processor at most,
// and hold up nobody who is known.
//
// Goroutines: none. A Book may be used from any.
package login
