// Package dircache lets the pages of one listing share the directories that they have read.
//
// A file system returns names in no order, so each page of a directory store would otherwise read
// and sort the whole directory. The cache travels in the context, which takes it through any
// wrapper of the store and ends it with the listing: a new listing never sees stale names.
//
// A cache is used by one request at a time. The package starts no goroutines.
package dircache
