package backup

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
)

// change records one write and the interval during which it was in flight.
type change struct {
	at, n        int
	fill         byte // 0: zeroes
	began, ended time.Time
}

func (c change) apply(image []byte) { copy(image[c.at:], slices.Repeat([]byte{c.fill}, c.n)) }

// writer writes to a volume, one request at a time, and records every change.
type writer struct {
	base    []byte // the volume's initial contents
	trims   bool   // trim instead of zeroing; a copy need not apply trims
	conn    *stamp.Conn
	dial    func() (*stamp.Conn, error)
	random  *rand.Rand
	changes []change
}

// largest is the maximum request size in bytes.
const largest = 96 << 10

// step makes one random change. If the gateway dies, step retries on the next gateway. Until the
// retry succeeds, the volume may hold either the old or the new data.
func (w *writer) step() error {
	n := w.random.IntN(largest) + 1
	c := change{at: w.random.IntN(len(w.base) - n), n: n, fill: byte(w.random.IntN(255) + 1), began: time.Now()}
	if w.random.IntN(6) == 0 {
		c.fill = 0
	}
	if c.fill == 0 || w.random.IntN(3) == 0 { // whole blocks, as file systems write
		c.at, c.n = c.at/block.Size*block.Size, max(block.Size, c.n/block.Size*block.Size)
	}
	data := slices.Repeat([]byte{c.fill}, c.n)
	for end := c.began.Add(time.Minute); ; {
		err := w.send(c, data)
		if err == nil {
			break
		}
		if time.Now().After(end) {
			return err
		}
		if w.conn != nil {
			w.conn.Close()
		}
		<-time.After(20 * time.Millisecond)
		w.conn, _ = w.dial() // if this fails, the next attempt reports the error
	}
	c.ended = time.Now()
	w.changes = append(w.changes, c)
	return nil
}

func (w *writer) send(c change, data []byte) (err error) {
	if w.conn == nil {
		if w.conn, err = w.dial(); err != nil {
			return err
		}
	}
	if c.fill == 0 && w.trims {
		return w.conn.Trim(block.Offset(c.at), block.ByteCount(c.n))
	}
	if c.fill == 0 {
		return w.conn.Zero(block.Offset(c.at), block.ByteCount(c.n))
	}
	return w.conn.Write(data, block.Offset(c.at))
}

// cutWithin is how long a gateway may take to cut a restore point. Writes that arrive in the
// meantime may be included.
const cutWithin = 10 * time.Millisecond

// verify returns an error unless image is a possible state of the volume at the given time. The
// image must contain every write acknowledged by then and none that began later. Each block of a
// write in flight may be old or new.
func (w *writer) verify(image []byte, at time.Time) error {
	if len(image) != len(w.base) {
		return fmt.Errorf("the image has %d bytes, want %d", len(image), len(w.base))
	}
	least, later := slices.Clone(w.base), w.changes
	for ; len(later) > 0 && !later[0].ended.After(at); later = later[1:] {
		later[0].apply(least)
	}
	// Several writes can begin within cutWithin, and the image may end after any of them.
	most, possible := slices.Clone(least), map[int]bool{}
	for _, c := range later {
		if c.began.After(at.Add(cutWithin)) {
			break
		}
		c.apply(most)
		for i := c.at / block.Size * block.Size; i < c.at+c.n; i += block.Size {
			possible[i] = possible[i] || slices.Equal(image[i:][:block.Size], most[i:][:block.Size])
		}
	}
	for i := 0; i < len(w.base); i += block.Size {
		got := image[i:][:block.Size]
		if !slices.Equal(got, least[i:][:block.Size]) && !possible[i] {
			k := 0
			for got[k] == least[i+k] {
				k++
			}
			return fmt.Errorf("block %d has neither its old nor its new contents: byte %d is %d, want %d%s", i/block.Size, k, got[k], least[i+k], w.history(i+k, at))
		}
	}
	return nil
}

// history describes the changes that covered one byte, for an error message.
func (w *writer) history(at int, until time.Time) (text string) {
	for _, c := range w.changes {
		if c.at <= at && at < c.at+c.n {
			text += fmt.Sprintf("; %d by %d bytes from %d on, %v to %v", c.fill, c.n, c.at, c.began.Sub(until), c.ended.Sub(until))
		}
	}
	return text
}
