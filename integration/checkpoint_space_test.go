//go:build system && !race

package integration

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
)

const (
	burnExtent  = 32 * block.KiB
	burnWriters = 16
)

// burnIn overwrites a volume with one copy, whose daemon has its own file system and no --capacity.
type burnIn struct {
	t       *testing.T
	c       *cluster.Cluster
	program string // of the segment daemon
	disk    string
	perLeaf int // extents in each 2 MiB of the volume; fewer make checkpoints larger
	// sent and acked are the newest versions of each extent.
	sent, acked []uint32
}

func newBurnIn(t *testing.T, program string, size, percent block.ByteCount, perLeaf int) *burnIn {
	dir, extents := t.TempDir(), int(size*percent/100/burnExtent)/burnWriters*burnWriters
	b := &burnIn{t: t, program: filepath.Join(dir, "sextant"), disk: filepath.Join(dir, "segment-0"), perLeaf: perLeaf,
		sent: make([]uint32, extents), acked: make([]uint32, extents)}
	testutil.Must(t, os.Mkdir(b.disk, 0o755))
	b.mount(size, 0)
	t.Cleanup(func() { testutil.Must(t, syscall.Unmount(b.disk, syscall.MNT_DETACH)) })
	cluster.Install(t, program, b.program)
	b.c = cluster.Start(t, cluster.Options{Dir: dir, Segments: 1, Zones: 1, Binaries: map[string]string{"segment-0": b.program},
		Extra: map[string][]string{"segment": {"--log-file-size", "256KiB"}}})
	_, err := b.c.Sextant(t.Context(), "volume", "create", "v", "--size", "10GiB", "--copies", "1", "--write-quorum", "1", "--read-quorum", "1")
	testutil.Must(t, err)
	testutil.Must(t, <-b.write(block.ByteCount(extents)*burnExtent))
	return b
}

func (b *burnIn) mount(size block.ByteCount, flags uintptr) {
	testutil.Must(b.t, syscall.Mount("tmpfs", b.disk, "tmpfs", flags, fmt.Sprint("size=", uint64(size))))
}

func (b *burnIn) offset(extent int) block.Offset {
	return block.Offset(extent/b.perLeaf)*block.Offset(2*block.MiB) + block.Offset(extent%b.perLeaf)*block.Offset(burnExtent)
}

func burnData(extent int, version uint32) []byte {
	return bytes.Repeat(binary.LittleEndian.AppendUint64(nil, uint64(extent)<<32|uint64(version)), int(burnExtent/8))
}

// write starts to write n bytes, to the extents that were never written and then to random ones.
func (b *burnIn) write(n block.ByteCount) <-chan error {
	conn, errs, done := dial(b.t, b.c.URI(0, "v")), make([]error, burnWriters), make(chan error, 1)
	var wg sync.WaitGroup
	for w := range burnWriters {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(w), uint64(n)))
			for i := range int(n / burnExtent / burnWriters) {
				extent := i*burnWriters + w
				if extent >= len(b.sent) || b.sent[extent] > 0 {
					extent = rng.IntN(len(b.sent)/burnWriters)*burnWriters + w
				}
				b.sent[extent]++
				if errs[w] = conn.Write(burnData(extent, b.sent[extent]), b.offset(extent)); errs[w] != nil {
					return
				}
				b.acked[extent] = b.sent[extent]
			}
		})
	}
	go func() {
		wg.Wait()
		conn.Close()
		done <- errors.Join(errs...)
	}()
	return done
}

func (b *burnIn) verify() {
	conn, got := dial(b.t, b.c.URI(0, "v")), make([]byte, burnExtent)
	defer conn.Close()
	for extent := range b.sent {
		testutil.Must(b.t, conn.Read(got, b.offset(extent)))
		if !bytes.Equal(got, burnData(extent, b.acked[extent])) && !bytes.Equal(got, burnData(extent, b.sent[extent])) {
			b.t.Fatalf("extent %d starts with %x, want version %d", extent, got[:8], b.acked[extent])
		}
	}
}

func (b *burnIn) metric(name string) float64 {
	values, err := b.c.Segments[0].Metrics(b.t.Context(), "sextant_"+name)
	testutil.Must(b.t, err)
	return values[0]
}

// Release v0.3.0 leaves no room for checkpoints. After an upgrade, its disk has all its data, and
// takes writes again, at the latest when it gets the space that status asks for.
func TestUpgradeOfADiskWithoutRoomForCheckpoints(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"aged", "deadlocked"} {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			const size = 64 * block.MiB
			b := newBurnIn(t, cluster.BuildCommit(t, "v0.3.0"), size, 55, 2)
			node, gateway := b.c.Segments[0], b.c.Gateways[0]
			load := b.write(100 * size)
			await(t, 3*time.Minute, "failing checkpoints", func() bool { return strings.Contains(node.LogTail(), "no space for a checkpoint") })
			if state == "aged" {
				gateway.Kill()
				<-load
			} else if err := <-load; !errors.Is(err, block.NoSpace) {
				t.Fatalf("the overwrites ended with %v, want ENOSPC", err)
			}
			gateway.Kill()
			node.Kill()
			cluster.Install(t, cluster.Build(t), b.program)
			testutil.Must(t, node.Start(t.Context()))
			testutil.Must(t, gateway.Start(t.Context()))
			b.verify()
			grown := false
			await(t, 2*time.Minute, "making room", func() bool {
				s, needed := mustStatus(t, b.c), block.ByteCount(b.metric("space_needed_bytes"))
				if p := s.problem("node "+node.Addr("node"), "needs "+needed.String()+" more space", b.disk); p != "" && !grown {
					t.Log(p)
					b.mount(size+needed, syscall.MS_REMOUNT)
					grown = true
				}
				return needed == 0 && b.metric("free_bytes") > 0
			})
			testutil.Must(t, <-b.write(size))
			b.verify()
		})
	}
}
