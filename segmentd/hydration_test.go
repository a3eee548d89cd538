package segmentd

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/wire"
)

// copyOf is a daemon that hosts one copy of the test group.
type copyOf struct {
	*daemon
	*caller
	id        block.SegmentID
	encrypted bool // write adds cipher metadata to the records
}

// ident returns the identity of the copy's segment in epoch 1.
func (c *copyOf) ident() wire.Identity {
	id := ident(1)
	id.Segment = c.id
	return id
}

// copyOn starts a copy on a disk, and joins it in epoch 1. It uses the real clock, because rate
// limits and handshakes depend on it.
func copyOn(t *testing.T, disk *memfs.FS, n byte) *copyOf {
	t.Helper()
	d := prepare(t, disk)
	d.cfg.Clock, d.cfg.Store.Clock = clock.Real(), clock.Real()
	return joined(t, d.start(), n)
}

// joined creates a copy on daemon d, by joining it.
func joined(t *testing.T, d *daemon, n byte) *copyOf {
	t.Helper()
	c := &copyOf{daemon: d, caller: d.dial(), id: block.SegmentID{n}}
	c.send((&wire.Join{Identity: c.ident()}).Append(nil, 1))
	c.ack()
	return c
}

// write sends n records of 8 blocks, spread over 8 leaves, starting at sequence number from. It
// settles all but the last two.
func (c *copyOf) write(from, n int) {
	c.daemon.t.Helper()
	for i := from; i < from+n; i++ {
		l := lsn(1, block.Seq(i))
		r := record(l, l-1, block.Index(i%8*512+i*7%400), data(byte('a'+i%20), 8))
		switch {
		case i == 1:
			r = opening(l, 0)
		case i%9 == 8:
			r = wire.Record{Type: wire.RecordTrim, LSN: l, Prev: l - 1, Block: block.Index(i % 8 * 512), Count: 200}
		}
		if c.encrypted && r.Type == wire.RecordWrite {
			r.Seals = sealsOf(&r)
		}
		m := wire.Write{Identity: c.ident(), Records: []wire.Record{r}}
		if i == from+n-1 && n > 2 {
			m.Progress = wire.Progress{Floor: l - 2, Committed: l - 2}
		}
		c.send(append(m.Append(nil, wire.TypeWrite, 3), r.Payload...))
		if a := c.ack(); a.SCL != l {
			c.daemon.t.Fatalf("wrote %v, acknowledged %v", l, a.SCL)
		}
	}
}

// digests returns the copy's digests as of an LSN.
func (c *copyOf) digests(at block.LSN) []wire.LeafDigest {
	c.daemon.t.Helper()
	c.send((&wire.Digest{Identity: c.ident(), At: at, Leaves: 10}).Append(nil, 6))
	h, meta := c.next()
	var m wire.Digests
	if h.Type != wire.TypeDigests || m.Decode(meta) != nil {
		c.daemon.t.Fatalf("asked for digests, got %v (%s)", h.Type, refusalText(h, meta))
	}
	return m.Digests
}

// peersOf returns the copies as the metadata service would list them.
func peersOf(copies ...*copyOf) (all []wireclient.Peer) {
	for _, c := range copies {
		all = append(all, wireclient.Peer{Segment: c.id, Node: "n1", Disk: c.Server.Identity().Disk, Address: c.Addr().String()})
	}
	return all
}

// pulledFrom makes c catch up, naming the first donor, and waits until it has finished. It turns
// gossip off, because a CATCHUP gets no reply while a pull that gossip has started is running.
func (c *copyOf) pulledFrom(upTo block.LSN, donors ...*copyOf) wire.Ack {
	c.daemon.t.Helper()
	c.reg.set(func() { c.reg.peers, c.reg.noGossip = peersOf(append(donors, c)...), true })
	p := peersOf(donors[0])[0]
	m := wire.CatchUp{Identity: c.ident(), UpTo: upTo, DonorSegment: p.Segment, DonorDisk: p.Disk, DonorNode: p.Node, DonorAddress: p.Address}
	c.send(m.Append(nil, 8))
	return c.settled()
}

func sameDigests(t *testing.T, at block.LSN, a, b *copyOf) {
	t.Helper()
	if x, y := a.digests(at), b.digests(at); !slices.Equal(x, y) || len(x) < 8 || x[0] == 0 {
		t.Fatalf("digests at %v are %x and %x", at, x, y)
	}
}

// TestR22FullHydrationFromSeveralPeers checks that an empty segment fetches leaves from all peers,
// then records, and ends up identical to them. Overwritten data is not transferred.
func TestR22FullHydrationFromSeveralPeers(t *testing.T) {
	t.Parallel()
	var donors []*copyOf
	for n := range byte(3) {
		d := copyOn(t, memfs.New(0), 10+n)
		d.write(1, 300) // more than can arrive as records before all peers are known
		donors = append(donors, d)
	}
	c := copyOn(t, memfs.New(0), 4)
	top := lsn(1, 300)
	if a := c.pulledFrom(top, donors...); a.SCL != top {
		t.Fatalf("SCL %v", a.SCL)
	}
	sameDigests(t, top, c, donors[0])
	var compared atomic.Uint64
	q := wireclient.Comparison{
		Clock: clock.Real(), Cluster: cluster, Volume: volume, Bytes: block.GiB + 3*block.MiB, // needs two requests
		Copies: peersOf(c, donors[0], donors[1]), Told: func(more block.ByteCount) { compared.Add(uint64(more)) },
	}
	at, copies, err := q.Run(t.Context())
	if err != nil || at != top || copies[0].Digest() != copies[1].Digest() || copies[0].Err != nil || copies[2].Digest() != copies[1].Digest() {
		t.Errorf("compared at %v: %+v, %v", at, copies, err)
	}
	if want := 3 * uint64(block.GiB+4*block.MiB); compared.Load() != want {
		t.Errorf("%d bytes were compared, want %d", compared.Load(), want)
	}
	q.Copies[1].Address = "127.0.0.1:1" // an unreachable copy does not prevent comparing the others
	if _, copies, err := q.Run(t.Context()); err != nil || copies[0].Digest() != copies[2].Digest() || copies[1].Err == nil || copies[2].Err != nil {
		t.Errorf("without one: %+v, %v", copies, err)
	}
	gave := 0
	for _, d := range donors {
		if d.Counters().GivenBytes.Load() > 0 {
			gave++
		}
	}
	if n := c.Counters().HydratedBytes.Load(); n == 0 || n > 8*300*block.Size || gave < 2 {
		t.Errorf("%d bytes came in leaves, from %d peers", n, gave)
	}
	x := copyOn(t, c.disk.CrashClone(rand.New(rand.NewPCG(1, 1)), 0), 4) // the copied data is durable
	sameDigests(t, top, x, donors[0])
}

// TestR21LogIsGone checks that a lagging segment catches up from the changed leaves if no peer has
// the records. Here the peer lacks them because it was itself hydrated.
func TestR21LogIsGone(t *testing.T) {
	t.Parallel()
	first := copyOn(t, memfs.New(0), 10)
	first.write(1, 300) // more than can arrive as records before all peers are known
	late := copyOn(t, memfs.New(0), 4)
	late.write(1, 20)
	second := copyOn(t, memfs.New(0), 11)
	top := lsn(1, 300)
	second.pulledFrom(top, first)
	first.Close()
	if a := late.pulledFrom(top, second); a.SCL != top {
		t.Fatalf("SCL %v", a.SCL)
	}
	sameDigests(t, top, late, second)
	if n := late.Counters().HydratedBytes.Load(); n == 0 {
		t.Error("nothing came in leaves")
	}
}

// TestR21CorruptRecordIsBypassed covers a record that is corrupt in the only log that has it. It
// has since been overwritten, so it is never repaired. The live data arrives in leaves.
func TestR21CorruptRecordIsBypassed(t *testing.T) {
	t.Parallel()
	donor := copyOn(t, memfs.New(0), 10)
	donor.write(1, 30)
	donor.rot(data('a'+2, 1)) // record 2, which record 26 trims
	late := copyOn(t, memfs.New(0), 4)
	late.write(1, 1)
	top := lsn(1, 30)
	if a := late.pulledFrom(top, donor); a.SCL != top {
		t.Fatalf("SCL %v", a.SCL)
	}
	sameDigests(t, top, late, donor)
}

// TestR22HydrationResumesAfterARestart checks that leaves that have arrived are not fetched again,
// and that the SCL does not advance until all have arrived.
func TestR22HydrationResumesAfterARestart(t *testing.T) {
	t.Parallel()
	donor := copyOn(t, memfs.New(0), 10)
	donor.write(1, 100)
	top := lsn(1, 100)
	c := copyOn(t, memfs.New(0), 4)
	gate := make(chan struct{})
	resume := sync.OnceFunc(func() { close(gate) })
	t.Cleanup(resume) // before the donor is closed
	// The donor's disk hangs after a few reads.
	release := donor.faults.Add(faultfs.Rule{Ops: faultfs.Read, Skip: 8, Stall: gate})
	c.reg.set(func() { c.reg.peers = peersOf(donor) })
	h, _ := c.Server.segments.find(c.id)
	c.Server.peerTraffic.queuePull(h, top) // like gossip: without a named donor, no records come first
	eventually(t, "some leaves", func() bool { return c.Counters().HydratedBytes.Load() > 0 })
	came := c.Counters().HydratedBytes.Load()
	disk := c.disk.CrashClone(rand.New(rand.NewPCG(1, 1)), 0)
	release()
	resume()
	x := copyOn(t, disk, 4)
	x.send((&wire.Ping{Identity: x.ident()}).Append(nil, 1))
	if a := x.ack(); a.SCL != 0 {
		t.Fatalf("during hydration the SCL is %v", a.SCL)
	}
	if r := x.Report(); len(r.Segments) != 1 || r.Segments[0].State != "hydrating" {
		t.Errorf("during hydration it is reported as %+v", r.Segments)
	}
	if a := x.pulledFrom(top, donor); a.SCL != top {
		t.Fatalf("SCL %v", a.SCL)
	}
	sameDigests(t, top, x, donor)
	all := copyOn(t, memfs.New(0), 5)
	all.pulledFrom(top, donor)
	if rest, whole := x.Counters().HydratedBytes.Load(), all.Counters().HydratedBytes.Load(); rest > whole-came/2 {
		t.Errorf("%d bytes came before the restart and %d behind it, of %d", came, rest, whole)
	}
}

// TestR20GossipWithoutAGateway checks that a segment detects its own lag, and learns the epoch that
// its peers have promised.
func TestR20GossipWithoutAGateway(t *testing.T) {
	t.Parallel()
	donor := joined(t, daemonOn(t, memfs.New(0)), 10)
	donor.write(1, 30)
	late := joined(t, daemonOn(t, memfs.New(0)), 4)
	late.write(1, 10)
	late.reg.set(func() { late.reg.peers, late.reg.epoch = peersOf(donor, late), 2 })
	for _, epoch := range []block.VolumeEpoch{1, 2} {
		if epoch == 2 { // a gateway came and went while this copy was down
			id := donor.ident()
			id.Epoch = 2
			l := lsn(2, 1)
			m := wire.Write{Identity: id, Records: []wire.Record{opening(l, lsn(1, 30))}}
			donor.send(m.Append(nil, wire.TypeWrite, 3))
			if a := donor.ack(); a.SCL != l {
				t.Fatalf("opened at %v", a.SCL)
			}
		}
		eventually(t, "to catch up by gossip", func() bool {
			late.later(gossipEvery / 10)
			h, _ := late.Server.segments.find(late.id)
			return h.log.SCL().Epoch() == epoch && h.log.SCL() >= lsn(epoch, 1) && (epoch == 2 || h.log.SCL() == lsn(1, 30))
		})
	}
	late.send((&wire.Ping{Identity: late.ident()}).Append(nil, 1))
	late.refused(block.Fenced)
}
