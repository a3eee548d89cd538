// Package tunnel carries a connection's bytes over a stream of messages.
//
// Non-job: it neither opens the stream nor looks at the bytes, so TLS passes through unchanged.
//
// Invariants: bytes arrive in order, and the end of either side ends the other.
//
// Goroutines: Carry starts one, which ends when recv returns an error.
package tunnel
