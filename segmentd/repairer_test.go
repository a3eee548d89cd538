package segmentd

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/logstore/format"
	"github.com/sextantdisk/sextant/wire"
)

// numbered returns an EPOCH_OPEN, followed by n records that write each blocks apiece, from block 0
// on. No two blocks have the same contents.
func numbered(n int, each block.Count) []wire.Record {
	recs := []wire.Record{opening(lsn(1, 1), 0)}
	for i := range n {
		first, p := block.Index(i)*block.Index(each), data('n', each)
		for k := range int(each) {
			binary.BigEndian.PutUint64(p[k*block.Size:], uint64(first)+uint64(k))
		}
		recs = append(recs, record(recs[i].LSN+1, recs[i].LSN, first, p))
	}
	return recs
}

// holding starts a daemon that never scrubs by itself, and writes the result of numbered to it.
func holding(t *testing.T, cfg func(*logstore.Config), recs []wire.Record) *daemon {
	t.Helper()
	d := prepare(t, memfs.New(0))
	cfg(&d.cfg.Store)
	c := d.start().opened()
	for _, r := range recs[1:] {
		c.send(records(1, r))
		c.ack()
	}
	return d
}

// restarted starts a daemon with the same settings and peers, on what a power failure leaves.
func (d *daemon) restarted(change func(*memfs.FS)) *daemon {
	d.t.Helper()
	again := prepare(d.t, d.disk.CrashClone(rand.New(rand.NewPCG(1, 1)), 0))
	change(again.disk)
	again.cfg.Store, again.cfg.Store.Clock = d.cfg.Store, again.clock
	d.reg.set(func() { again.reg.peers = d.reg.peers })
	return again.start()
}

func unchanged(*memfs.FS) {}

// rotAll damages every block of the records in the first log file, which has them in this order.
func (d *daemon) rotAll(recs []wire.Record) {
	name := "/data/log/" + format.LogName(1)
	raw, at := []byte(d.contents(name)), 0
	for _, r := range recs {
		for p := range slices.Chunk(r.Payload, block.Size) {
			skip := bytes.Index(raw[at:], p)
			if skip < 0 {
				d.t.Fatalf("%s lacks a block of record %v", name, r.LSN)
			}
			d.disk.Damage(name, at+skip+100, 1)
			at += skip + block.Size
		}
	}
}

// holds checks that the daemon's own disk has the data of the records.
func (d *daemon) holds(recs []wire.Record) {
	d.t.Helper()
	log := d.segments.all()[0].log
	for _, r := range recs {
		if r.Count == 0 {
			continue
		}
		got := logstore.ReadResult{Buf: make([]byte, len(r.Payload))}
		if err := log.ReadAt(log.SCL(), r.Block, r.Count, &got); err != nil || !bytes.Equal(got.Data(), r.Payload) {
			d.t.Fatalf("record %v does not read back: %v", r.LSN, err)
		}
	}
}

func (d *daemon) undamaged() bool { return d.Report().Unmended == 0 }

// suspectsSaved reports whether a restart after a power failure would find a suspect file.
func (d *daemon) suspectsSaved() bool {
	raw, _ := readFile(d.disk.CrashClone(rand.New(rand.NewPCG(1, 1)), 0), "/data/"+scrubFile)
	return strings.Contains(string(raw), "suspect_files")
}

func shortLists(c *logstore.Config) { c.DamageLimit = 3 }

// One read meets one of many damaged blocks. The disk is reported as damaged until all are repaired,
// whenever the daemon crashes, and although it can list only three.
func TestS4DamageIsRepairedOrReported(t *testing.T) {
	t.Parallel()
	recs := numbered(5, 4)
	d := holding(t, shortLists, recs)
	d.pass("the writes are proved durable", time.Second, func() bool { return d.LogStats().Batches > len(recs)+1 })
	d.rotAll(recs[:5])
	if err := d.segments.all()[0].log.Verify(9); block.KindOf(err) != block.Corrupt {
		t.Fatal(err)
	}
	eventually(t, "the file is durably suspect", d.suspectsSaved)

	d = d.restarted(unchanged)
	d.beat()
	if d.reg.get(func() bool { return slices.ContainsFunc(d.reg.reports, func(r Report) bool { return r.Unmended == 0 }) }) {
		t.Fatal("a heartbeat after the restart reports no damage")
	}
	_, peer := peerWith(t, recs...)
	d.reg.set(func() { d.reg.peers = []wireclient.Peer{peer} })
	d.pass("some blocks are repaired", time.Second, func() bool { return d.Report().Mended > 0 })

	d = d.restarted(unchanged)
	d.pass("no damage is reported", time.Second, d.undamaged)
	d.holds(recs)
	d.pass("the set is saved", time.Second, func() bool {
		raw, err := readFile(d.disk, "/data/"+scrubFile)
		return err == nil && !strings.Contains(string(raw), "suspect_files")
	})
}

// More blocks than the list holds have no intact copy. The others are repaired, and the disk is
// reported as damaged until a client has overwritten the rest.
func TestS4UnrepairableBlocksStayReported(t *testing.T) {
	t.Parallel()
	recs := numbered(3, 4)
	d := holding(t, shortLists, recs)
	other, peer := peerWith(t, recs...)
	d.reg.set(func() { d.reg.peers = []wireclient.Peer{peer} })
	d.rotAll(recs)
	other.rotAll(recs[:2])
	d.ScrubNow()
	d.pass("the other blocks are repaired", time.Second, func() bool { return d.Report().Mended == 8 })
	d.holds(recs[2:])
	d.pass("the file is durably suspect", time.Second, d.suspectsSaved)
	d = d.restarted(unchanged)
	d.pass("the damage is listed again", time.Second, func() bool {
		if d.undamaged() {
			t.Fatal("no damage is reported")
		}
		return d.Report().Unmended == 3
	})
	c := d.dial()
	c.send(join(1))
	c.ack()
	c.send(records(1, record(recs[3].LSN+1, recs[3].LSN, 0, data('o', 4))))
	c.ack()
	d.pass("no damage is reported", time.Second, d.undamaged)
}

// withLostFile restarts a daemon without its first log file, and returns how many blocks that held.
func withLostFile(t *testing.T, limit int, recs []wire.Record) (d *daemon, lost int) {
	t.Helper()
	d = holding(t, func(c *logstore.Config) {
		c.FileSize, c.CheckpointEvery, c.DamageLimit = 4*block.MiB, 5*block.MiB, limit
	}, recs)
	testutil.Must(t, d.segments.all()[0].log.SetFloor(recs[10].LSN)) // some are settled, and some not
	d.pass("a checkpoint covers the file", time.Second/10, func() bool { return d.LogStats().Checkpoints > 0 })
	_, peer := peerWith(t, recs...)
	d.reg.set(func() { d.reg.peers = []wireclient.Peer{peer} })
	return d.restarted(func(disk *memfs.FS) { testutil.Must(t, disk.Remove("/data/log/"+format.LogName(1))) }), 15 * 64
}

// The blocks of a lost file are fetched without any pause, and with a flush for each MiB or so.
func TestS2LostFileIsRepairedInBatches(t *testing.T) {
	t.Parallel()
	recs := numbered(36, 64)
	d, lost := withLostFile(t, 0, recs)
	eventually(t, "all blocks are repaired while the clock stands still", func() bool { return d.Report().Mended == lost && d.undamaged() })
	d.holds(recs)
	if n := d.LogStats().Batches; n > 2*lost/wireclient.MaxVersions {
		t.Errorf("%d blocks took %d flushes", lost, n)
	}
}

func TestS4LostFileIsReportedUntilRepaired(t *testing.T) {
	t.Parallel()
	recs := numbered(36, 64)
	d, _ := withLostFile(t, 50, recs)
	d.pass("no damage is reported", time.Second, d.undamaged)
	d.holds(recs)
}

// Repairs may use the space reserve, so they are slow while nothing else is free.
func TestS2RepairsAreSlowWithoutRoom(t *testing.T) {
	t.Parallel()
	recs := numbered(4, 64)
	d := holding(t, func(*logstore.Config) {}, recs)
	d.pass("the writes are proved durable", time.Second, func() bool { return d.LogStats().Batches > len(recs)+1 })
	d.cfg.Store.Capacity = d.cfg.Store.FileSize
	d = d.restarted(unchanged)
	if d.Store().Space().Room {
		t.Fatal("the disk has room")
	}
	_, peer := peerWith(t, recs...)
	d.rotAll(recs)
	_, err := d.Store().Scrub(logstore.ScrubAt{}, 1, 4*block.MiB)
	testutil.Must(t, err)
	d.reg.set(func() { d.reg.peers = []wireclient.Peer{peer} })
	r := repairer{s: d.Server}
	r.repairAll()
	r.repairAll()
	if r.repaired > repairBatch {
		t.Errorf("%d blocks were repaired at once, want at most %d", r.repaired, repairBatch)
	}
	d.pass("all are repaired in the end", repairRetry, d.undamaged)
	d.holds(recs)
}

func TestRescansBackOffWhileNothingChanges(t *testing.T) {
	t.Parallel()
	var q rescanSchedule
	now, stuck, rescans := time.Unix(1_000_000, 0), damageTally{listed: 1, suspects: 1}, 0
	for range 24 * 3600 {
		if now = now.Add(time.Second); q.begin(now, stuck) {
			rescans++
			q.end(now)
		}
	}
	if rescans < 24 || rescans > 34 {
		t.Errorf("%d rescans in a day", rescans)
	}
	if stuck.repaired++; !q.begin(now, stuck) {
		t.Error("a repair starts no rescan")
	}
}
