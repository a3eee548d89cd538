package pack

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"sync"

	"github.com/sextantdisk/sextant/internal/block"
)

// Limits for fetching several nearby chunks in one request.
const (
	maxSpan = 8 * block.MiB
	maxGap  = 64 * block.KiB
)

// Want selects blocks to read from one range (a Run of kind Data) in a pack's table: it skips the
// range's first Skip blocks, and takes the next Count.
type Want struct {
	Run   int // index in the table
	Skip  block.Count
	Count block.Count
}

// Span is a range of a pack's bytes that holds the chunks of some wanted blocks.
type Span struct {
	Offset, Length block.ByteCount
	Wants          []Want
}

// All returns all data blocks of the table.
func (t *Table) All() []Want {
	var all []Want
	for i := range t.Runs {
		if r := &t.Runs[i]; r.Kind == Data {
			all = append(all, Want{Run: i, Count: r.Count})
		}
	}
	return all
}

// Spans plans the range requests that fetch the wanted blocks. It sorts wants by position in the
// pack, and merges nearby compressed chunks into spans of at most limit bytes. A span has at least
// one chunk, so a limit of 0 returns one span per chunk.
func (t *Table) Spans(wants []Want, limit block.ByteCount) []Span {
	chunkOf := func(w Want) int { return t.Runs[w.Run].chunk }
	slices.SortFunc(wants, func(a, b Want) int {
		return cmp.Or(cmp.Compare(chunkOf(a), chunkOf(b)), cmp.Compare(a.Run, b.Run), cmp.Compare(a.Skip, b.Skip))
	})
	var spans []Span
	for len(wants) > 0 {
		first := &t.chunks[chunkOf(wants[0])]
		start, end, n := first.offset, first.offset+first.length, 1
		for ; n < len(wants); n++ {
			if chunkOf(wants[n]) == chunkOf(wants[n-1]) {
				continue
			}
			c := &t.chunks[chunkOf(wants[n])]
			if c.offset < end || c.offset > end+maxGap || c.offset+c.length > start+limit {
				break
			}
			end = c.offset + c.length
		}
		spans, wants = append(spans, Span{start, end - start, wants[:n:n]}), wants[n:]
	}
	return spans
}

// Verify reads and verifies all data that a table refers to. Error kinds: any from Data.
func (p *Pack) Verify(t *Table) error {
	return p.Data(t, t.All(), func(Want, []byte) error { return nil })
}

// Data reads blocks, verifies them, and passes them to visit in the order in which they lie in the
// pack. The data is valid until visit returns. Error kinds: any from fetch and visit; Corrupt.
func (p *Pack) Data(t *Table, wants []Want, visit func(w Want, data []byte) error) error {
	for _, s := range t.Spans(wants, maxSpan) {
		stored, err := p.fetch(s.Offset, s.Length)
		if err != nil {
			return err
		}
		if err := p.Decode(t, s, stored, visit, func(_ Want, why error) error { return why }); err != nil {
			return err
		}
	}
	return nil
}

// chunkBuffer has room for the largest chunk after decompression.
type chunkBuffer [int(maxChunk) * block.Size]byte

// chunkBuffers are reused because a read of scattered blocks decompresses a whole chunk for each block,
// and would otherwise allocate faster than the garbage collector frees.
var chunkBuffers = sync.Pool{New: func() any { return new(chunkBuffer) }}

// Decode decompresses and verifies the stored bytes of a span. Each wanted block is passed either
// to visit, or to damaged with an error of kind Corrupt. Decode stops at the first error from
// either callback, and returns it. The data is valid until visit returns.
func (p *Pack) Decode(t *Table, s Span, stored []byte, visit func(w Want, data []byte) error, damaged func(w Want, why error) error) error {
	buffer, _ := chunkBuffers.Get().(*chunkBuffer)
	defer chunkBuffers.Put(buffer)
	last := -1
	var plain []byte
	var unreadable error
	for _, w := range s.Wants {
		r := &t.Runs[w.Run]
		if r.chunk != last {
			c := &t.chunks[r.chunk]
			plain, unreadable = p.chunk(c, stored[c.offset-s.Offset:][:c.length], buffer)
			last = r.chunk
		}
		var err error
		if unreadable != nil {
			err = damaged(w, unreadable)
		} else {
			err = checkBlocks(r, w, plain[int(r.at+w.Skip)*block.Size:][:int(w.Count)*block.Size], visit, damaged)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkBlocks verifies checksums. It passes runs of good blocks to visit, and each bad one to
// damaged.
func checkBlocks(r *Run, w Want, data []byte, visit func(Want, []byte) error, damaged func(Want, error) error) error {
	for w.Count > 0 {
		n := block.Count(0)
		for n < w.Count && block.Checksum(data[int(n)*block.Size:][:block.Size]) == r.Sums[w.Skip+n] {
			n++
		}
		var err error
		switch at := r.Block + block.Index(w.Skip); {
		case n > 0:
			err = visit(Want{w.Run, w.Skip, n}, data[:int(n)*block.Size])
		case bytes.HasPrefix(data, []byte(fillerText)):
			n, err = 1, damaged(Want{w.Run, w.Skip, 1}, block.Wrap(block.Corrupt, ErrFiller, "block %d", at))
		default:
			n, err = 1, damaged(Want{w.Run, w.Skip, 1}, block.Errorf(block.Corrupt, "block %d fails its checksum", at))
		}
		if err != nil {
			return err
		}
		w.Skip, w.Count, data = w.Skip+n, w.Count-n, data[int(n)*block.Size:]
	}
	return nil
}

// chunk decompresses a chunk's stored bytes into buffer. It does not verify the checksum of an
// uncompressed chunk: the per-block checksums cover the same bytes, and locate damage more precisely.
func (p *Pack) chunk(c *chunk, stored []byte, buffer *chunkBuffer) ([]byte, error) {
	if !c.compressed {
		return stored, nil
	}
	n := block.ByteCount(c.blocks) * block.Size
	b, err := p.decompress(stored, c.sum, buffer[:0:n])
	if err == nil && block.ByteCount(len(b)) != n {
		err = block.Errorf(block.Corrupt, "a chunk of %d blocks decompresses to %d bytes", c.blocks, len(b))
	}
	return b, err
}

// ErrFiller means that a block was already damaged when compacted, and only a placeholder is
// stored.
var ErrFiller = errors.New("it was already damaged when the backup was compacted")

const fillerText = "SXT LOST BLOCK\n"

// Filler returns the data that compaction stores in place of a damaged block whose checksum was
// sum. It never matches sum, so reads of the block keep failing, also in older releases (K39).
func Filler(sum block.Sum) []byte {
	b := make([]byte, block.Size)
	if copy(b, fillerText); block.Checksum(b) == sum {
		b[block.Size-1] = 1
	}
	return b
}
