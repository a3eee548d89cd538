package segmentd

import (
	"encoding/binary"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/wire"
)

// superblock is a block that ends with its own CRC32C. All such blocks have the same checksum.
func superblock(fill byte) []byte {
	p := data(fill, 1)
	binary.LittleEndian.PutUint32(p[block.Size-4:], uint32(block.Checksum(p[:block.Size-4])))
	return p
}

// damagedSuperblock starts a daemon with two versions of block 5, of which the newer is damaged.
func damagedSuperblock(t *testing.T) (d *daemon, c *caller, older, newer wire.Record) {
	t.Helper()
	older, newer = record(lsn(1, 2), lsn(1, 1), 5, superblock('a')), record(lsn(1, 3), lsn(1, 2), 5, superblock('b'))
	d = daemonOn(t, memfs.New(0))
	c = d.opened()
	c.send(records(1, older, newer))
	c.ack()
	d.rot(newer.Payload)
	return d, c, older, newer
}

func repairFrame(at block.LSN, r wire.Record) []byte {
	m := wire.Mend{Identity: ident(1), At: at, Block: r.Block, Count: 1, Sums: r.Sums}
	return append(m.Append(nil, 6), r.Payload...)
}

func TestL8LaggingPeerDoesNotRepair(t *testing.T) {
	t.Parallel()
	d, c, older, newer := damagedSuperblock(t)
	_, lagging := peerWith(t, opening(lsn(1, 1), 0), older)
	_, current := peerWith(t, opening(lsn(1, 1), 0), older, newer)
	d.reg.set(func() { d.reg.peers = []wireclient.Peer{lagging, current} })
	c.send(read(1, newer.LSN, 5, 1))
	c.refused(block.Corrupt)
	eventually(t, "the block is repaired", func() bool { return d.Counters().Mended.Load() == 1 })
	c.readsBack(newer.LSN, 5, newer.Payload)
}

func TestL8RepairWithAnOlderVersionIsIgnored(t *testing.T) {
	t.Parallel()
	_, c, older, newer := damagedSuperblock(t)
	c.send(repairFrame(older.LSN, older))
	c.ack()
	c.send(read(1, newer.LSN, 5, 1))
	c.refused(block.Corrupt)
	c.send(repairFrame(newer.LSN, newer))
	c.ack()
	c.readsBack(newer.LSN, 5, newer.Payload)
}

// An older gateway sends no read point. Its data is not used, but the block is verified.
func TestL8RepairWithoutReadPointIsAHint(t *testing.T) {
	t.Parallel()
	d, c, older, newer := damagedSuperblock(t)
	_, current := peerWith(t, opening(lsn(1, 1), 0), older, newer)
	d.reg.set(func() { d.reg.peers = []wireclient.Peer{current} })
	c.send(repairFrame(0, older))
	c.ack()
	eventually(t, "the block is repaired", func() bool { return d.Counters().Mended.Load() == 1 })
	c.readsBack(newer.LSN, 5, newer.Payload)
}

func TestL8DeepComparisonFindsAStaleCopy(t *testing.T) {
	t.Parallel()
	const far = block.Index(wire.MaxDeepDigests+1) * block.Index(wire.LeafBlocks) // in the second request
	id := ident(1)
	q := wireclient.Comparison{Clock: clock.Real(), Cluster: id.Cluster, Volume: id.Volume, PG: id.PG, Bytes: 3 * wire.MaxDeepDigests * wire.LeafBytes}
	for _, fill := range []byte("aab") {
		_, p := peerWith(t, opening(lsn(1, 1), 0), record(lsn(1, 2), lsn(1, 1), far, superblock(fill)))
		q.Copies = append(q.Copies, p)
	}
	for _, q.Deep = range []bool{false, true} {
		_, c, err := q.Run(t.Context())
		if err != nil || c[0].Err != nil || c[2].Err != nil || len(c[0].Leaves) != wire.MaxDeepDigests+2 {
			t.Fatalf("deep %v: %+v, %v", q.Deep, c, err)
		}
		if c[0].Digest() != c[1].Digest() || (c[0].Digest() != c[2].Digest()) != q.Deep {
			t.Errorf("deep %v: digests %x, %x, %x", q.Deep, c[0].Digest(), c[1].Digest(), c[2].Digest())
		}
	}
}
