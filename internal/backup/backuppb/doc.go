// Package backuppb is generated from backup.proto, which defines the Backups service and the
// backup records in the Raft log and in snapshots. Run gen.sh after changing it.
package backuppb
