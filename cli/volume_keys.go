package cli

import (
	"context"
	"errors"
	"log/slog"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/internal/backup/restore"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/trust"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/volume/holder"
)

func volumeKeysFlag() cli.Flag {
	return manyFlag("volume-keys", "what opens encrypted volumes: a file with a private key or a passphrase, vault:MOUNT/KEY or command:NAME")
}

// keyring is what a gateway can open encrypted volumes with.
type keyring struct {
	names   []string // the values of --volume-keys
	log     *slog.Logger
	refused trust.Seldom
}

// newKeyring says at the start of a gateway what will not do; it starts all the same. Whoever has keys leaves no core
// file, and no other process of its user looks into it (C11).
func newKeyring(names []string, log *slog.Logger) *keyring {
	k := &keyring{names: names, log: log}
	if len(names) == 0 {
		return k
	}
	if _, bad := k.open(); bad != nil {
		log.Warn("encrypted volumes that need these keys cannot be opened until they are there", "err", bad)
	}
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		log.Warn("a core file of this gateway would have keys of volumes", "err", err)
	}
	return k
}

// open gives the holders that are of use now, and what is wrong with the others. Files are read anew for each volume, so
// they can be changed, or come later, without a restart.
func (k *keyring) open() (good []holder.Holder, bad error) {
	for _, name := range k.names {
		h, err := holder.With(name, func() (string, error) {
			return "", block.Errorf(block.Invalid, "a gateway can ask nobody for a passphrase: put it into a file, and give that to --volume-keys")
		})
		if err != nil {
			bad = errors.Join(bad, err)
			continue
		}
		good = append(good, h)
	}
	return good, bad
}

// unlock gives the data keys of a volume that is about to be opened. Clients may come again when it cannot (E9). Few
// of them show why, so the log does.
func (k *keyring) unlock(ctx context.Context, v *metadata.Volume) ([]block.DataKey, error) {
	secrets, bad := k.open()
	keys, err := holder.Unlock(ctx, v, secrets, holder.Owner{Who: "this gateway", Flag: "--volume-keys"})
	if err == nil {
		return keys, nil
	}
	if k.refused.May() {
		k.log.Warn("an encrypted volume cannot be opened", "err", errors.Join(err, bad))
	}
	kind := block.Unavailable
	if errors.Is(err, block.NotFound) { // clients that show no text say "policy" then, not "shutting down"
		kind = block.Held
	}
	return nil, block.Errorf(kind, "%v", err)
}

// with is a command's, which has --with.
func with(c *cli.Context) unlocker {
	return func(ctx context.Context, v *metadata.Volume) ([]block.DataKey, error) {
		keys, _, err := unlock(ctx, c, v)
		return keys, err
	}
}

// unlocker returns the data keys of encrypted volumes.
type unlocker = restore.Unlocker
