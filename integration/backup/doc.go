// Package backup writes to a volume while its store errs, is away and loses answers, and while its
// gateways are killed. Then it reads the volume as it was at random times, and judges block by block
// whether that is what was acknowledged then (K1).
//
// server.go has the store: a server that speaks S3, behind a proxy with faults. programs.go starts real
// S3 servers. writer.go writes, and remembers what every block may be at each time.
//
// Goroutines: the writer is the test's own; the store's server has its own.
package backup
