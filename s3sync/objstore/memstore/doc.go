// Package memstore is an in-memory object store for tests and the simulator.
//
// Hooks inject faults: refused requests, lost replies, short pages, late listings, damaged and
// archived objects. The store counts requests and bytes.
//
// Invariant: without faults it behaves like a bucket (the tests of package objstore compare
// them). It starts no goroutines.
package memstore
