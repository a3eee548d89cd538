package logstore

import (
	"flag"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/logstore/ckpt"
	"github.com/sextantdisk/sextant/logstore/format"
)

var (
	openGiB    = flag.String("open.gib", "", "sizes of live data in GiB, such as 10,20,50, for BenchmarkOpenTimes")
	openDir    = flag.String("open.dir", "", "where BenchmarkOpenTimes writes; by default where temporary files go")
	openBlocks = flag.Int("open.blocks", 1, "blocks a record for BenchmarkOpenTimes")
)

// BenchmarkOpenTimes prints how long stores take to open, and how much memory they then use. Run it with
// the bench tool's open subcommand. The page cache is warm, as after kill -9.
func BenchmarkOpenTimes(b *testing.B) {
	if *openGiB == "" {
		openTimes(b, 64*block.MiB)
		return
	}
	for _, n := range strings.Split(*openGiB, ",") {
		gib, err := strconv.Atoi(n)
		must(b, err)
		openTimes(b, block.ByteCount(gib)*block.GiB)
	}
}

func openTimes(b *testing.B, live block.ByteCount) {
	dir := *openDir
	if dir == "" {
		dir = b.TempDir()
	}
	dir += "/store"
	fs := vfs.OS()
	s, err := Open(fs, dir, diskA, Config{CheckpointEvery: NoCheckpoints, Spares: -1})
	must(b, err)
	fill(b, s, live)
	was := time.Now()
	must(b, s.ckpt.takeNow())
	took := time.Since(was)
	wrote := block.ByteCount(s.stats.checkpoint.Load())
	settleTail(b, s)
	kill(b, s)
	with, heap := timedOpen(b, dir)
	for slot := range 2 {
		_ = fs.Remove(dir + "/" + ckpt.ManifestName(slot)) // one of them may not exist
	}
	without, _ := timedOpen(b, dir)
	blocks := uint64(live / block.Size)
	b.Logf("%v live: checkpoint of %d MiB in %v; open with it %v, from footers %v; heap %d MiB = 12 B a block + %d MiB",
		live, wrote/block.MiB, took.Round(time.Millisecond), with.Round(time.Millisecond), without.Round(time.Millisecond),
		heap>>20, (int64(heap)-int64(12*blocks))>>20)
}

// fill writes live bytes, and settles them.
func fill(b *testing.B, s *Store, live block.ByteCount) {
	n := *openBlocks
	buf := slab.Get(n * block.Size)
	defer buf.Release()
	sums := make([]block.Sum, n)
	for i := range sums {
		sums[i] = block.Checksum(buf.Bytes()[i*block.Size : (i+1)*block.Size])
	}
	const pg = 10 * block.GiB
	for at := block.ByteCount(0); at < live; at += pg {
		create(b, s, int(at/pg)+1) // create all first: a filling disk refuses new segments
	}
	for at := block.ByteCount(0); at < live; at += pg {
		g := segment(b, s, int(at/pg)+1)
		part := min(pg, live-at)
		for next, prev := block.Index(0), block.LSN(0); block.ByteCount(next)*block.Size < part; {
			var recs []Record
			for range 512 {
				l := max(prev+1, lsn(1, 1))
				recs = append(recs, Record{Type: format.TypeWrite, LSN: l, Prev: prev, Block: next, Count: block.Count(n), Sums: sums, Payload: buf.Bytes()})
				prev, next = l, next+block.Index(n)
			}
			put(b, g, recs...)
			must(b, g.SetFloor(prev))
		}
	}
	must(b, s.syncMarker.write())
}

// settleTail writes 100 MiB after the checkpoint.
func settleTail(b *testing.B, s *Store) {
	for range 400 {
		g := segment(b, s, 1)
		prev := g.SCL()
		put(b, g, write(prev+1, prev, 0, int(block.MaxRecordBlocks)))
	}
}

// kill stops a store as if its process had died.
func kill(b *testing.B, s *Store) {
	s.mu.Lock()
	s.mu.closing = true
	s.mu.Unlock()
	close(s.stop)
	s.tasks.Wait()
	s.quiesce()
	must(b, s.release())
}

func timedOpen(b *testing.B, dir string) (took time.Duration, heap uint64) {
	runtime.GC()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	was := time.Now()
	s, err := Open(vfs.OS(), dir, diskA, Config{CheckpointEvery: NoCheckpoints, Spares: -1})
	took = time.Since(was)
	must(b, err)
	if d := s.Damage(); len(d) > 0 {
		b.Fatalf("damage %v", d)
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	kill(b, s)
	return took, after.HeapAlloc - min(before.HeapAlloc, after.HeapAlloc)
}
