package gateway

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/diskimage"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/nbd"
	"github.com/sextantdisk/sextant/volume"
)

// InUseError means that a command cannot open a volume because it has clients. Its kind is Held.
type InUseError struct{ error }

func (e InUseError) Unwrap() error { return e.error }

// WithDisk opens a detached volume, and lets f read and write it. Gateways refuse its clients
// meanwhile, so f sees one consistent state. Requests fail once ctx ends. What f writes is backed up
// later, by a gateway (K33). description tells operators what has the volume.
func (d Detached) WithDisk(ctx context.Context, v metadata.Volume, description string, f func(diskimage.Disk) error) error {
	cfg, _, err := d.volumeConfig(ctx, description)
	if err != nil {
		return err
	}
	defer cfg.Pool.Close()
	cfg.Unattended, cfg.Origin = false, d.openOrigin
	if v.Keys != nil { // unlock first, or status would report a wrong key as a gateway's problem
		keys, err := d.Keys(ctx, &v)
		if err != nil {
			return err
		}
		cfg.Keys = func(ctx context.Context, now *metadata.Volume) ([]block.DataKey, error) {
			if now.Keys.Revision != v.Keys.Revision {
				return d.Keys(ctx, now)
			}
			return keys, nil
		}
	}
	manager := volume.NewManager(cfg)
	defer manager.Close()
	open, err := manager.Acquire(ctx, v.ID, v.Name)
	if errors.Is(err, block.Held) {
		return InUseError{block.Errorf(block.Held, "%s", metadata.InUseText(ctx, d.Metadata.Volume, v.Name))}
	} else if err != nil {
		return err
	}
	defer manager.Release(open)
	if waiting := open.Others(""); len(waiting) > 0 { // leaders before v0.4.0 do not check this
		return InUseError{block.Errorf(block.Held, "volume %s is in use by %s, whose gateway went down", v.Name, strings.Join(waiting, ", "))}
	}
	closed := make(chan struct{})
	stop := context.AfterFunc(ctx, func() { manager.EndVolumes(); close(closed) })
	err = f(diskimage.Disk{Size: open.Size(), Connect: func() nbd.Device { return commandDevice{&device{v: open, h: open.NewHandle()}} }})
	if !stop() {
		<-closed // the metadata service must learn of it before the command exits
	}
	if err != nil {
		return cmp.Or(ctx.Err(), open.Ended(), err)
	}
	return nil
}

// commandDevice is a device without a client.
type commandDevice struct{ nbd.Device }

// Close does nothing, because WithDisk releases the volume.
func (commandDevice) Close() error { return nil }
