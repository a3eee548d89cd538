// Package ledger applies the rules of the backup records (K30 to K39) inside the metadata service.
//
// A Ledger is part of the replicated state: package state passes it the backup operations and every
// change to a volume or a setting. A Scheduler is the leader's memory beside it. It derives tasks
// and health from the ledger, and holds task leases, the freshness of the token and the heads that
// are not committed yet.
//
// Both are pure. They get the time from their caller.
package ledger
