// Package attach keeps a volume attached to the Linux kernel's nbd driver across gateway failures
// (rules A1 to A16 in docs/internals/block-device.md). The kernel talks to the gateway directly,
// and a helper process gives it a new socket whenever the old one dies.
//
// The package relays data only if TLS is used. It neither mounts nor formats; package cli runs
// other programs for that.
//
// stateMachine decides when a device gets which socket. It is pure, with no
// access to the clock, kernel or network. Supervisor does the I/O for it. One goroutine steps the
// machine, each slow operation runs in its own goroutine, and a TLS connection needs two more. A
// read that verifies a new socket may outlive the Supervisor, because the kernel can block it
// indefinitely.
//
// Invariant: stopping a Supervisor never disconnects its device (A10).
package attach
