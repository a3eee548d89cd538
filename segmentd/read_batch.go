package segmentd

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// longWait is the wait for the disk after which the finished replies of a batch are sent without
// waiting for the rest. Beside such a wait, an extra send costs nothing.
const longWait = time.Millisecond

// readBatch holds the short reads of one round that missed the page cache. They wait for the disk
// together (R32). One goroutine owns it at a time.
type readBatch struct {
	ops    []*readOp
	blocks block.Count // of all ops
}

// add adds a read that TryReadAt has begun. All reads but the first are finished only after others,
// so the disk is asked for their blocks now.
func (b *readBatch) add(o *readOp, n block.Count) {
	if len(b.ops) > 0 {
		o.res.Prefetch()
	}
	b.ops, b.blocks = append(b.ops, o), b.blocks+n
}

// finish waits for the reads in order, queues their replies, and empties the batch.
func (b *readBatch) finish(c *conn) {
	if len(b.ops) == 0 {
		return
	}
	// The waits overlap, so most are short on any disk. Only the longest shows its latency.
	var longest time.Duration
	for _, o := range b.ops {
		waited := o.finish()
		if longest = max(longest, waited); waited >= longWait {
			c.w.Flush()
		}
	}
	c.s.diskReads.observe(longest)
	clear(b.ops)
	b.ops, b.blocks = b.ops[:0], 0
}

// finishReads sends the replies that came from memory, and then completes the round's batch of
// reads. If the disk is slow, another goroutine waits for it, so that the connection can receive
// more requests. The caller must flush afterward.
func (c *conn) finishReads() {
	if len(c.reads.ops) == 0 {
		return
	}
	c.w.Flush()
	disk, n := c.s.diskReads, c.reads.blocks
	switch {
	case !disk.enter(n): // at the limit, receive nothing more until these are done
		c.reads.finish(c)
	case !disk.slow():
		c.reads.finish(c)
		disk.leave(n)
	default:
		batch := c.reads
		c.reads = readBatch{}
		c.tasks.Go(func() {
			defer disk.leave(n)
			batch.finish(c)
			c.w.Flush()
		})
	}
}
