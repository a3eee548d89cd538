// Package foreign finds the restore points of one cluster that other clusters' backups in the same
// store read from (K62). Such backups exist after a failover, and have no backup records.
package foreign
