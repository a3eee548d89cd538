package view

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// Access says who may use a volume, for the day on which it is restored and its cluster does not know it any more
// (C12).
type Access struct {
	Number  AccessNumber `json:"-"`
	All     bool         `json:"all,omitempty"` // there was a list, and everybody may again
	Clients []Allowed    `json:"clients,omitempty"`
}

// AccessNumber is higher for what was said later.
type AccessNumber uint64

// Allowed is a client on a list.
type Allowed struct {
	Client   string `json:"client"`
	ReadOnly bool   `json:"read_only,omitempty"`
}

// saidMax bounds an object that has a list, or keys.
const saidMax = 64 * block.KiB

// The folders of what is said of a volume.
const (
	accessFolder = "access/"
	keysFolder   = "keys/"
)

func (v Volume) saidKey(folder string) string { return pack.Root(v.Cluster, v.ID) + folder }

// say keeps what is said of the volume. The number counts down in its name, as in those of packs: so a store lists what
// was said last first. Error kind: NotFound: the store has nothing of the volume, so nothing is kept. A folder that is not
// mounted gets nothing by it, either: that would look like the cluster's.
func (v Volume) say(ctx context.Context, folder string, number uint64, text []byte) error {
	found, err := objstore.First(ctx, v.Store, pack.Root(v.Cluster, v.ID), "", 1)
	if err != nil {
		return err
	}
	if len(found) == 0 {
		return block.Errorf(block.NotFound, "%s has nothing of volume %v", v.Store, v.ID)
	}
	key := objstore.Key(fmt.Sprintf("%s%016x", v.saidKey(folder), ^number))
	if err := v.Store.Put(ctx, key, text); !errors.Is(err, block.Exists) {
		return err
	}
	// A number always stands for the same text, so an object that differs is damaged.
	there, err := v.Store.Get(ctx, key, 0, block.ByteCount(len(text)))
	if err == nil && bytes.Equal(there, text) || err != nil && !Unreadable(err) {
		return err
	}
	if err := v.Store.Delete(ctx, key); err != nil {
		return err
	}
	return objstore.Ensure(ctx, v.Store, key, text)
}

// lastSaid returns the newest object that say has stored in a directory, or the zero Object.
// It ignores stray files (K40).
func (v Volume) lastSaid(ctx context.Context, folder string) (objstore.Object, error) {
	for o, err := range objstore.All(ctx, v.Store, v.saidKey(folder), "") {
		name := strings.TrimPrefix(string(o.Key), v.saidKey(folder))
		if err != nil || len(name) == 16 && strings.Trim(name, "0123456789abcdef") == "" {
			return o, err
		}
	}
	return objstore.Object{}, nil
}

// SetAccess keeps who may use the volume. Error kind: NotFound: the store has nothing of it.
func (v Volume) SetAccess(ctx context.Context, a Access) error {
	text, err := json.Marshal(a)
	if err != nil {
		return err
	}
	return v.say(ctx, accessFolder, uint64(a.Number), text)
}

// SetKeys keeps the wrapped keys of an encrypted volume, of which a higher revision is newer (E8). Error kind: NotFound:
// the store has nothing of it.
func (v Volume) SetKeys(ctx context.Context, revision uint32, wrapped []byte) error {
	return v.say(ctx, keysFolder, uint64(revision), wrapped)
}

// LastKeys are the newest that SetKeys has kept; nil: none. What was written since may have newer ones.
func (v Volume) LastKeys(ctx context.Context) ([]byte, error) {
	last, err := v.lastSaid(ctx, keysFolder)
	if err != nil || last.Key == "" {
		return nil, err
	}
	return v.Store.Get(ctx, last.Key, 0, min(last.Size, saidMax))
}

// Access is what SetAccess has kept last; nil: nothing, so there was never a list. Error kinds: Corrupt; those of the
// store.
func (v Volume) Access(ctx context.Context) (*Access, error) {
	last, err := v.lastSaid(ctx, accessFolder)
	if err != nil || last.Key == "" {
		return nil, err
	}
	inverted, _ := strconv.ParseUint(string(last.Key[len(last.Key)-16:]), 16, 64) // lastSaid has checked it
	a := &Access{Number: AccessNumber(^inverted)}
	if err := v.learn(ctx, last, saidMax, "who may use the volume", a); err != nil {
		return nil, err
	}
	return a, nil
}
