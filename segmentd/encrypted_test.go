package segmentd

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/wire"
)

// TestE4LeavesAreCopiedWithCipherMetadata checks that encrypted and unencrypted blocks form separate
// runs, because the log stores them separately.
func TestE4LeavesAreCopiedWithCipherMetadata(t *testing.T) {
	t.Parallel()
	m := wire.Leaf{Data: wire.Data{
		Runs: []wire.Run{{Count: 1, Kind: wire.RunHole}, {Count: 4, Kind: wire.RunData}, {Count: 2, Kind: wire.RunZero}, {Count: 1, Kind: wire.RunData}},
		Sums: []block.Sum{1, 2, 3, 4, 5}, Seals: []block.CipherMeta{{1}, {2}, {}, {4}, {5}},
	}}
	runs, n := copyRuns(&m, 512, make([]byte, 5*block.Size))
	if n != 8 || len(runs) != 6 {
		t.Fatalf("%d runs of %d blocks", len(runs), n)
	}
	for i, want := range []struct {
		first block.Index
		seals []block.CipherMeta
		sums  int
	}{{512, nil, 0}, {513, m.Seals[:2], 2}, {515, nil, 1}, {516, m.Seals[3:4], 1}, {517, nil, 0}, {519, m.Seals[4:], 1}} {
		r := &runs[i]
		if r.Block != want.first || len(r.Sums) != want.sums || len(r.Payload) != want.sums*block.Size || len(r.Seals) != len(want.seals) ||
			len(r.Seals) > 0 && r.Seals[0] != want.seals[0] {
			t.Errorf("run %d is %+v", i, r)
		}
	}
}

// sealsOf returns cipher metadata that is unique to the record. Segments treat it as opaque.
func sealsOf(r *wire.Record) []block.CipherMeta {
	all := make([]block.CipherMeta, r.Count)
	for i := range all {
		binary.LittleEndian.PutUint64(all[i][:], uint64(r.LSN))
		all[i][20] = byte(i)
	}
	return all
}

// TestE4CipherMetadataTravelsWithBlocks has a lagging segment fetch records from a peer, and an empty
// segment fetch leaves. Both must then have the peer's cipher metadata for all blocks, and return
// it to gateways.
func TestE4CipherMetadataTravelsWithBlocks(t *testing.T) {
	t.Parallel()
	donor, late, empty := copyOn(t, memfs.New(0), 10), copyOn(t, memfs.New(0), 4), copyOn(t, memfs.New(0), 5)
	donor.encrypted, late.encrypted = true, true
	donor.write(1, 300) // more than can arrive as records before all peers are known
	late.write(1, 290)
	top := lsn(1, 300)
	late.pulledFrom(top, donor)
	empty.pulledFrom(top, donor)
	if late.Counters().CaughtUpBytes.Load() == 0 || empty.Counters().HydratedBytes.Load() == 0 {
		t.Error("no records came, or no leaves: the test covers only one path")
	}
	for first := block.Index(0); first < 8*512; first += 256 {
		var want wire.Data
		var data []byte
		for _, c := range []*copyOf{donor, late, empty} {
			c.send((&wire.Read{Identity: c.ident(), At: top, Block: first, Count: 256}).Append(nil, wire.TypeRead, 4))
			got, p := c.answer()
			if c == donor {
				want, data = got, p
			}
			if len(got.Seals) != len(got.Sums) || !slices.Equal(got.Seals, want.Seals) || !bytes.Equal(p, data) {
				t.Errorf("segment %v has %d cipher metadata entries for %d blocks from %d on, or others than the first one", c.id, len(got.Seals), len(got.Sums), first)
			}
		}
	}
	sameDigests(t, top, late, donor)
	sameDigests(t, top, empty, donor)
}

// TestE4OlderPeerGetsNoEncryptedData checks that an older release gets no encrypted blocks, because
// it would mistake the ciphertext for the data.
func TestE4OlderPeerGetsNoEncryptedData(t *testing.T) {
	t.Parallel()
	c := copyOn(t, memfs.New(0), 10)
	c.encrypted = true
	c.write(1, 6)
	before := c.connect()
	hello := c.hello()
	before.send(hello.Append(nil, 0)) // the HELLO of an older release
	if h, _ := before.next(); h.Type != wire.TypeWelcome {
		t.Fatalf("handshake returned %v", h.Type)
	}
	top := lsn(1, 6)
	for _, question := range [][]byte{
		(&wire.Read{Identity: c.ident(), At: top, Block: 2*512 + 14, Count: 1}).Append(nil, wire.TypeRead, 1),
		(&wire.Fetch{Identity: c.ident(), After: lsn(1, 1), UpTo: top}).Append(nil, 1),
		(&wire.Take{Identity: c.ident(), Block: 2 * 512, Count: 64}).Append(nil, 1),
	} {
		before.send(question)
		before.refused(block.Version)
	}
}
