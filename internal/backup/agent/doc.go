// Package agent does a gateway's backup work other than uploading attached volumes.
//
// It reads the backup settings, opens detached volumes whose backup is incomplete, and reports store
// failures to the metadata service. It reaches volumes, stores, the metadata service and the clock
// only through its Config, so a test can replace all of them.
package agent
