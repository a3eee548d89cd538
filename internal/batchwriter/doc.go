// Package batchwriter writes messages to a connection in order, batching many into one system call. A
// slow peer never blocks the sender.
//
// If the connection is idle, the sending goroutine writes its message at once with one non-blocking
// writev, so no other goroutine has to be woken. Messages that arrive during a write are queued,
// and the writing goroutine sends them next. This is the "boxcar" of the SIGMOD 2017 paper on
// Aurora, without its timer. Data that the socket does not accept immediately is left to a
// background goroutine, which may block on the peer. On a machine with more than four processors,
// long writes are left to it too, so that one sender can keep several connections busy.
//
//	Queue ──► pending ──swap──► out ──try──► socket     (the caller of Flush)
//	                             └──EAGAIN, partial, long──► background goroutine
//
// A simpler design, with a channel to one writer goroutine per connection, was rejected. It costs a
// wake-up for every single reply, which on a loaded machine takes longer than the write itself.
//
// The package knows no message formats, never retries, and does not limit the queue. For
// backpressure, the owner checks QueuedBytes and stops producing until the NotifyBelow callback
// runs.
//
// Invariants:
//   - Messages are sent whole and in the order of the Queue calls. They are never interleaved.
//   - At most one goroutine writes at a time: the one that set mu.writing. Only that goroutine
//     touches out. A send on wake passes the right to write from a caller of Flush to the
//     background goroutine, and it is never passed back.
//   - The owner of each body is released exactly once: when the kernel has accepted its last byte,
//     or when the connection fails or is closed.
//   - Queue and Flush never wait for the peer.
//
// Goroutines: each Writer has one, from New to Close. It sleeps unless a write is long or could not
// complete immediately. Queue, Flush, Drain and Close may be called from any goroutine. The
// writing goroutine calls Release and onError without holding a Writer lock. These callbacks must
// not block, and must not call Drain or Close.
package batchwriter
