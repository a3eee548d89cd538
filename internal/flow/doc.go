// Package flow decides how a gateway shares a connection to a segment daemon among its
// volumes, and when it gives up on that connection.
//
//	Room, Queue  who may send, and how much (L1)
//	Watch        when to ping, probe and reconnect (L4)
//	Backoff      how long to wait before dialing again (L2)
//
// Package volume carries the decisions out on sockets, and the simulator on its own network.
//
// Non-job: no I/O, no clock, no goroutine, no lock. It knows neither records nor frames,
// only byte counts and times.
//
// Invariants:
//   - A connection is closed for lack of progress, never for the length of its queue.
//   - There is no credit that could leak: room is computed from the bytes that the socket
//     has not taken yet.
//
// Goroutines: none. Callers serialise calls on each value.
package flow
