//go:build system

package backup

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
)

// newSetFixture starts a cluster with two gateways and the given volumes.
func newSetFixture(t *testing.T, size string, volumes ...string) *dirFixture {
	s := &dirFixture{fixture: &fixture{T: t}, dir: t.TempDir()}
	s.c = cluster.Start(t, cluster.Options{Gateways: 2, Extra: map[string][]string{"segment": {"--log-file-size", "8MiB"}}})
	s.run("cluster", "set", "backup="+s.dir)
	for _, name := range volumes {
		s.run("volume", "create", name, "--size", size)
	}
	return s
}

// snapshotSet creates a snapshot set, and returns the pause that the command reports.
func (s *fixture) snapshotSet(ref string) time.Duration {
	s.Helper()
	var result struct {
		Pause float64 `json:"pause_seconds"`
	}
	// The command gives up if the machine is too busy to fit any of its attempts into record.MaxPause.
	tooSlow := []string{"writes had to resume", "the gateway did not answer in time"}
	must(s.T, json.Unmarshal(s.runPast(tooSlow, "snapshot", "create", ref, "--output", "json"), &result))
	if result.Pause <= 0 {
		s.Fatalf("snapshot %s reports no pause", ref)
	}
	return time.Duration(result.Pause * float64(time.Second))
}

func (s *fixture) dial(gateway int, volume string) *stamp.Conn {
	s.Helper()
	conn, err := stamp.Dial(s.Context(), s.c.URI(gateway, volume))
	must(s.T, err)
	return conn
}

func writeCounter(conn *stamp.Conn, n uint64) error {
	data := make([]byte, block.Size)
	binary.LittleEndian.PutUint64(data, n)
	return conn.Write(data, 0)
}

func (s *fixture) readCounter(volume string) uint64 {
	s.Helper()
	conn, data := s.dial(0, volume), make([]byte, block.Size)
	defer conn.Close()
	must(s.T, conn.Read(data, 0))
	return binary.LittleEndian.Uint64(data)
}

// TestK56CountersAcrossGateways writes a counter to one volume and, after the reply, to a volume on
// another gateway. In every snapshot set the second must equal the first, or be one behind. The last set
// is also restored and rolled back in a new cluster, from the store alone.
func TestK56CountersAcrossGateways(t *testing.T) {
	s := newSetFixture(t, "4MiB", "a", "b", "detached")
	conn := s.dial(0, "detached")
	must(t, writeCounter(conn, 42))
	conn.Close()

	a, b := s.dial(0, "a"), s.dial(1, "b")
	ctx, stop := context.WithCancel(t.Context())
	var written atomic.Uint64
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	writer.Go(func() {
		defer a.Close()
		defer b.Close()
		for n := uint64(1); ctx.Err() == nil; n++ {
			if err := cmp.Or(writeCounter(a, n), writeCounter(b, n)); err != nil {
				t.Error(err)
				return
			}
			written.Store(n)
		}
	})
	var name string
	var first, second uint64
	for i := range 3 {
		name = fmt.Sprint("@s", i)
		acknowledged := written.Load()
		pause := s.snapshotSet("a,b,detached" + name)
		first, second = binary.LittleEndian.Uint64(s.export("a"+name)), binary.LittleEndian.Uint64(s.export("b"+name))
		t.Logf("%s has the counters %d and %d; writes paused for %v", name, first, second, pause)
		if second < acknowledged || first != second && first != second+1 {
			t.Fatalf("%s has the counters %d and %d; %d was acknowledged before it", name, first, second, acknowledged)
		}
	}
	stop()
	writer.Wait()
	s.c.KillAll()

	other := newSetFixture(t, "")
	other.run("volume", "restore", "a,b,detached"+name, "a2,b2,detached2", "--from", s.dir)
	other.run("backup", "restore-cluster", "--from", s.dir)
	// A gateway may have opened the restored volumes to back them up.
	other.runPast([]string{"detach its clients first", lateHeartbeat}, "volume", "rollback", "a,b,detached"+name, "--from", s.dir)
	for volume, want := range map[string]uint64{"a": first, "b": second, "detached": 42, "a2": first, "b2": second, "detached2": 42} {
		if got := other.readCounter(volume); got != want {
			t.Errorf("the new cluster's volume %s has the counter %d, want %d", volume, got, want)
		}
	}
}
