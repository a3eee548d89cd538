package view

import (
	"context"
	"encoding/json"
)

const ownerFolder = "owner/"

// ownerRecord is the stored form of a volume's owner. Each change has the next number.
type ownerRecord struct {
	Number uint64 `json:"number"`
	Owner  string `json:"owner"`
}

// SetOwner stores whose quota the volume counts for, unless that is stored already; "" is nobody's.
// Error kind: NotFound: the store has nothing of the volume.
func (v Volume) SetOwner(ctx context.Context, owner string) error {
	last, err := v.lastOwner(ctx)
	if err != nil || last.Owner == owner {
		return err
	}
	text, err := json.Marshal(ownerRecord{last.Number + 1, owner})
	if err != nil {
		return err
	}
	return v.say(ctx, ownerFolder, last.Number+1, text)
}

// Owner returns what SetOwner stored last, or "". Error kinds: Corrupt; those of the store.
func (v Volume) Owner(ctx context.Context) (string, error) {
	last, err := v.lastOwner(ctx)
	return last.Owner, err
}

func (v Volume) lastOwner(ctx context.Context) (last ownerRecord, err error) {
	o, err := v.lastSaid(ctx, ownerFolder)
	if err != nil || o.Key == "" {
		return last, err
	}
	err = v.learn(ctx, o, saidMax, "who owns the volume", &last)
	return last, err
}
