package batchwriter

const (
	// headChunk is the size in bytes of the buffer that a batch keeps for message heads. A batch
	// that needs more allocates further chunks, which last until it is reset.
	headChunk = 4096
	// keepPieces is the largest number of pieces for which a batch keeps its memory after it has
	// been sent.
	keepPieces = 4096
)

// Releaser owns the memory of a message body. Release is called once, when the bytes are no longer
// needed. *slab.Buffer implements Releaser.
type Releaser interface{ Release() }

// claim defers the release of owner until all pieces before index end have been sent.
type claim struct {
	owner Releaser
	end   int
}

// batch is a sequence of outgoing messages.
//
//	pieces:  [head|head|head] [body] [head] [body] [body] ...
//	          └ one piece: adjacent in a chunk     ▲ next, minus the bytes already sent
//
// Invariant: pieces[:next] have been sent, and their claims have been released. claims is sorted by
// end.
type batch struct {
	pieces [][]byte
	next   int
	claims []claim
	freed  int // claims[:freed] have been released

	head []byte // the current chunk; its length is the part in use
	open bool   // the last piece is the tail of head and may grow
}

// addHead appends a copy of p.
func (b *batch) addHead(p []byte) {
	for len(p) > 0 {
		if len(b.head) == cap(b.head) {
			b.head = make([]byte, 0, headChunk)
			b.open = false
		}
		at := len(b.head)
		n := min(len(p), cap(b.head)-at)
		b.head = append(b.head, p[:n]...)
		p = p[n:]
		if b.open {
			last := len(b.pieces) - 1
			b.pieces[last] = b.head[at-len(b.pieces[last]):]
			continue
		}
		b.pieces = append(b.pieces, b.head[at:])
		b.open = true
	}
}

// addBody appends p without copying it.
func (b *batch) addBody(p []byte) {
	if len(p) > 0 {
		b.pieces = append(b.pieces, p)
		b.open = false
	}
}

// addClaim arranges for o to be released once everything added so far has been sent. If o's message has
// no body, the next message's head may share its last piece, and o is then released after that head.
func (b *batch) addClaim(o Releaser) {
	if o != nil {
		b.claims = append(b.claims, claim{owner: o, end: len(b.pieces)})
	}
}

func (b *batch) empty() bool { return b.next == len(b.pieces) }

// advance marks the next n bytes as sent, and releases the owners whose bytes are now all sent.
func (b *batch) advance(n int) {
	for n > 0 {
		p := b.pieces[b.next]
		if n < len(p) {
			b.pieces[b.next] = p[n:]
			break
		}
		n -= len(p)
		b.next++
	}
	for b.freed < len(b.claims) && b.claims[b.freed].end <= b.next {
		b.claims[b.freed].owner.Release()
		b.freed++
	}
}

// reset releases all remaining owners and empties the batch for reuse. It keeps the batch's memory
// unless that has grown beyond keepPieces.
func (b *batch) reset() {
	for _, c := range b.claims[b.freed:] {
		c.owner.Release()
	}
	if cap(b.pieces) > keepPieces || cap(b.claims) > keepPieces {
		b.pieces, b.claims = nil, nil
	}
	clear(b.pieces)
	clear(b.claims)
	*b = batch{pieces: b.pieces[:0], claims: b.claims[:0], head: b.head[:0]}
}
