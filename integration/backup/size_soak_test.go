//go:build soak

package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/seeds"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

var (
	wideRate     = flag.Float64("wide.rate", 30, "MB/s of 1 MiB writes")
	wideTime     = flag.Duration("wide.time", 5*time.Minute, "how long to write")
	wideCopies   = flag.Int("wide.copies", 3, "copies of the volume, each on a segment daemon of its own")
	wideRestores = flag.Int("wide.restores", seconds, "how many random seconds to export and compare")
	wideProfile  = flag.String("wide.profile", "", "write the gateway's CPU profile to this file")
)

const (
	wideGroups    = 200
	wideGroupSize = 10 * block.GiB
	wideLog       = block.GiB // the start of the volume is a circular log
	pageSize      = 8 * block.KiB
	pageRate      = 300 // per second
	// lanesEach is the queue depth of the log, and that of the pages.
	lanesEach = 16
	// labelWithin is by how much a restore point's time may differ from the test's clock.
	labelWithin = 100 * time.Millisecond
)

// database writes a log and scattered pages. Each of its lanes makes one write at a time, to blocks
// that no other lane writes, so a restore point must have a prefix of each lane's writes.
type database struct {
	conn  *stamp.Conn
	noise []byte
	lanes [2 * lanesEach][]change
}

// writeID names a write. It is the header of each block that the write stores.
type writeID struct{ lane, index uint32 }

// fill generates a block that does not compress.
func (d *database) fill(b []byte, id writeID, at int) {
	from := rand.NewPCG(uint64(id.lane)<<32|uint64(id.index), uint64(at)).Uint64() % uint64(len(d.noise)-block.Size)
	copy(b[:block.Size], d.noise[from:])
	binary.LittleEndian.PutUint32(b, id.lane)
	binary.LittleEndian.PutUint32(b[4:], id.index)
}

// drive runs one lane until ctx ends.
func (d *database) drive(ctx context.Context, lane int) error {
	size, perSecond := int(block.MiB), *wideRate*1e6/float64(block.MiB)
	row := func(i int) int { return i % (int(wideLog) / size / lanesEach) }
	if lane >= lanesEach {
		size, perSecond = int(pageSize), pageRate
		random, first := rand.New(rand.NewPCG(1, uint64(lane))), int(wideLog)/size/lanesEach
		row = func(int) int { return first + random.IntN(int(d.conn.Size())/size/lanesEach-first) }
	}
	data, began := make([]byte, size), time.Now()
	for i := 0; ; i++ {
		due := time.Duration(float64(i*lanesEach+lane%lanesEach) / perSecond * float64(time.Second))
		if !clock.SleepOrWake(ctx, clock.Real(), due-time.Since(began), nil) {
			return nil
		}
		c := change{at: (row(i)*lanesEach + lane%lanesEach) * size, n: size}
		for k := 0; k < size; k += block.Size {
			d.fill(data[k:], writeID{uint32(lane), uint32(i)}, c.at+k)
		}
		c.began = time.Now()
		if err := d.conn.Write(data, block.Offset(c.at)); err != nil {
			return err
		}
		c.ended = time.Now()
		d.lanes[lane] = append(d.lanes[lane], c)
	}
}

// scan returns the write that each block of a sparse image is from, by offset.
func (d *database) scan(t *testing.T, path string) map[int]writeID {
	f, err := os.Open(path)
	must(t, err)
	defer f.Close()
	found := map[int]writeID{}
	var got, want [block.Size]byte
	for at := int64(0); ; at += block.Size {
		if at, err = f.Seek(at, unix.SEEK_DATA); errors.Is(err, unix.ENXIO) {
			return found
		}
		must(t, err)
		_, err = f.ReadAt(got[:], at)
		if must(t, err); got == [block.Size]byte{} {
			continue
		}
		id := writeID{binary.LittleEndian.Uint32(got[:]), binary.LittleEndian.Uint32(got[4:])}
		if d.fill(want[:], id, int(at)); !bytes.Equal(got[:], want[:]) {
			t.Fatalf("the image has data at byte %d that was never written there", at)
		}
		found[int(at)] = id
	}
}

// verify returns an error unless a power cut at the given time could have left these blocks (K1).
func (d *database) verify(found map[int]writeID, at time.Time) error {
	var begun [len(d.lanes)]int
	var newest time.Time // when the last write in the image began
	for _, id := range found {
		begun[id.lane] = max(begun[id.lane], int(id.index)+1)
		if began := d.lanes[id.lane][id.index].began; began.After(newest) {
			newest = began
		}
	}
	if late := newest.Sub(at); late > labelWithin {
		return fmt.Errorf("it has a write that began %v later", late)
	}
	for lane, writes := range d.lanes {
		for i, c := range writes {
			if i >= begun[lane]-1 && c.ended.After(newest) && c.ended.After(at.Add(-labelWithin)) {
				break
			}
			for k := c.at; k < c.at+c.n; k += block.Size {
				if id, ok := found[k]; !ok || int(id.index) < i {
					return fmt.Errorf("at byte %d it lacks a write that was acknowledged %v earlier", k, at.Sub(c.ended))
				}
			}
		}
	}
	return nil
}

// TestWideVolumeHasEverySecond backs up a large, busy database to a real S3 server.
func TestWideVolumeHasEverySecond(t *testing.T) {
	server := startVersitygw(t, findProgram(t, "versitygw"))
	s := &fixture{T: t, store: withFaults(t, proxyTo(server))} // only the test's own reads pass the proxy
	s.store.faultless.Store(true)
	s.c = cluster.Start(t, cluster.Options{Segments: *wideCopies, Zones: min(*wideCopies, 3),
		Extra: map[string][]string{"nbd": {"--pprof"}, "segment": {"--capacity", "12GiB"}}})
	s.run("cluster", "set", "backup="+prefixAt(server, "some/place"))
	s.run("volume", "create", "v", "--size", (wideGroups * wideGroupSize).String(), "--pg-size", wideGroupSize.String(),
		"--copies", strconv.Itoa(*wideCopies), "--write-quorum", strconv.Itoa(*wideCopies/2+1), "--read-quorum", strconv.Itoa((*wideCopies+1)/2))
	conn, err := stamp.Dial(t.Context(), s.c.URI(0, "v"))
	must(t, err)
	defer conn.Close()
	d := &database{conn: conn, noise: make([]byte, 256*block.MiB)}
	seeds.Fill(d.noise)
	for g := range block.ByteCount(wideGroups) { // places the group
		must(t, conn.Write(d.noise[:block.Size], block.Offset(g*wideGroupSize)))
		must(t, conn.Zero(block.Offset(g*wideGroupSize), block.Size))
	}
	s.run("snapshot", "create", "v@empty")

	began := time.Now()
	slowest := s.runDatabase(d)
	s.run("snapshot", "create", "v@last")
	h := s.history()
	var writes [2]float64
	for lane := range d.lanes {
		writes[lane/lanesEach] += float64(len(d.lanes[lane])) / wideTime.Seconds()
	}
	rate, pages := writes[0]*float64(block.MiB)/1e6, writes[1]
	points, covered, gap := coverage(h.Moments(), began, *wideTime)
	t.Logf("%.1f MB/s and %.0f pages a second: %.1f restore points a minute, in %.1f different seconds; longest gap %v; slowest snapshot %v",
		rate, pages, points, covered, gap.Round(time.Millisecond), slowest.Round(time.Millisecond))
	if rate < 0.95**wideRate || pages < 0.95*pageRate {
		t.Errorf("the volume did not take %g MB/s and %d pages a second", *wideRate, pageRate)
	}
	if covered < 57 || slowest >= 5*time.Second {
		t.Error("want restore points in 57 seconds of a minute, and snapshots in under 5 s")
	}

	random, image := rand.New(rand.NewPCG(seeds.First(t, 1), 0)), filepath.Join(t.TempDir(), "image")
	for range *wideRestores {
		at := began.Add(time.Second + time.Duration(random.Int64N(int64(*wideTime-2*time.Second))))
		at = at.Truncate(time.Second).Add(time.Second - 1) // --time means the end of a second
		m, err := h.At(at)
		must(t, err)
		s.run("backup", "export", "v", "--time", at.UTC().Format(time.RFC3339), "--to", image)
		if err := d.verify(d.scan(t, image), m.Taken()); err != nil || at.Sub(m.Taken()) > 2*time.Second {
			t.Errorf("second %.0f gives the restore point from %v before (error: %v)", at.Sub(began).Seconds(), at.Sub(m.Taken()), err)
		}
		must(t, os.Remove(image))
	}
}

// runDatabase takes snapshots under the load, and returns how long the slowest took.
func (s *fixture) runDatabase(d *database) (slowest time.Duration) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithTimeout(s.Context(), *wideTime)
	defer cancel()
	for lane := range d.lanes {
		tasks.Go(func() {
			if err := d.drive(ctx, lane); err != nil {
				s.Errorf("writing: %v", err)
			}
		})
	}
	if *wideProfile != "" {
		tasks.Go(func() {
			profile, err := s.c.Gateways[0].Get(s.Context(), fmt.Sprintf("/debug/pprof/profile?seconds=%.0f", wideTime.Seconds()))
			if err == nil {
				err = os.WriteFile(*wideProfile, profile, 0o600)
			}
			if err != nil {
				s.Errorf("profiling: %v", err)
			}
		})
	}
	for n := 0; clock.Sleep(ctx, clock.Real(), min(*wideTime/3, 30*time.Second)); n++ {
		began := time.Now()
		if _, err := s.c.Sextant(s.Context(), "snapshot", "create", fmt.Sprint("v@s", n)); err != nil {
			s.Error(err)
		}
		slowest = max(slowest, time.Since(began))
	}
	return slowest
}

// coverage returns, per minute of a period, the restore points and the seconds that have one. It also
// returns the longest time without one.
func coverage(all []pack.Moment, from time.Time, length time.Duration) (points, covered float64, gap time.Duration) {
	var last time.Duration
	has := map[time.Duration]bool{}
	for _, m := range all {
		if at := m.Taken().Sub(from); at >= 0 && at < length {
			points++
			has[at.Truncate(time.Second)], gap, last = true, max(gap, at-last), at
		}
	}
	return points / length.Minutes(), float64(len(has)) / length.Minutes(), max(gap, length-last)
}
