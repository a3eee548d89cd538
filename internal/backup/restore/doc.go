// Package restore implements the commands that read a backup or refer to it:
// restore, clone, rollback, snapshots, verify, list, delete and gc.
//
// It prints nothing and parses no flags. A Client reaches the store, the cluster
// and the clock only through its fields, so tests can simulate all three.
package restore
