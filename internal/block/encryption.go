package block

import "fmt"

// KeyNumber identifies one of a volume's data keys.
type KeyNumber uint8

// DataKeyBytes is the length of a data key.
const DataKeyBytes = 32

// DataKey encrypts the blocks of one volume. It always prints and logs as [secret] (C11).
type DataKey struct {
	Number KeyNumber
	// bytes is behind two pointers because fmt prints unexported fields by reflection, without
	// calling their Format method. For a DataKey in such a field, fmt then prints only an address.
	// With a single pointer, some verbs would print the key.
	bytes **[DataKeyBytes]byte
}

// NewDataKey returns a key that holds a copy of bytes.
func NewDataKey(number KeyNumber, bytes [DataKeyBytes]byte) DataKey {
	at := &bytes
	return DataKey{Number: number, bytes: &at}
}

// Secret returns the raw key, for use by a cipher. The caller must not modify it.
func (k DataKey) Secret() []byte {
	if k.bytes == nil {
		return nil // every cipher rejects a nil key
	}
	return (*k.bytes)[:]
}

const hidden = "[secret]"

func (DataKey) String() string { return hidden }

// GoString hides the key from %#v.
func (DataKey) GoString() string { return hidden }

// Format hides the key from all verbs, such as %x.
func (DataKey) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(hidden)) }

// MarshalText hides the key from logs and encoders.
func (DataKey) MarshalText() ([]byte, error) { return []byte(hidden), nil }

// MarshalJSON hides the key.
func (DataKey) MarshalJSON() ([]byte, error) { return []byte(`"` + hidden + `"`), nil }

// Sizes of a CipherMeta and its parts.
const (
	NonceSize      = 12
	TagSize        = 16
	CipherMetaSize = NonceSize + TagSize
)

// CipherMeta is the cipher metadata needed to decrypt a block: the AES-256-GCM nonce, followed by
// the tag. The gateway creates it, and only a gateway can verify it. It is stored and sent wherever
// the block's Sum is. No nonce is zero, so the zero CipherMeta marks an unencrypted block.
type CipherMeta [CipherMetaSize]byte

// IsZero reports whether the block is not encrypted.
func (s *CipherMeta) IsZero() bool { return *s == CipherMeta{} }

// Nonce returns the nonce, which is unique to each encryption.
func (s *CipherMeta) Nonce() []byte { return s[:NonceSize] }

// Tag returns the tag, which authenticates the block's contents and position.
func (s *CipherMeta) Tag() []byte { return s[NonceSize:] }
