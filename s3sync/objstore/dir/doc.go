// Package dir stores objects as files in a local or mounted directory. An object's key is its path.
//
// It must work on NFS, SMB and FUSE mounts, so it requires only rename and fsync of files. Names
// that begin with a dot are temporary files. What root creates belongs to the owner of the
// directory that contains it.
//
// Invariant: an object is complete or absent, also after a power failure.
package dir
