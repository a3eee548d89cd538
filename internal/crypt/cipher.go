package crypt

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
)

// Cipher encrypts and decrypts the blocks of one volume.
type Cipher struct {
	volume block.VolumeID
	keys   [1 << 8]cipher.AEAD // indexed by key number
	newest block.KeyNumber
}

// New returns the cipher for a volume. It encrypts with the last key and decrypts with any of the
// keys. Error kind: Invalid.
func New(volume block.VolumeID, keys ...block.DataKey) (*Cipher, error) {
	if volume.IsZero() || len(keys) == 0 {
		return nil, block.Errorf(block.Invalid, "volume %v has no data encryption key", volume)
	}
	c := &Cipher{volume: volume, newest: keys[len(keys)-1].Number}
	for _, k := range keys {
		if c.keys[k.Number] != nil {
			return nil, block.Errorf(block.Invalid, "volume %v has two data keys numbered %d", volume, k.Number)
		}
		aead, err := newGCM(k.Secret())
		if err != nil {
			return nil, block.Wrap(block.Invalid, err, "data key %d of volume %v", k.Number, volume)
		}
		c.keys[k.Number] = aead
	}
	return c, nil
}

func newGCM(key []byte) (cipher.AEAD, error) {
	if len(key) != block.DataKeyBytes { // AES would also accept shorter keys
		return nil, aes.KeySizeError(len(key))
	}
	b, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(b)
}

// Newest reports whether a block was encrypted under the last key.
func (c *Cipher) Newest(s *block.CipherMeta) bool { return keyOf(s) == c.newest }

// Scratch is scratch memory for Seal and Open.
type Scratch struct {
	aad   [24]byte // additional authenticated data
	saved [block.TagSize]byte
	last  [block.Size + block.TagSize]byte
}

// setAAD returns the additional authenticated data for a block: its volume, group and index.
func (r *Scratch) setAAD(volume block.VolumeID, pg block.PGIndex, b block.Index) []byte {
	copy(r.aad[:], volume[:])
	binary.LittleEndian.PutUint32(r.aad[16:], uint32(pg))
	binary.LittleEndian.PutUint32(r.aad[20:], uint32(b))
	return r.aad[:]
}

// Seal encrypts whole blocks of a group in place, starting at index first, and appends their cipher
// metadata to metas. Error kinds: Invalid, Closed (the nonces are used up).
//
// GCM writes the tag directly after a block, over the start of the next block. Seal saves and
// restores those bytes. Only the last block, which has no room after it, is copied.
func (c *Cipher) Seal(r *Scratch, next Nonces, pg block.PGIndex, first block.Index, blocks []byte, metas []block.CipherMeta) ([]block.CipherMeta, error) {
	n := len(blocks) / block.Size
	if err := next.check(n); err != nil {
		return metas, err
	}
	key := c.keys[c.newest]
	for i := range n {
		metas = append(metas, block.CipherMeta{})
		meta := &metas[len(metas)-1]
		next.put(meta.Nonce(), c.newest, i)
		aad := r.setAAD(c.volume, pg, first+block.Index(i))
		plain := blocks[i*block.Size:][:block.Size]
		if i == n-1 {
			copy(meta.Tag(), key.Seal(r.last[:0], meta.Nonce(), plain, aad)[block.Size:])
			copy(plain, r.last[:])
			break
		}
		tagSlot := blocks[(i+1)*block.Size:][:block.TagSize]
		copy(r.saved[:], tagSlot)
		key.Seal(plain[:0], meta.Nonce(), plain, aad)
		copy(meta.Tag(), tagSlot)
		copy(tagSlot, r.saved[:])
	}
	return metas, nil
}

// Open decrypts whole blocks of a group in place, starting at index first, and returns the number
// of blocks decrypted. After an error the contents of the remaining blocks are undefined. Error
// kind: Corrupt (authentication failed, so the block is not what was written there).
func (c *Cipher) Open(r *Scratch, pg block.PGIndex, first block.Index, blocks []byte, metas []block.CipherMeta) (int, error) {
	n := len(blocks) / block.Size
	if len(metas) != n {
		return 0, block.Errorf(block.Corrupt, "received %d encrypted blocks, but nonces and authentication tags for %d blocks", n, len(metas))
	}
	for i := range metas {
		meta, b := &metas[i], first+block.Index(i)
		aead := c.keys[keyOf(meta)]
		if meta.IsZero() || aead == nil {
			return i, block.Errorf(block.Corrupt, "block %d is not encrypted, or uses data key %d, which the volume does not have", b, keyOf(meta))
		}
		aad := r.setAAD(c.volume, pg, b)
		ciphertext := blocks[i*block.Size:][:block.Size]
		var err error
		if i == n-1 {
			copy(r.last[:], ciphertext)
			copy(r.last[block.Size:], meta.Tag())
			_, err = aead.Open(ciphertext[:0], meta.Nonce(), r.last[:], aad)
		} else {
			tagSlot := blocks[(i+1)*block.Size:][:block.TagSize]
			copy(r.saved[:], tagSlot)
			copy(tagSlot, meta.Tag())
			_, err = aead.Open(ciphertext[:0], meta.Nonce(), blocks[i*block.Size:][:block.Size+block.TagSize], aad)
			copy(tagSlot, r.saved[:])
		}
		if err != nil && !mutant.On(mutant.TagIgnored) {
			return i, block.Errorf(block.Corrupt, "block %d of group %v fails authentication: it is not the data that was written there", b, pg)
		}
	}
	return n, nil
}

// Count is the number of blocks encrypted since a volume was opened.
type Count uint64

// Draw is a 24-bit random number, chosen when a volume is opened.
type Draw uint32

const (
	// MaxCount is the number of nonces available each time a volume is opened, enough for 4 PiB.
	MaxCount Count = 1 << 40
	// ReopenCount is how many nonces a gateway uses before it reopens the volume to get new ones.
	ReopenCount = MaxCount / 2
	// MaxDraw is the largest Draw.
	MaxDraw Draw = 1<<24 - 1
)

// Nonces describes a sequence of consecutive nonces, starting at the next unused one. The layout of
// a nonce in a block.CipherMeta is, little endian:
//
//	0 3  volume epoch  differs each time the volume is opened
//	3 1  key           the key's number in the volume
//	4 3  draw          in case a restored metadata service issues an epoch again
//	7 5  count         blocks encrypted since the volume was opened
type Nonces struct {
	Epoch block.VolumeEpoch
	Draw  Draw
	Next  Count
}

// check returns an error if the nonces for n blocks would overflow a field, which would repeat a
// nonce. Error kinds: Invalid, Closed.
func (s *Nonces) check(n int) error {
	switch {
	case s.Epoch == 0 || s.Epoch > block.MaxVolumeEpoch || s.Draw > MaxDraw:
		return block.Errorf(block.Invalid, "cannot create nonces: epoch %d or random value %d is out of range", s.Epoch, s.Draw)
	case s.Next > MaxCount || Count(n) > MaxCount-s.Next:
		return block.Errorf(block.Closed, "all encryption nonces of volume epoch %d are used; the volume must be reopened", s.Epoch)
	}
	return nil
}

// put writes the i-th nonce of the sequence for the given key.
func (s *Nonces) put(nonce []byte, key block.KeyNumber, i int) {
	if mutant.On(mutant.NonceReused) {
		i = 0
	}
	binary.LittleEndian.PutUint32(nonce, uint32(s.Epoch)|uint32(key)<<24)
	binary.LittleEndian.PutUint64(nonce[4:], uint64(s.Draw)|uint64(s.Next+Count(i))<<24)
}

// keyOf returns the number of the key that encrypted a block.
func keyOf(s *block.CipherMeta) block.KeyNumber { return block.KeyNumber(s.Nonce()[3]) }
