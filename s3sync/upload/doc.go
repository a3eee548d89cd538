// Package upload copies committed writes to an object store, seconds after they happen. It is the
// shell around package journal.
//
//	volume.Tap ──every second──▶ journal ──a pack every 5 s or 16 MiB──▶ queue ──▶ 4 PUTs at a time
//
// Clients never wait for it (K6). While the store is slow or unreachable, restore points are still
// taken until the memory bound is reached. After that, groups fall behind, and later catch up from
// the segments.
//
// An open volume has a line, which runs one session at a time. A session uploads to one store under
// one generation of the backup records. It finds the end of the stored history and commits itself
// (resume.go), takes restore points (take.go), stores packs in order (put.go), and checks that they
// stay reachable (check.go). It outlives its volume until the last pack is stored.
//
// Locks, in order: line.mu, Archive.mu, session.mu. None is held across a request to the store or
// the metadata service.
package upload
