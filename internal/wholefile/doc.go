// Package wholefile creates a file that appears under its name only when it is complete and durable.
//
// Non-job: replacing an existing file.
//
// Goroutines: none.
package wholefile
