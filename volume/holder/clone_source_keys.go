package holder

import (
	"bytes"
	"crypto/cipher"
	"maps"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// A restored or cloned volume reads the data that it has not copied yet from the backup of its source
// (its origin), which is encrypted with the source's data keys. So the new volume's record stores those
// keys too, encrypted with its own newest data key, for any of its key holders to use (K19).

// originVersion is the first byte of the plaintext. It is followed, for each volume, by the count
// of its keys (1 byte) and its key set.
const originVersion = 1

// originCipher returns the cipher that encrypts the data keys of the backup that a volume was
// created from. The cipher's key is used for nothing else.
func originCipher(volume block.VolumeID, newest block.DataKey) (cipher.AEAD, error) {
	c, err := cipherFor(newest, "keys of the origin of volume "+volume.String())
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(c)
}

// encryptOriginKeys encrypts the data keys of the source volumes with the volume's newest data key,
// in the format that Origin reads. It returns nil if there are no keys.
func encryptOriginKeys(volume block.VolumeID, newest block.DataKey, of map[block.VolumeID][]block.DataKey) ([]byte, error) {
	if len(of) == 0 {
		return nil, nil
	}
	secret := []byte{originVersion}
	for _, id := range slices.SortedFunc(maps.Keys(of), func(a, b block.VolumeID) int { return bytes.Compare(a[:], b[:]) }) {
		secret = append(append(secret, byte(len(of[id]))), encodeKeySet(id, of[id])...)
	}
	g, err := originCipher(volume, newest)
	if err != nil {
		return nil, err
	}
	return g.Seal(nil, nil, secret, nil), nil
}

// Origin returns the data keys of the volumes from whose backups v reads the data that it has not
// copied yet. keys is the result of Unlock. The map is empty if v has all its data or those backups
// are not encrypted. Error kinds: Corrupt; Version.
func Origin(v *metadata.Volume, keys []block.DataKey) (map[block.VolumeID][]block.DataKey, error) {
	all := map[block.VolumeID][]block.DataKey{}
	if v.Keys == nil || len(v.Keys.Origin) == 0 {
		return all, nil
	}
	g, err := originCipher(v.ID, keys[len(keys)-1])
	if err != nil {
		return nil, err
	}
	b, err := g.Open(nil, nil, v.Keys.Origin, nil)
	if err != nil || len(b) == 0 {
		return nil, block.Errorf(block.Corrupt, "the keys for the backup that volume %s was restored from are damaged or were modified: %v", v.Name, err)
	}
	if b[0] != originVersion {
		return nil, block.Errorf(block.Version, "the keys for the backup that volume %s was restored from were stored by a newer Sextant: use that release", v.Name)
	}
	for b = b[1:]; len(b) > 0; {
		n := 1 + keySetHeaderBytes + int(b[0])*keyEntryBytes
		if len(b) < n {
			return nil, block.Errorf(block.Corrupt, "the keys for the backup that volume %s was restored from are truncated", v.Name)
		}
		all[block.VolumeID(b[2:1+keySetHeaderBytes])] = parseKeys(b[1+keySetHeaderBytes : n])
		b = b[n:]
	}
	return all, nil
}
