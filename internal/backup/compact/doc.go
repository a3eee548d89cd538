// Package compact connects a compactor to the volume's backup record (K36, K37). A session uses it for
// its attached volume, and the agent for detached and deleted ones. Neither needs a data key.
//
// It decides nothing: package expiry does, and the metadata service refuses what is not allowed. It
// starts no goroutine.
package compact
