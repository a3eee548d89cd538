package volume

import (
	"bytes"
	"context"
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/wire"
)

var nextKeys = append(slices.Clone(testKeys), block.NewDataKey(2, [block.DataKeyBytes]byte{3}))

func (m *fakeMetadata) revisionLocked() metadata.KeysRevision {
	return metadata.KeysRevision(len(m.s.keys) + 2*m.gone)
}

func (m *fakeMetadata) NoteRewritten(_ context.Context, _ block.VolumeID, e block.VolumeEpoch, key block.KeyNumber, upTo block.ByteCount, all bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := len(m.s.keys)
	if e != m.volume.Epoch || !m.rewrite || key != m.s.keys[n-1].Number {
		return block.Errorf(block.Stale, "data key %d in epoch %d", key, e)
	}
	m.volume.Rewritten = upTo
	if all {
		m.s.keys, m.gone, m.rewrite = m.s.keys[n-1:], m.gone+n-1, false
	}
	return nil
}

func (m *fakeMetadata) OldestMoment(context.Context, block.VolumeID, block.VolumeEpoch, block.VolumeEpoch) error {
	return nil
}

// rotateKey rotates the volume's data key and requests that old data be re-encrypted.
func (g *gateway) rotateKey() {
	g.t.Helper()
	g.s.meta.set(func() { g.s.keys, g.s.meta.rewrite = nextKeys, true })
	if err := g.v.renewLease(); err != nil {
		g.t.Fatal(err)
	}
}

// awaitOnlyKey waits until only one data key remains, and returns its number.
func (s *system) awaitOnlyKey() (key block.KeyNumber) {
	s.t.Helper()
	eventually(s.t, "the old data key to go", func() (one bool) {
		s.meta.set(func() { key, one = s.keys[0].Number, len(s.keys) == 1 })
		return one
	})
	return key
}

// TestE8OldDataIsReencrypted checks that after re-encryption the newest data key reads everything.
// Zeroes are not rewritten, and neither are blocks that already use the newest key. A gateway that
// resumes from recorded progress still finds all old data, even if that progress is wrong.
func TestE8OldDataIsReencrypted(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		s := newEncrypted(t)
		g := s.open()
		want := fill('a', 150*block.Size)
		g.write(0, want)
		g.write(30*block.Size, make([]byte, 2*block.Size))
		clear(want[30*block.Size : 32*block.Size])
		far := fill('b', 3*block.Size)
		g.write(2*block.Offset(testPG)+5*block.Size, far)
		g.awaitComplete(0, all...) // an empty segment would copy leaves instead of records
		if restart {
			s.meta.set(func() { s.keys, s.meta.rewrite, s.meta.volume.Rewritten = nextKeys, true, testPG })
			g.stop()
			g = s.open()
		} else {
			g.rotateKey()
		}
		if key := s.awaitOnlyKey(); key != 2 {
			t.Fatalf("data key %d is left", key)
		}
		g.awaitComplete(0, all...)
		before := s.logged(0)
		written := make(map[block.Index]int)
		for _, r := range before {
			for i := range r.Seals {
				if r.Seals[i].Nonce()[3] == 2 {
					written[r.Block+block.Index(i)]++
				}
			}
		}
		for b := range block.Index(150) {
			if n, zero := written[b], b == 30 || b == 31; n != 1 && !zero || n != 0 && zero {
				t.Fatalf("block %d was re-encrypted %d times", b, n)
			}
		}
		g.stop()
		g = s.open() // this gateway has only the newest key
		g.wantBytes(0, want)
		g.wantBytes(2*block.Offset(testPG)+5*block.Size, far)
		g.awaitComplete(0, all...)
		if n := len(s.logged(0)) - len(before); n > 1 { // allow for EPOCH_OPEN
			t.Errorf("%d records came when all was re-encrypted", n)
		}
	}
}

// TestE8DelayedWriteGetsTheNewestKey covers a change that is encrypted before a key rotation, but
// issued after the old data has been re-encrypted.
func TestE8DelayedWriteGetsTheNewestKey(t *testing.T) {
	t.Parallel()
	s := newEncrypted(t)
	g := s.open()
	text := fill('a', 3*block.Size)
	c := change{typ: wire.RecordWrite, block: 5, count: 3, data: bytes.Clone(text)}
	c.cipherMeta = g.v.encryptor.encrypt(0, 5, c.data)
	s.meta.set(func() { s.keys = nextKeys })
	if err := g.v.renewLease(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the newest data key is used", func() bool { return g.v.encryptor.revision.Load() == 2 })
	metas, err := g.v.encryptor.useNewestKey(0, &c)
	if err != nil || len(metas) != 3 || metas[0].Nonce()[3] != 2 || metas[0] == metas[1] {
		t.Fatalf("cipher metadata %x, %v", metas, err)
	}
	d := wire.Data{Runs: []wire.Run{{Count: 3, Kind: wire.RunData}}, Sums: make([]block.Sum, 3), Seals: metas}
	if _, err := g.v.encryptor.decrypt(0, 5, &d, c.data); err != nil || !bytes.Equal(c.data, text) {
		t.Errorf("decryption failed: %v", err)
	}
}
