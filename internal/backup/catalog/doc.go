// Package catalog describes a cluster in its backup store, so that the store alone can restore it (K34).
//
// Each volume has a Record with its names and settings. The Catalog lists all volumes at one instant,
// with the cluster's settings. Publish writes both; Read and Describe read them; AssignNames decides
// which volume gets which name.
//
//	CLUSTER/VOLUME/record/REVISION-CHECKSUM
//	CLUSTER/ZERO-UUID/catalog/REVISION-CHECKSUM
//
// Non-job: deciding when to publish, and whether the cluster may write to the store (K25, K30).
//
// Goroutines: Publish waits for those that it starts.
package catalog
