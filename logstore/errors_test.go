package logstore

import (
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
)

// transientErrors are the transient resource errors. None is the disk's fault.
var transientErrors = []syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EAGAIN, syscall.EINTR}

// TestTransientErrorsNeverFailTheLog makes every call except flushes fail from time to time for
// lack of descriptors or memory, while a store is written, cleaned, checkpointed, read and
// scrubbed. Every write is acknowledged, and is intact after the next Open.
func TestTransientErrorsNeverFailTheLog(t *testing.T) {
	for _, op := range []struct {
		name string
		ops  faultfs.Op
	}{
		{"open", faultfs.Open | faultfs.Create},
		{"write", faultfs.Write | faultfs.Allocate | faultfs.Truncate},
		{"read", faultfs.Read},
		{"name", faultfs.Rename | faultfs.Remove | faultfs.List | faultfs.Stat | faultfs.Space},
	} {
		t.Run(op.name, func(t *testing.T) {
			t.Parallel()
			disk := newDisk()
			fs := faultfs.Wrap(disk)
			cfg := Config{FileSize: 128 * block.KiB, Capacity: 6 * block.MiB, MaxBatchBytes: block.MaxRecordBytes, Clock: clock.Real(), footerFrom: 16}
			s := open(t, fs, cfg)
			g := create(t, s, 1)
			r, last := rng(7), map[block.Index]block.LSN{}
			for n := block.Seq(1); n <= 1500; n++ {
				if n%5 == 0 {
					fs.Add(faultfs.Rule{Ops: op.ops, Skip: r.IntN(3), Times: 1 + r.IntN(2), Err: transientErrors[r.IntN(len(transientErrors))]})
				}
				b := block.Index(r.IntN(400))
				if err := outwaitCleaner(g, write(lsn(1, n), prevOf(n), b, 1)); err != nil {
					t.Fatalf("write %d: %v", n, err)
				}
				last[b] = lsn(1, n)
				if n%100 == 0 {
					must(t, g.SetFloor(lsn(1, n)))
					scrubSome(t, s)
					readSome(t, g, last)
				}
			}
			must(t, s.Failed())
			if d := s.Damage(); len(d) > 0 || len(g.Bad()) > 0 {
				t.Fatalf("taken for damage: %v, %v", d, g.Bad())
			}
			must(t, s.Close())
			s = open(t, crash(disk), cfg)
			if d := s.Damage(); len(d) > 0 {
				t.Fatalf("the next start finds damage: %v", d)
			}
			g = segment(t, s, 1)
			for b, l := range last {
				if got := owner(t, g, g.SCL(), b); got != l {
					t.Fatalf("block %d is of %v, not of %v", b, got, l)
				}
			}
		})
	}
}

// outwaitCleaner logs r, and tries again if it was refused after waiting maxWaitFree for room. The
// cleaner can take that long on a busy machine, or while checkpoints back off after errors.
func outwaitCleaner(g *Segment, r Record) (err error) {
	testutil.Soon(testutil.Patience(), func() bool {
		began := time.Now()
		err = g.Enqueue([]Record{r}).Wait()
		return block.KindOf(err) != block.NoSpace || time.Since(began) < maxWaitFree
	})
	return err
}

// scrubSome scrubs the whole log. A transient error may cut it short, but must not be reported as
// damage.
func scrubSome(t *testing.T, s *Store) {
	t.Helper()
	for at, last := (ScrubAt{}), s.ScrubEnd(); ; {
		r, err := s.Scrub(at, last, block.MiB)
		if err != nil || r.Done {
			return
		}
		if r.Found > 0 {
			t.Fatalf("the scrub finds damage at %+v", at)
		}
		at = r.Next
	}
}

// readSome reads the blocks in last. A read may fail, but must not report damage.
func readSome(t *testing.T, g *Segment, last map[block.Index]block.LSN) {
	t.Helper()
	for b := range last {
		res := ReadResult{Buf: make([]byte, block.Size)}
		if err := g.ReadAt(g.SCL(), b, 1, &res); err != nil && block.KindOf(err) != block.Unavailable {
			t.Fatalf("block %d: %v", b, err)
		}
	}
}

// TestS3FlushOutOfMemoryFailsTheLog checks that any failed flush ends the log, whatever the
// cause, because it is unknown what it has made durable.
func TestS3FlushOutOfMemoryFailsTheLog(t *testing.T) {
	for _, errno := range transientErrors {
		fs := faultfs.Wrap(newDisk())
		s := open(t, fs, small())
		g := create(t, s, 1)
		fs.Add(faultfs.Rule{Ops: faultfs.Sync, Times: 1, Err: errno})
		wantKind(t, g.Enqueue([]Record{write(lsn(1, 1), 0, 1, 1)}).Wait(), block.Unavailable)
		wantKind(t, s.Failed(), block.Unavailable)
	}
}

// TestCloseEndsTransientRetries checks that Close fails a write that is waiting out a
// transient error, without failing the log.
func TestCloseEndsTransientRetries(t *testing.T) {
	fs := faultfs.Wrap(newDisk())
	cfg := Config{FileSize: 128 * block.KiB, MaxBatchBytes: block.MaxRecordBytes, Clock: clock.Real()}
	s := open(t, fs, cfg)
	g := create(t, s, 1)
	fs.Add(faultfs.Rule{Ops: faultfs.Write, Err: syscall.ENOMEM})
	done := make(chan error, 1)
	go func() { done <- g.Enqueue([]Record{write(lsn(1, 1), 0, 1, 1)}).Wait() }()
	testutil.Eventually(t, "a leader to take the write", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.mu.queued > 0 && len(s.mu.queue) == 0 || len(done) > 0
	})
	select {
	case err := <-done:
		t.Fatalf("the write does not wait: %v", err)
	case <-time.After(100 * time.Millisecond):
	}
	testutil.Eventually(t, "waiting for memory not to count as a flush", func() bool { return s.Flushing() == 0 })
	must(t, s.Close())
	wantKind(t, <-done, block.Unavailable)
	must(t, s.Failed())
}

// TestManyLogFilesShareFewDescriptors checks that a store can read all its files with a bounded
// number of them open.
func TestManyLogFilesShareFewDescriptors(t *testing.T) {
	cfg := small()
	cfg.FileSize, cfg.OpenFiles = MinFileSize, 8
	s := open(t, newDisk(), cfg)
	g := create(t, s, 1)
	chainOf(t, g, 600)
	if n := len(s.files.Load().all); n < 40 {
		t.Fatalf("only %d files", n)
	}
	for _, b := range rand.New(rand.NewPCG(1, 1)).Perm(600) {
		if got := owner(t, g, g.SCL(), block.Index(b+1)); got != lsn(1, block.Seq(b+1)) {
			t.Fatalf("block %d is of %v", b+1, got)
		}
		if n := s.allocator.pool.Open(); n > cfg.OpenFiles {
			t.Fatalf("%d files are open, at most %d should be", n, cfg.OpenFiles)
		}
	}
	if got := fmt.Sprint(s.allocator.pool.Open()); got != "8" {
		t.Errorf("%s files are kept open, not 8", got)
	}
}
