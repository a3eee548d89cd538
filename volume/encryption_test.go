package volume

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/crypt"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/wire"
)

// logged returns the records of group 0 on node k, including their data.
func (s *system) logged(k int) (all []logstore.Record) {
	s.t.Helper()
	s.scan(0, k, func(r logstore.Record) {
		r.Payload, r.Sums, r.Seals = bytes.Clone(r.Payload), slices.Clone(r.Sums), slices.Clone(r.Seals)
		all = append(all, r)
	})
	return all
}

// TestE1OnlyTheGatewaySeesPlaintext writes whole blocks, partial blocks and zeroes, and reads them
// through this gateway and the next. No segment may receive plaintext, and zeroes must remain
// records without payload.
func TestE1OnlyTheGatewaySeesPlaintext(t *testing.T) {
	t.Parallel()
	s := newEncrypted(t)
	text := fill('T', 20*block.Size)
	look := func(p []byte) {
		if bytes.Contains(p, text[:16]) {
			t.Error("plaintext is visible on the network")
		}
	}
	for _, n := range s.nodes {
		n.relay.spit.Store(&look)
	}
	g := s.open()
	want := bytes.Clone(text)
	g.write(0, text)
	write := func(at int, p []byte) {
		g.write(block.Offset(at), p)
		copy(want[at:], p)
	}
	write(100, fill('a', 7))                             // within a block
	write(3*block.Size-5, fill('b', 2*block.Size))       // two partial blocks around a whole one
	write(8*block.Size, make([]byte, 2*block.Size))      // zeroes
	write(12*block.Size+1, make([]byte, 2*block.Size-1)) // zeroes that include a partial block
	g.wantBytes(0, want)
	g.wantBytes(3, want[3:9*block.Size+77])
	g.awaitComplete(0, all...)
	for k := range all {
		for _, r := range s.logged(k) {
			if bytes.Contains(r.Payload, text[:16]) || len(r.Seals) != len(r.Sums) {
				t.Errorf("node %d has %d nonces for %d blocks of %v, or has plaintext", k, len(r.Seals), len(r.Sums), r.LSN)
			}
			if r.Block == 8 && r.Type != logstore.TypeZero {
				t.Errorf("node %d has zeroes as %v", k, r.Type)
			}
		}
	}
	g.close()
	s.open().wantBytes(0, want)
}

// TestE2NoncesAreNeverReused opens a volume three times, while daemons lose their connections and
// are resent records. Every written block must have its own nonce, and a record must be the same
// bytes on every node.
func TestE2NoncesAreNeverReused(t *testing.T) {
	t.Parallel()
	s := newEncrypted(t)
	for i := range 3 {
		g := s.open()
		g.write(0, fill('a', 3*block.Size))
		s.nodes[i].relay.cut()
		g.write(block.Size, fill('b'+byte(i), 2*block.Size))
		g.write(7, fill('c', 2))
		g.awaitComplete(0, all...)
		g.stop()
	}
	records := s.logged(0)
	seen := make(map[string]block.LSN)
	for _, r := range records {
		for _, x := range r.Seals {
			if other, twice := seen[string(x.Nonce())]; twice {
				t.Errorf("%v and %v have a nonce in common", other, r.LSN)
			}
			seen[string(x.Nonce())] = r.LSN
		}
	}
	if len(seen) != 3*6 {
		t.Errorf("%d nonces for 18 blocks", len(seen))
	}
	for k := range all {
		for i, r := range s.logged(k) {
			if want := records[i]; r.LSN != want.LSN || !bytes.Equal(r.Payload, want.Payload) || len(r.Seals) > 0 && r.Seals[0] != want.Seals[0] {
				t.Errorf("node %d has other bytes for %v", k, r.LSN)
			}
		}
	}
}

// TestE2VolumeReopensBeforeNoncesRunOut checks that a volume ends, in order to be reopened, before
// its nonces are used up. If they do run out, no data is sent.
func TestE2VolumeReopensBeforeNoncesRunOut(t *testing.T) {
	t.Parallel()
	s := newEncrypted(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	g.awaitComplete(0, all...)
	g.v.encryptor.noncesUsed.Store(uint64(crypt.ReopenCount) - 1)
	_ = g.h.startWrite(0, fill('b', block.Size)).err(t)
	wantKind(t, <-g.end, block.Closed)
	next := s.open()
	next.v.encryptor.noncesUsed.Store(uint64(crypt.MaxCount))
	if err := next.h.startWrite(0, fill('c', block.Size)).err(t); err == nil {
		t.Error("a write has taken effect without a nonce")
	}
	for _, r := range s.logged(0) {
		if bytes.Contains(r.Payload, fill('c', 16)) {
			t.Errorf("record %v was sent unencrypted", r.LSN)
		}
	}
}

// TestE6SwappedBlocksAreReadFromAnotherCopy swaps two blocks of a record on one node, with valid
// checksums. Clients must never see that, the node must be reported to the metadata service, and it
// must end up with the right blocks.
func TestE6SwappedBlocksAreReadFromAnotherCopy(t *testing.T) {
	t.Parallel()
	s := newEncrypted(t)
	g := s.open()
	g.write(0, fill('a', block.Size))
	g.awaitComplete(0, all...)
	const liar = 2
	s.nodes[liar].relay.to.Store("")
	s.nodes[liar].relay.cut()
	want := append(fill('b', block.Size), fill('c', block.Size)...)
	g.write(0, want)
	g.awaitComplete(0, 0)
	records := s.logged(0)
	r := records[len(records)-1]
	first := bytes.Clone(r.Payload[:block.Size])
	copy(r.Payload, r.Payload[block.Size:])
	copy(r.Payload[block.Size:], first)
	r.Sums[0], r.Sums[1] = r.Sums[1], r.Sums[0]
	r.Seals[0], r.Seals[1] = r.Seals[1], r.Seals[0]
	if err := s.log(0, liar).Enqueue([]logstore.Record{r}).Wait(); err != nil {
		t.Fatal(err)
	}
	s.nodes[liar].relay.to.Store(s.nodes[liar].daemon.Addr().String())
	g.awaitComplete(0, all...)
	g.prefer(liar)
	g.wantBytes(0, want)
	if g.v.Counters().CorruptReads.Load() == 0 {
		t.Fatal("the node was not asked: the test proves nothing")
	}
	eventually(t, "the metadata service to learn of the node", func() (reported bool) {
		s.meta.set(func() { reported = s.meta.counters[metadata.CounterLies+"n2"] > 0 })
		return reported
	})
	eventually(t, "the node to have the right blocks", func() bool {
		before := g.v.Counters().CorruptReads.Load()
		g.prefer(liar)
		g.wantBytes(0, want)
		return g.v.Counters().CorruptReads.Load() == before
	})
	eventually(t, "the last rewrite to end", func() bool { return !g.v.encryptor.rewriting.Load() })
	g.awaitComplete(0, all...)
	s.wantIdenticalCopies(want)
}

// TestE6RepairIncludesCipherMetadata checks that blocks that are corrupt on five of six disks are
// repaired from the sixth, and can be decrypted afterward.
func TestE6RepairIncludesCipherMetadata(t *testing.T) {
	t.Parallel()
	s := newEncrypted(t)
	g := s.open()
	want := fill('a', 10*block.Size)
	g.write(0, want)
	g.awaitComplete(0, all...)
	records := s.logged(0)
	last := records[len(records)-1].Payload[9*block.Size:]
	for _, k := range all[:5] {
		s.nodes[k].flipBit(last)
	}
	for _, k := range all[:5] {
		g.prefer(k)
		g.wantBytes(0, want)
	}
	for _, k := range all[:5] {
		eventually(t, "the copy to be repaired", func() bool { return s.nodes[k].daemon.Counters().Mended.Load() > 0 })
	}
	s.wantIdenticalCopies(want)
}

// TestE4OlderDaemonsGetNoEncryptedBlocks checks that a daemon that has not announced support for
// encryption counts as down for an encrypted volume, and that the others continue.
func TestE4OlderDaemonsGetNoEncryptedBlocks(t *testing.T) {
	t.Parallel()
	s := newEncrypted(t)
	before := func(p []byte) { // makes the daemon's handshake look like an older build's
		h, err := wire.ParseHeader(p)
		if err != nil || h.Type != wire.TypeWelcome {
			return
		}
		binary.LittleEndian.PutUint32(p[20:], 0) // the high half of the tag
		binary.LittleEndian.PutUint32(p[28:], uint32(block.Checksum(p[:28]).Extend(p[wire.HeaderSize:wire.HeaderSize+h.MetaLen])))
	}
	s.nodes[5].relay.spit.Store(&before)
	g := s.open()
	g.write(0, fill('a', block.Size))
	g.wantBytes(0, fill('a', block.Size))
	g.awaitComplete(0, all[:5]...)
	if _, here := s.nodes[5].daemon.Store().Segment(segmentID(0, 5)); here {
		t.Error("the node has joined the group")
	}
}

// TestE4CatchUpIncludesCipherMetadata checks that blocks which a lagging or new segment copies from
// its peers can be decrypted.
func TestE4CatchUpIncludesCipherMetadata(t *testing.T) {
	t.Parallel()
	s := newEncrypted(t)
	g := s.open()
	want := fill('a', 40*block.Size)
	g.write(0, want)
	g.awaitComplete(0, all...) // an empty segment would copy leaves instead of records
	s.nodes[1].crash()
	copy(want[3*block.Size:], fill('b', 20*block.Size))
	g.write(3*block.Size, want[3*block.Size:23*block.Size])
	others := []int{0, 2, 3, 4, 5}
	g.awaitComplete(0, others...)
	copy(want, fill('c', block.Size))
	g.evictRing(want[:block.Size]) // so that node 1 has to catch up from a peer
	g.awaitComplete(0, others...)
	s.nodes[1].start()
	g.awaitComplete(0, all...)
	s.wantIdenticalCopies(want)
	s.nodes[1].awaitRecordsFromPeer()

	in := s.addNode("n6")
	s.meta.replace(0, s.nodes[5], in)
	s.meta.stepsAre(t, "hydrated", "finished")
	r := s.newest(in, 1, 40)
	s.decrypt(0, r)
	if differ(r.Data(), want) >= 0 {
		t.Errorf("block %d of the new segment differs", differ(r.Data(), want)/block.Size)
	}
}

var testKeys = []block.DataKey{block.NewDataKey(1, [block.DataKeyBytes]byte{0: 1, 31: 2})}

func newEncrypted(t *testing.T) *system {
	t.Helper()
	s := newSystem(t)
	s.keys = testKeys
	return s
}

// TestE9MissingKeyLeavesCurrentGatewayAlone checks that a gateway without the key does not take the
// volume from its current gateway.
func TestE9MissingKeyLeavesCurrentGatewayAlone(t *testing.T) {
	t.Parallel()
	s := newEncrypted(t)
	g := s.open()
	unavailable := errors.New("the key is unavailable")
	_, err := Open(t.Context(), "v", Config{Pool: g.pool, Metadata: s.meta, Gateway: "h", Logger: silence, Takeover: true,
		Keys: func(context.Context, *metadata.Volume) ([]block.DataKey, error) { return nil, unavailable }})
	var now block.VolumeEpoch
	s.meta.set(func() { now = s.meta.volume.Epoch })
	if !errors.Is(err, unavailable) || now != g.v.epoch {
		t.Errorf("opened with %v, and the volume is at epoch %d", err, now)
	}
	if err := g.v.renewLease(); err != nil {
		t.Errorf("the volume's current gateway: %v", err)
	}
}

// TestE8NewKeyIsUsedAtOnce checks that the volume's gateway switches to a new key as soon as it can
// unwrap it.
func TestE8NewKeyIsUsedAtOnce(t *testing.T) {
	t.Parallel()
	s := newEncrypted(t)
	unavailable, missing := atomic.Bool{}, errors.New("the key is unavailable")
	pool := s.pool()
	defer pool.Close()
	v, err := Open(t.Context(), "v", Config{Pool: pool, Metadata: s.meta, Gateway: "g", Hold: s.hold, Logger: silence,
		Keys: func(context.Context, *metadata.Volume) (keys []block.DataKey, err error) {
			if unavailable.Load() {
				return nil, missing
			}
			s.meta.set(func() { keys = s.keys })
			return keys, nil
		}})
	if err != nil {
		t.Fatal(err)
	}
	g := &gateway{t: t, s: s, pool: pool, v: v, h: v.NewHandle()}
	defer g.stop()
	text := bytes.Repeat([]byte("old"), block.Size)[:block.Size]
	g.write(0, text)
	number := func() byte { return v.encryptor.encrypt(0, 0, make([]byte, block.Size))[0].Nonce()[3] }
	unavailable.Store(true)
	if err := v.encryptor.rekey(); !errors.Is(err, missing) || number() != 1 {
		t.Errorf("without the new key: %v, data key %d is used", err, number())
	}
	unavailable.Store(false)
	s.meta.set(func() { s.keys = append(slices.Clone(testKeys), block.NewDataKey(2, [block.DataKeyBytes]byte{3})) })
	if err := v.renewLease(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the newest data key is used", func() bool { return number() == 2 })
	if k := (&Tap{v: v}).Keys(); k == nil || k.Revision != 2 {
		t.Errorf("the backup has the former wrapped keys, %+v: new data would be unreadable", k)
	}
	g.write(block.Size, text)
	g.wantBytes(0, append(slices.Clone(text), text...))
}

// TestE9MissingKeysAreReported checks that a gateway reports keys that it cannot unwrap,
// while it continues with those that it has.
func TestE9MissingKeysAreReported(t *testing.T) {
	t.Parallel()
	s := newEncrypted(t)
	unavailable := atomic.Bool{}
	pool := s.pool()
	defer pool.Close()
	v, err := Open(t.Context(), "v", Config{Pool: pool, Metadata: s.meta, Gateway: "g", Hold: s.hold, Logger: silence,
		Keys: func(context.Context, *metadata.Volume) ([]block.DataKey, error) {
			if unavailable.Load() {
				return nil, errors.New("the key is unavailable")
			}
			return testKeys, nil
		}})
	if err != nil {
		t.Fatal(err)
	}
	g := &gateway{t: t, s: s, pool: pool, v: v, h: v.NewHandle()}
	defer g.stop()
	reported := func(keys, refused uint64) func() bool {
		return func() (same bool) {
			s.meta.set(func() {
				same = s.meta.counters[metadata.CounterKeys] == keys && s.meta.counters[metadata.CounterKeysRefused] == refused
			})
			return same
		}
	}
	eventually(t, "the keys in use to be reported", reported(1, 0))
	unavailable.Store(true)
	s.meta.set(func() { s.keys = nextKeys })
	eventually(t, "the unavailable keys to be reported", reported(1, 2))
	unavailable.Store(false)
	s.meta.set(func() { s.meta.gone++ })
	eventually(t, "newer keys to be tried immediately", reported(4, 0))
}

// TestE1BackupGetsEncryptedBlocks checks that blocks which the gateway reads for the backup,
// because no log has them anymore, are encrypted again for their location.
func TestE1BackupGetsEncryptedBlocks(t *testing.T) {
	t.Parallel()
	g := newEncrypted(t).open()
	data := bytes.Repeat([]byte{7}, 2*block.Size)
	tap := Tap{v: g.v}
	metas, err := tap.Seal(0, 5, data)
	if err != nil || len(metas) != 2 || bytes.Contains(data, []byte{7, 7, 7, 7, 7, 7, 7, 7}) {
		t.Fatalf("cipher metadata for %d blocks, %v", len(metas), err)
	}
	if _, err := g.v.encryptor.cipher.Load().Open(new(crypt.Scratch), 0, 5, data, metas); err != nil ||
		!bytes.Equal(data, bytes.Repeat([]byte{7}, 2*block.Size)) {
		t.Errorf("decryption failed: %v", err)
	}
}
