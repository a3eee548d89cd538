package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/setting"
	"github.com/sextantdisk/sextant/volume/holder"
)

// MajorityQuorum returns the quorums for a number of copies: a write quorum is a majority, and
// overlaps every read quorum.
func MajorityQuorum(copies int) metadata.Quorum { return metadata.DefaultQuorum.Of(copies) }

// DefaultQuorum returns the quorums of a new volume that names no number of copies. They follow from the
// setting default-copies alone, so that an outage cannot lower them.
func DefaultQuorum(ctx context.Context, m *metadata.Client) (metadata.Quorum, error) {
	settings, err := m.Settings(ctx)
	if err != nil && !errors.Is(err, block.Version) {
		return metadata.Quorum{}, err
	}
	for _, s := range settings {
		if s.Name == setting.DefaultCopies.Name {
			return MajorityQuorum(int(s.Value)), nil
		}
	}
	return metadata.DefaultQuorum, nil // the leader runs an older release
}

// WithoutFewerCopies drops a change of default-copies to fewer copies than a volume has. Under
// 'helm template', the chart cannot tell a new, small cluster from one whose disks were removed.
func WithoutFewerCopies(ctx context.Context, m *metadata.Client, changes []metadata.SettingText, warn func(string)) ([]metadata.SettingText, error) {
	volumes, err := m.Volumes(ctx)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(changes, func(t metadata.SettingText) bool {
		to, err := setting.Read(t.Name, t.Value)
		if err != nil || to.Setting != setting.DefaultCopies {
			return false
		}
		v, found := sliceutil.Find(volumes, func(v metadata.Volume) bool { return !v.Deleting && v.Quorum.Copies > int(to.Value) })
		if found {
			warn(fmt.Sprintf("%s was not changed, because volume %s has %d copies. To change it, run: sextant cluster set %s=%s",
				t.Name, v.Name, v.Quorum.Copies, t.Name, t.Value))
		}
		return found
	}), nil
}

// NewKeys generates the keys of a new volume, and wraps them for the named key holders. It also
// returns them unwrapped.
func NewKeys(ctx context.Context, volume block.VolumeID, names []string, ask holder.Ask) (*metadata.Keys, []block.DataKey, error) {
	var holders []holder.Holder
	for _, name := range names {
		h, err := holder.For(name, ask)
		if err != nil {
			return nil, nil, err
		}
		holders = append(holders, h)
	}
	return holder.CreateUnlocked(ctx, volume, holders)
}

// Secrets returns the named key holders, which can unlock volumes.
func Secrets(names []string, ask holder.Ask) (secrets []holder.Holder, err error) {
	for _, name := range names {
		h, err := holder.With(name, ask)
		if err != nil {
			return nil, err
		}
		secrets = append(secrets, h)
	}
	return secrets, nil
}
