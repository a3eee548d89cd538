package view

import (
	"context"
	"errors"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/volume/seal"
)

// The backup has the blocks of an encrypted volume as its gateway has encrypted them, and the volume's wrapped keys.
// Only who reads the data needs to unwrap these: merges, deletions and checks do not.

// Unlock unwraps the data keys of a volume; name is what people call it.
type Unlock func(ctx context.Context, volume block.VolumeID, name string, wrapped []byte) ([]block.DataKey, error)

// Keys open the data of encrypted volumes, and remember what was unwrapped.
type Keys struct {
	ctx    context.Context //nolint:containedctx // that of what is read, later, too
	unlock Unlock

	// lock guards ciphers. It is a channel, because unlock may make requests or prompt the user.
	lock    chan struct{}
	ciphers map[wrapped]*seal.Cipher
}

// wrapped is what was unwrapped.
type wrapped struct {
	volume block.VolumeID
	keys   string
}

// NewKeys makes them. They are asked with ctx.
func NewKeys(ctx context.Context, unlock Unlock) *Keys {
	return &Keys{ctx: ctx, unlock: unlock, lock: make(chan struct{}, 1), ciphers: map[wrapped]*seal.Cipher{}}
}

// cipher is that of a volume, by its wrapped keys.
func (k *Keys) cipher(i *pack.Info, keys []byte) (*seal.Cipher, error) {
	k.lock <- struct{}{}
	defer func() { <-k.lock }()
	of := wrapped{i.Volume, string(keys)}
	if c := k.ciphers[of]; c != nil {
		return c, nil
	}
	data, err := k.unlock(k.ctx, i.Volume, i.VolumeName, keys)
	if err != nil {
		return nil, err
	}
	c, err := seal.New(i.Volume, data...)
	if err == nil {
		k.ciphers[of] = c
	}
	return c, err
}

// opener decrypts the data of one volume.
type opener struct {
	keys *Keys
	// newest are the wrapped keys in its last pack. They have each data key that there ever was, for those who may
	// open the volume now; older packs have them for those who might then.
	newest []byte
}

// cipher is that of a pack. Error kinds: Invalid, Unavailable.
func (o *opener) cipher(i *pack.Info) (*seal.Cipher, error) {
	if o.keys == nil {
		return nil, block.Errorf(block.Invalid, "volume %s is encrypted in the backup, and no keys are given", i.VolumeName)
	}
	c, err := o.keys.cipher(i, o.newest)
	if err != nil && string(i.Keys) != string(o.newest) {
		if c, older := o.keys.cipher(i, i.Keys); older == nil {
			return c, nil
		}
	}
	if err != nil && !errors.Is(err, block.Unavailable) { // never NotFound or Corrupt: nothing is missing in the store
		err = block.Errorf(block.Invalid, "%v", err)
	}
	return c, err
}

// open decrypts blocks of a group where they are, which w names in a table of p, if they are encrypted. Error kinds:
// Invalid, Unavailable: there is no key for them; Corrupt.
func (o *opener) open(p *pack.Pack, g block.PGIndex, t *pack.Table, w pack.Want, data []byte) error {
	r := &t.Runs[w.Run]
	if len(r.Seals) == 0 && len(p.Keys) == 0 && len(o.newest) == 0 {
		return nil
	}
	if len(r.Seals) == 0 { // somebody has put it there who has no key
		return block.Errorf(block.Corrupt, "blocks from %d on of group %v are not encrypted, and volume %s is", r.Block, g, p.VolumeName)
	}
	c, err := o.cipher(p.Info)
	if err == nil {
		_, err = c.Open(new(seal.Room), g, r.Block+block.Index(w.Skip), data, r.Seals[w.Skip:][:w.Count])
	}
	return err
}
