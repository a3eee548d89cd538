//go:build soak

package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
)

const (
	// Each group's first half holds the data that is kept, and its second half what gets trimmed.
	halfGroup = int(pgSize / block.Size / 2)
	// scaleDepth requests are in flight, which outpaces the cleaner.
	scaleDepth = 32
	// shortWrite is the longest write that a gateway may accept without knowing whether it overwrites.
	shortWrite = 8
)

// scaleLoad is the client of a scale model. It checks every block of the kept data that it reads.
type scaleLoad struct {
	conn    *stamp.Conn
	history *stamp.History
	groups  int
	// kept is the number of blocks in each group that hold data.
	kept int
}

func groupStart(group int) stamp.Number { return stamp.Number(2 * halfGroup * group) }

// parallel calls fn with 0 to n-1, depth at a time, until one call fails.
func parallel(ctx context.Context, depth, n int, fn func(i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next atomic.Int64
	var work sync.WaitGroup
	for range depth {
		work.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				if err := fn(i); err != nil {
					cancel(err)
				}
			}
		})
	}
	work.Wait()
	return context.Cause(ctx)
}

func (l *scaleLoad) write(first stamp.Number, count int) error {
	w, buf := l.history.BeginWrite(first, count), make([]byte, count*block.Size)
	for i := range count {
		l.history.Stamp(w, i).Encode(buf[i*block.Size:][:block.Size])
	}
	if err := l.conn.Write(buf, block.Offset(first*block.Size)); err != nil {
		l.history.Unknown(w)
		return fmt.Errorf("writing %d blocks at block %d: %w", count, first, err)
	}
	l.history.Acked(w)
	return nil
}

func (l *scaleLoad) read(first stamp.Number, count int) error {
	r, buf := l.history.BeginRead(first, count), make([]byte, count*block.Size)
	if err := l.conn.Read(buf, block.Offset(first*block.Size)); err != nil {
		l.history.EndRead(r, nil)
		return fmt.Errorf("reading %d blocks at block %d: %w", count, first, err)
	}
	if wrong := l.history.EndRead(r, buf); len(wrong) > 0 {
		return block.Errorf(block.Corrupt, "%d blocks are wrong, such as %v", len(wrong), wrong[0])
	}
	return nil
}

// sweep calls fn on all kept data. It takes the groups in turns, so that all are placed at the start.
func (l *scaleLoad) sweep(ctx context.Context, fn func(first stamp.Number, count int) error) error {
	const step = 32
	return parallel(ctx, scaleDepth, l.groups*((l.kept+step-1)/step), func(i int) error {
		at := i / l.groups * step
		return fn(groupStart(i%l.groups)+stamp.Number(at), min(step, l.kept-at))
	})
}

// overwrite writes about n bytes over the kept data, at random, and reads some of it back.
func (l *scaleLoad) overwrite(ctx context.Context, seed uint64, n block.ByteCount) error {
	return parallel(ctx, scaleDepth, int(n/block.Size/shortWrite), func(i int) error {
		rng := rand.New(rand.NewPCG(seed, uint64(i)))
		count := 1 + rng.IntN(2*shortWrite)
		first := groupStart(rng.IntN(l.groups)) + stamp.Number(rng.IntN(l.kept-count+1))
		if rng.IntN(10) == 0 {
			return l.read(first, count)
		}
		return l.write(first, count)
	})
}

// overfill adds data, count blocks at a time, until the volume refuses it for lack of space. The
// writes in flight are scaled down with the disk: on a real one they are tiny beside its margin.
func (l *scaleLoad) overfill(ctx context.Context, count int, disk block.ByteCount) error {
	depth := max(1, min(scaleDepth, int(disk/512/block.Size)/count))
	data := make([]byte, count*block.Size)
	for i := range data {
		data[i] = byte(i) | 1
	}
	err := parallel(ctx, depth, l.groups*(halfGroup/count), func(i int) error {
		first := groupStart(i%l.groups) + stamp.Number(halfGroup+i/l.groups*count)
		return l.conn.Write(data, block.Offset(first*block.Size))
	})
	if errors.Is(err, block.NoSpace) {
		return nil
	}
	return errors.Join(errors.New("adding data did not end with ENOSPC"), err)
}

// trim discards what overfill has added.
func (l *scaleLoad) trim(ctx context.Context) error {
	return parallel(ctx, scaleDepth, l.groups, func(g int) error {
		return l.conn.Trim(block.Offset((groupStart(g)+stamp.Number(halfGroup))*block.Size), pgSize/2)
	})
}
